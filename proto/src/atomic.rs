//! The route and limits of atomic apply.

/// `POST`: writes the `items` of a `List` in one Raft commit, or none of them.
pub const ATOMIC_APPLY_PATH: &str = "/kubus/v1/apply";
/// The most objects in one request.
pub const ATOMIC_OBJECTS_LIMIT: usize = 500;
/// The most bytes in one request, and in the objects that it stores. It equals the limit of other request bodies.
pub const ATOMIC_BYTES_LIMIT: usize = 3 * 1024 * 1024;
