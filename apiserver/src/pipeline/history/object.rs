//! Returns an object as it was at a resourceVersion or a time.

use super::visible::Visible;
use super::{UNREADABLE, bad, grant, unreadable};
use crate::history::past::{self, Evidence, Past, Point};
use crate::history::time;
use crate::pipeline::blocking::run_blocking;
use crate::pipeline::call::Call;
use crate::pipeline::options::Query;
use crate::pipeline::{Api, response};
use bytes::Bytes;
use kubus_proto::{ApiError, ApiResponse, Reason};
use kubus_storage::Timeline;
use kubus_storage::history::{Class, Filter, Reader};
use kubus_storage::state::State;

/// The warning for a version whose status may have been another.
pub(super) const STATUS_WARNING: &str = "status updates are not recorded, so the status is that of the version shown";

impl Api {
    /// Serves the object that `read` gets, at the point in the parameter `at`.
    pub(super) async fn get_at(&self, read: &Call, query: &Query) -> Result<ApiResponse, ApiError> {
        let (point, reader, call) = (Point::read("at", query.text("at"))?, self.history()?, read.clone());
        let (bytes, warning) = match run_blocking(UNREADABLE, move || find(&call, point, &reader)).await?? {
            Past::ExceptStatus(bytes) => (bytes, Some(STATUS_WARNING.to_owned())),
            past => version(read, point, past)?,
        };
        let bytes = self.convert_for_request(read, vec![bytes], 0).await?.pop().unwrap_or_default();
        Ok(ApiResponse { warnings: Vec::from_iter(warning), ..response::bytes(200, bytes) })
    }
}

/// The object, with a warning if more than its status may be wrong. Fails with 404 or 410 if there is none.
pub(super) fn version(read: &Call, point: Point, past: Past) -> Result<(Bytes, Option<String>), ApiError> {
    match past {
        Past::Exact(bytes) | Past::ExceptStatus(bytes) => Ok((bytes, None)),
        Past::ExceptAutomated(bytes, since_ms) => {
            let gap = format!("changes by service accounts or controllers before {} are not retained", time(since_ms));
            Ok((bytes, Some(format!("{gap}; this is the nearest retained version"))))
        }
        Past::Absent => {
            let error = read.not_found();
            Err(ApiError { message: format!("{} at {point}", error.message), ..error })
        }
        Past::NotRetained(since_ms) => Err(not_retained(point, since_ms)),
    }
}

/// 410 for a point before `since_ms`, where history begins.
pub(super) fn not_retained(point: Point, since_ms: i64) -> ApiError {
    ApiError::new(Reason::Gone, format!("{point} is not retained: history reaches back to {}", time(since_ms)))
}

/// The revision at `point`, if the change log has it. Fails for one that the cluster never reached or has lost.
pub(super) fn revision_of(point: Point, state: &State) -> Result<Option<u64>, ApiError> {
    Ok(match point {
        Point::Revision(revision) if revision > state.revision() => {
            return Err(bad(format!("{point} is in the future; the current one is {}", state.revision())));
        }
        Point::Revision(revision) if state.history().is_lost(revision) => {
            let message = format!("{point} is not retained: the cluster was restored from an earlier backup");
            return Err(ApiError::new(Reason::Gone, message));
        }
        Point::Revision(revision) => Some(revision),
        Point::Time(date_ms) => state.revision_at(Timeline::of(state).time_at(date_ms)),
    })
}

/// Looks up the object that `read` gets.
pub(super) fn find(read: &Call, point: Point, reader: &Reader) -> Result<Past, ApiError> {
    let (state, key) = (reader.state(), read.key());
    let revision = revision_of(point, state)?;
    let visible = Visible::of(&read.caller, &read.access, read.attributes(), reader)?;
    // The change log has the last minutes in full, status updates included.
    if let Some(revision) = revision.filter(|revision| visible.includes_revision(*revision, state))
        && let Ok(object) = state.object_at(&key, revision)
    {
        return Ok(object.map_or(Past::Absent, |object| Past::Exact(object.bytes.clone())));
    }
    let (filter, mut earlier, mut later) = (Filter::from(&key), None, None);
    let mut scan = reader.scan(&filter, u64::MAX, i64::MIN);
    for found in scan.by_ref() {
        let (_, record) = found.map_err(unreadable)?;
        if visible.precedes_grant(&record) && !point.includes(record.revision, record.at_ms) {
            return Err(grant::too_early(&read.caller.user));
        }
        if !visible.includes(&record) {
            break;
        }
        if point.includes(record.revision, record.at_ms) {
            earlier = Some(record);
            break;
        }
        later = Some(record);
    }
    let evidence = Evidence {
        earlier: earlier.as_deref(),
        later: later.as_deref(),
        current: state.get(&key).map(|object| &**object),
        horizons: Class::ALL.map(|class| scan.horizon(class)),
    };
    Ok(past::at(point, &evidence))
}
