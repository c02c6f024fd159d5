//! Adds an ephemeral container to a running pod:
//! <https://kubernetes.io/docs/concepts/workloads/pods/ephemeral-containers/>.

use super::{Made, ROW, Work};
use crate::context::{PatchKind, Query, Target};
use crate::error::Result;
use crate::merge;
use serde_json::{Value, json};

impl Work<'_> {
    pub(super) async fn in_pod(&self, pod: &Value) -> Result<Made> {
        let name = self.container_name(pod);
        let mut container = self.container(&name)?;
        if !self.args.target.is_empty() {
            container["targetContainerName"] = json!(self.args.target);
        }
        self.profile.in_pod(&mut container);
        self.overlay(&mut container);
        self.warn_of_user(pod, &container);
        let mut changed = pod.clone();
        let mut all = pod["spec"]["ephemeralContainers"].as_array().cloned().unwrap_or_default();
        all.push(container);
        changed["spec"]["ephemeralContainers"] = json!(all);
        let patch = merge::two_way(&ROW, pod, &changed);
        let target = Target::object(&ROW, pod).subresource("ephemeralcontainers");
        let stored = self.context.patch(&target, PatchKind::Strategic, &patch, Query::new()).await?;
        Ok((stored, Some(name)))
    }
}
