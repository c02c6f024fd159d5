//! Serves restic's requests from one repository in the bucket, in the layout that restic's own S3 backend reads.

use crate::offsite::manifest::sha256;
use kubus_host::bucket::Bucket;
use kubus_host::restic::listener::{BODY_LIMIT_BYTES, Request, Response};
use kubus_host::{Admin, Step};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const KINDS: [&str; 5] = ["data", "index", "keys", "locks", "snapshots"];
const CONFIG: &str = "config";

/// What the other side may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    /// Add backups, but neither change nor delete one.
    Append,
    /// Only for restic on the control plane.
    Full,
}

/// What a request asks for, with the object's name below the repository.
#[derive(Debug, PartialEq, Eq)]
enum Operation {
    Create,
    List(String),
    Size(String),
    Get(String),
    Put(String),
    Delete(String),
}

/// `None` for a request that is malformed or not allowed.
fn operation(request: &Request, access: Access) -> Option<Operation> {
    let (kind, name) = request.path.split_once('/').unwrap_or((&request.path, ""));
    let is_id = name.len() == 64 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let object = match kind {
        "" => return (request.method == "POST" && access == Access::Full).then_some(Operation::Create),
        CONFIG => CONFIG.to_owned(),
        _ if !KINDS.contains(&kind) => return None,
        _ if name.is_empty() => return (request.method == "GET").then(|| Operation::List(format!("{kind}/"))),
        _ if !is_id => return None,
        "data" => format!("data/{}/{name}", &name[..2]),
        _ => format!("{kind}/{name}"),
    };
    match (request.method.as_str(), access) {
        ("HEAD", _) => Some(Operation::Size(object)),
        ("GET", _) => Some(Operation::Get(object)),
        ("POST", Access::Full) => Some(Operation::Put(object)),
        // A file's name is its digest, so writing one again cannot change it.
        ("POST", Access::Append) if ![CONFIG, "keys"].contains(&kind) && sha256(&request.body) == name => {
            Some(Operation::Put(object))
        }
        ("DELETE", Access::Full) => Some(Operation::Delete(object)),
        ("DELETE", Access::Append) if kind == "locks" => Some(Operation::Delete(object)),
        _ => None,
    }
}

pub struct Repository<'a> {
    /// A download stops when the work on this connection has to.
    admin: &'a Admin,
    bucket: &'a Bucket,
    /// With a slash at its end.
    prefix: String,
    access: Access,
    progress: &'a Step,
    /// The locks that were written through this, and that a restic which is killed would leave.
    locks: BTreeSet<String>,
    /// The ID of the last snapshot that was written through this.
    pub new_snapshot: Option<String>,
    pub written_bytes: u64,
    read_bytes: u64,
}

impl<'a> Repository<'a> {
    pub fn new(admin: &'a Admin, bucket: &'a Bucket, name: &str, access: Access, progress: &'a Step) -> Self {
        let prefix = format!("{name}/");
        Self {
            admin,
            bucket,
            prefix,
            access,
            progress,
            locks: BTreeSet::new(),
            new_snapshot: None,
            written_bytes: 0,
            read_bytes: 0,
        }
    }

    /// The objects whose names below the repository have this start, each with the last part of its name and its size.
    pub fn list(&self, start: &str) -> anyhow::Result<Vec<(String, u64)>> {
        let objects = self.bucket.list_below(&format!("{}{start}", self.prefix))?;
        Ok(objects
            .into_iter()
            .map(|(name, bytes)| (name.rsplit('/').next().unwrap_or_default().to_owned(), bytes))
            .collect())
    }

    pub fn delete(&self, object: &str) -> anyhow::Result<()> {
        self.bucket.delete(&format!("{}{object}", self.prefix))
    }

    /// An error is the bucket's, after its retries.
    pub fn respond(&mut self, request: Request) -> anyhow::Result<Response> {
        let Some(operation) = operation(&request, self.access) else { return Ok(Response::empty(403)) };
        let mut response = Response::empty(200);
        match operation {
            Operation::Create => {}
            Operation::List(kind) => {
                let entry = |(name, size): (String, u64)| json!({"name": name, "size": size});
                response.body = Value::from_iter(self.list(&kind)?.into_iter().map(entry)).to_string().into();
            }
            Operation::Size(object) => match self.list(&object)?.into_iter().find(|(name, _)| object.ends_with(name)) {
                Some((_, bytes)) => response.size = Some(bytes),
                None => response.status = 404,
            },
            Operation::Get(object) => {
                let check = || self.admin.check_stop();
                match self.bucket.read(&format!("{}{object}", self.prefix), request.range, BODY_LIMIT_BYTES, &check)? {
                    Some(body) => response.body = body,
                    None => response.status = 404,
                }
                self.read_bytes += response.body.len() as u64;
            }
            Operation::Put(object) => {
                self.locks.extend(object.starts_with("locks/").then(|| object.clone()));
                self.bucket.put(&format!("{}{object}", self.prefix), &request.body)?;
                self.written_bytes += request.body.len() as u64;
                if let Some(id) = object.strip_prefix("snapshots/") {
                    self.new_snapshot = Some(id.to_owned());
                }
            }
            Operation::Delete(object) => {
                self.delete(&object)?;
                self.locks.remove(&object);
            }
        }
        self.progress.update(&format!("{} MB", (self.written_bytes + self.read_bytes) / 1_000_000));
        Ok(response)
    }
}

impl Drop for Repository<'_> {
    fn drop(&mut self) {
        // Otherwise they count as stale after half an hour.
        _ = self.locks.iter().try_for_each(|lock| self.delete(lock));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_can_only_add_to_its_own_repository() {
        let id = sha256(b"content");
        let other = sha256(b"other");
        let is_allowed = |method: &str, path: &str, access| {
            let request =
                Request { method: method.to_owned(), path: path.to_owned(), range: None, body: b"content".into() };
            operation(&request, access).is_some()
        };
        for (method, path, expected) in [
            ("GET", "config".to_owned(), [true, true]),
            ("GET", "index/".to_owned(), [true, true]),
            ("POST", format!("data/{id}"), [false, true]),
            ("DELETE", format!("locks/{id}"), [false, true]),
            ("POST", format!("data/{other}"), [false, false]),
            ("POST", format!("keys/{id}"), [false, false]),
            ("POST", format!("config/{id}"), [false, false]),
            ("DELETE", format!("snapshots/{id}"), [false, false]),
            ("DELETE", format!("data/{id}"), [false, false]),
            ("GET", "../other/config".to_owned(), [false, false]),
            ("GET", "data/../../other/config".to_owned(), [false, false]),
            ("GET", "/other/config".to_owned(), [false, false]),
        ] {
            assert_eq!(
                [Access::Read, Access::Append].map(|access| is_allowed(method, &path, access)),
                expected,
                "{method} {path}"
            );
        }
    }
}
