//! The temporary pods in the source through which claims are read.

use super::claims::Data;
use super::plan::Plan;
use super::source::{POLL_INTERVAL, SourceCluster};
use super::{IMPORTER, ImportArgs, namespace, title};
use crate::mapping::name;
use crate::offsite::restore::namespace::target::pods_path;
use anyhow::{Context, ensure};
use kubus_host::{step, unless};
use kubus_proto::json::{items, text};
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::time::{Duration, Instant};

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const START_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// A pod that a killed command leaves ends by itself after this long.
const LIFETIME_SECONDS: u32 = 7 * 24 * 3600;
/// A checksum prints nothing for a long time, and proxies close idle connections.
const HEARTBEAT_SECONDS: u32 = 10;
const PROBE_OUTPUT_LIMIT_BYTES: u64 = 16 << 10;
const FATAL_REASONS: [&str; 4] =
    ["ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError", "CreateContainerError"];

pub fn is_reader(pod: &Value) -> bool {
    pod["metadata"]["labels"][MANAGED_BY] == IMPORTER
}

/// What a quota may require of the pod. A LimitRange's own defaults are sure to be within its bounds.
pub fn resources(limit_ranges: &[&Value]) -> Value {
    let rules = || limit_ranges.iter().flat_map(|range| items(&range["spec"]["limits"]));
    let mut resources = json!({});
    for (resource, request, limit) in [("cpu", "10m", "500m"), ("memory", "32Mi", "256Mi")] {
        for (field, default, amount) in [("requests", "defaultRequest", request), ("limits", "default", limit)] {
            if rules().all(|rule| rule[default][resource].is_null()) {
                resources[field][resource] = amount.into();
            }
        }
    }
    resources
}

/// Root can read every user's files. There is no `fsGroup`, with which the kubelet would change their owners.
pub fn pod(claim: &Value, image: &str, node: Option<&str>, resources: Option<&Value>) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"generateName": format!("{IMPORTER}-"), "namespace": namespace(claim), "labels": {MANAGED_BY: IMPORTER}},
        "spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "automountServiceAccountToken": false,
            "nodeName": node, "tolerations": [{"operator": "Exists"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name(claim)}}],
            "containers": [{"name": IMPORTER, "image": image, "imagePullPolicy": "IfNotPresent",
                "command": ["sleep", LIFETIME_SECONDS.to_string()], "workingDir": "/data",
                "resources": resources,
                "securityContext": {"runAsUser": 0, "allowPrivilegeEscalation": false},
                "volumeMounts": [{"name": "data", "mountPath": "/data", "readOnly": true}]}]}})
}

fn delete(source: &SourceCluster, path: &str) -> anyhow::Result<()> {
    unless(Reason::NotFound, (source.api.0)(ApiRequest::new(Method::Delete, path))).map(drop)
}

/// Deletes the pods that a killed run has left.
pub fn remove_leftovers(source: &SourceCluster, namespace: &str) -> anyhow::Result<()> {
    let collection = pods_path(namespace);
    let pods = source.list(&collection)?;
    pods.iter().filter(|pod| is_reader(pod)).try_for_each(|pod| delete(source, &format!("{collection}/{}", name(pod))))
}

/// Tries the image and `pods/exec` in each namespace, without a claim.
pub fn probe(source: &SourceCluster, plan: &Plan<'_>, args: &ImportArgs) -> anyhow::Result<()> {
    let _progress = step(format!("Trying {} in the source", args.copy_image));
    let mut tried = BTreeSet::new();
    for claim in &plan.claims {
        let Data::Pod(pod) = &claim.data else { continue };
        if !tried.insert(namespace(pod)) {
            continue;
        }
        remove_leftovers(source, namespace(pod))?;
        let mut pod = pod.clone();
        pod["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
        // Without a volume to place it, it could go to a node that is down.
        pod["spec"]["tolerations"] = json!([{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}]);
        let reader = Reader::start(source, &pod)?;
        let script = "for tool in tar find sort xargs stat readlink sha256sum; do type $tool >&2 || exit; done; tar --version; true";
        let mut output = String::new();
        reader
            .run(script)?
            .take(PROBE_OUTPUT_LIMIT_BYTES)
            .read_to_string(&mut output)
            .context("--copy-image is unsuitable")?;
        if !output.contains("GNU") && tried.len() == 1 {
            eprintln!(
                "Warning: {} lacks GNU tar, so ACLs, extended attributes and holes are not copied",
                args.copy_image
            );
        }
    }
    Ok(())
}

/// A running pod, which is deleted when this is dropped.
pub struct Reader<'a> {
    source: &'a SourceCluster,
    path: String,
}

impl<'a> Reader<'a> {
    pub fn start(source: &'a SourceCluster, pod: &Value) -> anyhow::Result<Self> {
        let collection = pods_path(namespace(pod));
        let created = source.write(Method::Post, &collection, pod).context("cannot create a pod in the source")?;
        let reader = Self { source, path: format!("{collection}/{}", name(&created)) };
        let began = Instant::now();
        loop {
            let status = source.api.get(&reader.path)?["status"].take();
            if status["phase"] == "Running" {
                return Ok(reader);
            }
            let state = &status["containerStatuses"][0]["state"];
            let causes =
                [&state["waiting"], &state["terminated"], &status].into_iter().chain(items(&status["conditions"]));
            let cause = causes.map(|cause| text(&cause["message"])).find(|message| !message.is_empty());
            let is_starting =
                status["phase"] == "Pending" && !FATAL_REASONS.contains(&text(&state["waiting"]["reason"]));
            ensure!(
                is_starting && began.elapsed() < START_TIMEOUT,
                "the source cannot start {}: {}; see its events, and --copy-image",
                title(&created),
                cause.unwrap_or("it has ended")
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The script's output, followed by a marker. Runtimes drop the unread output of a process that has exited, and still
    /// report success, so the shell waits on its stdin instead.
    pub fn run(&self, script: &str) -> anyhow::Result<Box<dyn Read>> {
        let marker = uuid::Uuid::new_v4().to_string();
        let script = format!(
            "while sleep {HEARTBEAT_SECONDS} 2>&-; do echo >&2; done >/dev/null &\n({script})\ncode=$?\nkill $!\n\
             [ $code = 0 ] || exit $code\nprintf {marker}\nread line"
        );
        let mut request = ApiRequest::new(Method::Post, format!("{}/exec", self.path));
        request.query = format!(
            "container={IMPORTER}&stdin=true&stdout=true&stderr=true&command=sh&command=-c&command={}",
            encode(&script)
        );
        let output = (self.source.exec)(request)
            .context("cannot run a command in the source, which needs pods/exec and Kubernetes 1.30 or newer")?;
        Ok(Box::new(UntilMarker { output, marker: marker.into_bytes(), tail: Vec::new() }))
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        if let Err(error) = delete(self.source, &self.path) {
            eprintln!("Warning: delete {} in the source yourself: {error:#}", self.path);
        }
    }
}

/// Ends after the marker, and fails if the output ends without it.
struct UntilMarker {
    output: Box<dyn Read>,
    marker: Vec<u8>,
    /// The last bytes that were read, at most as many as the marker has.
    tail: Vec<u8>,
}

impl Read for UntilMarker {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.tail == self.marker || buffer.is_empty() {
            return Ok(0);
        }
        let count = self.output.read(buffer)?;
        if count == 0 {
            return Err(io::Error::other("the source's output was cut off"));
        }
        self.tail.extend_from_slice(&buffer[count.saturating_sub(self.marker.len())..count]);
        self.tail.drain(..self.tail.len().saturating_sub(self.marker.len()));
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_range_decides_the_resources_that_it_has_defaults_for() {
        let memory = json!({"memory": "64Mi"});
        let range = json!({"spec": {"limits": [{"max": memory, "default": memory, "defaultRequest": memory}]}});
        assert_eq!(resources(&[&range]), json!({"requests": {"cpu": "10m"}, "limits": {"cpu": "500m"}}));
    }

    #[test]
    fn output_is_complete_only_with_its_marker() {
        for (first, second, is_complete) in [("data e", "nd", true), ("data", " end", true), ("data", " en", false)] {
            let output = Box::new(first.as_bytes().chain(second.as_bytes()));
            let mut reader = UntilMarker { output, marker: b"end".into(), tail: Vec::new() };
            assert_eq!(io::copy(&mut reader, &mut io::sink()).is_ok(), is_complete);
        }
    }
}
