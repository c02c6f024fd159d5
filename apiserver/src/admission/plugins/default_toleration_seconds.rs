//! DefaultTolerationSeconds: a pod tolerates a short failure of its node.

use crate::admission::Request;
use crate::admission::plugin::{CREATE_OR_UPDATE, Hook, Output, Plugin, Step};
use crate::webhook::cache::Stop;
use kubus_proto::kinds::pod;
use kubus_validation::admission::default_tolerations;
use serde_json::Value;

pub static DEFAULT_TOLERATION_SECONDS: Plugin =
    Plugin::new("DefaultTolerationSeconds", &[Hook::on(CREATE_OR_UPDATE, &[(&pod::ROW, "")], Step::Mutate(mutate))]);

fn mutate(request: &Request<'_>, pod: &mut Value, _: &mut Output) -> Result<(), Stop> {
    if request.old.is_null() || pod["spec"]["tolerations"] != request.old["spec"]["tolerations"] {
        default_tolerations::fill(pod);
    }
    Ok(())
}
