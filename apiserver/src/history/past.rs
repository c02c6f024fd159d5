//! Finds the version that an object had at a revision or a time.

use super::time;
use bytes::Bytes;
use kubus_proto::{ApiError, Reason};
use kubus_storage::history::{Class, Horizon, Record};
use kubus_storage::state::Object;

/// A revision or a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// Just after the change with this resourceVersion.
    Revision(u64),
    /// Milliseconds since the Unix epoch.
    Time(i64),
}

impl Point {
    /// Reads the value of `parameter`; 400 if it is malformed.
    pub fn read(parameter: &str, text: &str) -> Result<Self, ApiError> {
        let as_time = || text.parse::<jiff::Timestamp>().ok().map(|time| Self::Time(time.as_millisecond()));
        text.parse().ok().map(Self::Revision).or_else(as_time).ok_or_else(|| {
            let expected = "must be a resourceVersion, or a time such as 2030-01-02T15:04:05Z";
            ApiError::new(Reason::BadRequest, format!("{parameter}: Invalid value: {text:?}: {expected}"))
        })
    }

    /// Whether the change at `revision` and `at_ms` had happened by then.
    pub fn includes(self, revision: u64, at_ms: i64) -> bool {
        match self {
            Self::Revision(own) => revision <= own,
            Self::Time(own) => at_ms <= own,
        }
    }
}

impl std::fmt::Display for Point {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Revision(revision) => write!(f, "resourceVersion {revision}"),
            Self::Time(at_ms) => f.write_str(&time(*at_ms)),
        }
    }
}

/// What is known of an object around a point.
pub struct Evidence<'a> {
    /// The last recorded change up to the point.
    pub earlier: Option<&'a Record>,
    /// The first one after it.
    pub later: Option<&'a Record>,
    /// The object now.
    pub current: Option<&'a Object>,
    /// From when the changes of each [`Class`] are retained.
    pub horizons: [Horizon; 3],
}

/// An object at a point.
#[derive(Debug, PartialEq, Eq)]
pub enum Past {
    /// It was exactly this.
    Exact(Bytes),
    /// It was this, except for its status.
    ExceptStatus(Bytes),
    /// It was this, except for changes by service accounts and controllers, which are retained only from that time.
    ExceptAutomated(Bytes, i64),
    /// It did not exist.
    Absent,
    /// History reaches back only to that time.
    NotRetained(i64),
}

/// Decides what the object was at `point`.
pub fn at(point: Point, evidence: &Evidence<'_>) -> Past {
    let Evidence { earlier, later, current, horizons } = *evidence;
    // The version that the next recorded change replaced, or that is still current.
    let next = match later {
        Some(later) => later.before.clone(),
        None => current.map(|object| (object.revision, object.bytes.clone())),
    };
    let reaches = |horizon: &Horizon| point.includes(horizon.revision, horizon.at_ms);
    let reached = horizons.iter().filter(|horizon| reaches(horizon)).map(|horizon| horizon.revision);
    let known_revision = match point {
        Point::Revision(revision) => revision,
        Point::Time(_) => reached.chain(earlier.map(|earlier| earlier.revision)).max().unwrap_or_default(),
    };
    if let Some((_, bytes)) = next.as_ref().filter(|(revision, _)| *revision <= known_revision) {
        return Past::Exact(bytes.clone());
    }
    if let Some(earlier) = earlier.filter(|earlier| point == Point::Revision(earlier.revision)) {
        return earlier.after.clone().map_or(Past::Absent, Past::Exact);
    }
    let users = horizons[Class::User as usize];
    if !reaches(&users) {
        return Past::NotRetained(users.at_ms);
    }
    let complete_since = horizons.iter().filter(|horizon| !reaches(horizon)).map(|horizon| horizon.at_ms).max();
    let nearest = earlier.map_or(next.map(|(_, bytes)| bytes), |earlier| earlier.after.clone());
    match (nearest, complete_since) {
        (Some(bytes), None) => Past::ExceptStatus(bytes),
        (None, None) => Past::Absent,
        (Some(bytes), Some(since)) if earlier.is_some() || existed(&bytes, point) => {
            Past::ExceptAutomated(bytes, since)
        }
        (None, Some(_)) if earlier.or(later).is_some() => Past::Absent,
        (_, Some(since)) => Past::NotRetained(since),
    }
}

/// An object's creation time, in milliseconds since the Unix epoch.
pub fn created_ms(bytes: &[u8]) -> Option<i64> {
    let object: serde_json::Value = kubus_proto::codec::decode(bytes).ok()?;
    Some(object["metadata"]["creationTimestamp"].as_str()?.parse::<jiff::Timestamp>().ok()?.as_millisecond())
}

fn existed(bytes: &[u8], point: Point) -> bool {
    matches!(point, Point::Time(at_ms) if created_ms(bytes).is_some_and(|created| created <= at_ms))
}

#[cfg(test)]
mod tests {
    use super::Point::{Revision, Time};
    use super::*;
    use kubus_storage::state::Name;
    use std::sync::Arc;

    /// Each version is its revision as text, and is written at ten times that.
    fn version(revision: u64) -> Bytes {
        revision.to_string().into()
    }

    fn change(revision: u64, before: Option<u64>, exists: bool) -> Record {
        Record {
            revision,
            at_ms: revision as i64 * 10,
            user: "jane".into(),
            resource: "/pods".into(),
            name: Arc::new(Name { namespace: "d".into(), name: "p".into() }),
            before: before.map(|before| (before, version(before))),
            after: exists.then(|| version(revision)),
        }
    }

    #[test]
    fn an_answer_says_how_much_of_it_is_known() {
        // Revision 25 was not recorded, or is no longer retained.
        let all = [change(10, None, true), change(20, Some(10), true), change(30, Some(25), false)];
        let horizon = |revision: u64| Horizon { revision, at_ms: revision as i64 * 10 };
        for (users, components, point, expected) in [
            (1, 1, Revision(5), Past::Absent),
            (1, 1, Revision(10), Past::Exact(version(10))),
            (1, 1, Time(150), Past::Exact(version(10))),
            (1, 1, Revision(20), Past::Exact(version(20))),
            (1, 1, Revision(22), Past::ExceptStatus(version(20))),
            (1, 1, Revision(27), Past::Exact(version(25))),
            (1, 1, Time(300), Past::Absent),
            (1, 1, Time(5), Past::NotRetained(10)),
            (1, 28, Time(270), Past::ExceptAutomated(version(20), 280)),
            (1, 28, Time(150), Past::Exact(version(10))),
            (15, 15, Time(120), Past::NotRetained(150)),
            (15, 15, Time(160), Past::Exact(version(10))),
            (15, 15, Revision(12), Past::Exact(version(10))),
            (30, 30, Revision(20), Past::NotRetained(300)),
            (30, 40, Time(350), Past::NotRetained(400)),
        ] {
            let retained = all.iter().filter(|record| record.revision > users);
            let is_earlier = |record: &&Record| point.includes(record.revision, record.at_ms);
            let evidence = Evidence {
                earlier: retained.clone().rfind(is_earlier),
                later: retained.clone().find(|record| !is_earlier(record)),
                current: None,
                horizons: [users, users, components].map(horizon),
            };
            assert_eq!(at(point, &evidence), expected, "{point:?} with horizons {users} and {components}");
        }
    }
}
