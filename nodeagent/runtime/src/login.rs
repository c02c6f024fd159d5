//! Credentials for an image registry.

/// The credentials that an image is pulled with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    /// User name.
    pub username: String,
    /// Password.
    pub password: String,
    /// Replaces the user name and password if the registry issued one.
    pub identity_token: Option<String>,
}
