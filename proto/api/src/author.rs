//! The user who requested an operation. The API server sets `spec.author` at creation, and it never changes.

use kubus_proto::user::UserInfo;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The authenticated creator of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Author {
    pub username: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub extra: BTreeMap<String, Vec<String>>,
}

impl From<UserInfo> for Author {
    fn from(user: UserInfo) -> Self {
        Self { username: user.name, uid: user.uid, groups: user.groups, extra: user.extra }
    }
}

impl From<Author> for UserInfo {
    fn from(author: Author) -> Self {
        Self { name: author.username, uid: author.uid, groups: author.groups, extra: author.extra }
    }
}
