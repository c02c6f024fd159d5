//! The accounts in an image's `/etc/passwd` and `/etc/group`. Docker would read them too, but merges groups by other
//! rules than containerd and does not report the result.

use crate::runtime::{Runtime, RuntimeError};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::OnceCell;

/// Pairs of image and user that are cached.
const CACHE_LIMIT: usize = 256;
/// Groups of one account; further ones are left out.
const GROUPS_LIMIT: usize = 1_024;

/// A user of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub uid: i64,
    pub gid: i64,
    /// The groups that list it as a member.
    pub groups: Vec<i64>,
}

fn rows(file: &str) -> impl Iterator<Item = Vec<&str>> {
    file.lines().map(str::trim).filter(|line| !line.starts_with('#')).map(|line| line.split(':').collect())
}

impl Account {
    /// Finds a name or a uid. A uid without an entry is in group 0.
    pub fn find(user: &str, passwd: &str, group: &str) -> Option<Self> {
        let number = user.parse::<i64>().ok();
        let mut users = rows(passwd).filter_map(|row| match row[..] {
            [name, _, uid, gid, ..] => Some((name, uid.parse::<i64>().ok()?, gid.parse::<i64>().ok()?)),
            _ => None,
        });
        let Some((name, uid, gid)) = users.find(|(name, uid, _)| number.map_or(*name == user, |n| n == *uid)) else {
            return number.map(|uid| Self { uid, gid: 0, groups: Vec::new() });
        };
        let groups = rows(group).filter_map(|row| match row[..] {
            [own, _, gid, members, ..] if own != name && members.split(',').any(|one| one == name) => gid.parse().ok(),
            _ => None,
        });
        Some(Self { uid, gid, groups: groups.take(GROUPS_LIMIT).collect() })
    }
}

/// The result of looking up a user in an image.
#[derive(Clone)]
pub enum Entry {
    Found(Account),
    Missing,
    /// No `/etc/passwd` could be read, so the runtime resolves the user.
    Unknown,
}

type Lookup = Arc<OnceCell<Entry>>;

/// Accounts by image id and user. Reading one costs a container that is created and removed.
#[derive(Default)]
pub struct Accounts(Mutex<BTreeMap<(String, String), Lookup>>);

impl Accounts {
    pub async fn find(&self, runtime: &dyn Runtime, image: &str, user: &str) -> Result<Entry, RuntimeError> {
        let lookup = {
            let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if cache.len() >= CACHE_LIMIT {
                cache.clear();
            }
            cache.entry((image.to_owned(), user.to_owned())).or_default().clone()
        };
        let read = || async {
            let Some([passwd, group]) = runtime.image_accounts(image).await? else { return Ok(Entry::Unknown) };
            let otherwise = if passwd.is_empty() { Entry::Unknown } else { Entry::Missing };
            Ok::<_, RuntimeError>(Account::find(user, &passwd, &group).map_or(otherwise, Entry::Found))
        };
        lookup.get_or_try_init(read).await.cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_found_by_name_or_uid() {
        let passwd = "root:x:0:0::/root:/bin/sh\n#old:x:1000:7::/:\nbroken\napp:x:1000:1001::/home/app:/bin/sh\n";
        let group = "wheel:x:10:root\napp:x:1001:app\nextra:x:50:other,app\nnear:x:60:apple\n";
        for (user, expected) in [
            ("0", Some((0, 0, vec![10]))),
            ("app", Some((1000, 1001, vec![50]))),
            ("1000", Some((1000, 1001, vec![50]))),
            ("1234", Some((1234, 0, vec![]))),
            ("nobody", None),
        ] {
            assert_eq!(
                Account::find(user, passwd, group).map(|one| (one.uid, one.gid, one.groups)),
                expected,
                "{user}"
            );
        }
    }
}
