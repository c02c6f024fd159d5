//! Conditional lists. A gateway that has cached a complete list says so when it repeats the request. The API server
//! serves the request as usual, but leaves out the items if they are the same.
//!
//! Both directions use the `content_type` of their message. A GET has no other use for it, so release 0.1.0 ignores it.

/// The content type of a list whose items were left out.
pub const UNCHANGED: &str = "application/vnd.kubus.unchanged-list";
const PREFIX: &str = "application/vnd.kubus.cached-list;";

/// An earlier response to the same request that had no continue token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedList {
    /// Its resourceVersion.
    pub revision: u64,
    /// Its number of items.
    pub count: usize,
}

impl CachedList {
    /// The content type of the request.
    pub fn content_type(self) -> String {
        format!("{PREFIX}{};{}", self.revision, self.count)
    }

    /// Reverses [`CachedList::content_type`].
    pub fn from_content_type(text: &str) -> Option<Self> {
        let (revision, count) = text.strip_prefix(PREFIX)?.split_once(';')?;
        Some(Self { revision: revision.parse().ok()?, count: count.parse().ok()? })
    }
}
