//! `kubus debug --copy-to`: a copy of a pod with an extra container or different images.

use super::{Made, ROW, Work};
use crate::context::{Query, Target};
use crate::error::Result;
use crate::fail;
use clap::{ArgAction, Args};
use serde_json::{Map, Value, json};

/// Flags for debugging a copy of a pod.
#[derive(Args, Clone, Debug)]
pub(super) struct CopyArgs {
    /// Debug a copy of the pod, created under this name
    #[arg(long, value_name = "NAME")]
    pub copy_to: Option<String>,
    /// With --copy-to: delete the original pod
    #[arg(long)]
    replace: bool,
    /// With --copy-to: schedule the copy on the same node
    #[arg(long)]
    same_node: bool,
    /// With --copy-to: replace container images; * matches all containers
    #[arg(long, value_name = "NAME=IMAGE", value_delimiter = ',')]
    pub set_image: Vec<String>,
    /// With --copy-to: share one process namespace between the containers
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    share_processes: Option<bool>,
    /// With --copy-to: keep the labels
    #[arg(long)]
    keep_labels: bool,
    /// With --copy-to: keep the annotations
    #[arg(long)]
    keep_annotations: bool,
    /// With --copy-to: keep the liveness probes
    #[arg(long)]
    keep_liveness: bool,
    /// With --copy-to: keep the readiness probes
    #[arg(long)]
    keep_readiness: bool,
    /// With --copy-to: keep the startup probes
    #[arg(long)]
    keep_startup: bool,
    /// With --copy-to: keep the init containers
    #[arg(
        long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true,
        default_value_t = true, default_missing_value = "true"
    )]
    keep_init_containers: bool,
}

impl CopyArgs {
    /// The first given flag that requires `--copy-to`.
    pub fn first_given(&self) -> Option<&'static str> {
        let flags =
            [("--replace", self.replace), ("--same-node", self.same_node), ("--set-image", !self.set_image.is_empty())];
        flags.into_iter().find(|(_, given)| *given).map(|(flag, _)| flag)
    }

    /// Removes labels, probes and the like, so that the copy gets no traffic and is not restarted by failing probes.
    fn strip(&self, metadata: &mut Map<String, Value>, spec: &mut Map<String, Value>) {
        for (key, kept) in [("labels", self.keep_labels), ("annotations", self.keep_annotations)] {
            if !kept {
                metadata.remove(key);
            }
        }
        if !self.keep_init_containers {
            spec.remove("initContainers");
        }
        let probes = [
            ("livenessProbe", self.keep_liveness),
            ("readinessProbe", self.keep_readiness),
            ("startupProbe", self.keep_startup),
        ];
        for container in containers(spec).filter_map(Value::as_object_mut) {
            for (probe, _) in probes.iter().filter(|(_, kept)| !kept) {
                container.remove(*probe);
            }
        }
    }
}

fn containers(spec: &mut Map<String, Value>) -> impl Iterator<Item = &mut Value> {
    spec.get_mut("containers").and_then(Value::as_array_mut).into_iter().flatten()
}

impl Work<'_> {
    pub(super) async fn on_copy(&self, pod: &Value) -> Result<Made> {
        let (copy, container) = self.copied(pod)?;
        let created = self.create(&copy).await?;
        if self.args.copy.replace {
            let now = json!({"gracePeriodSeconds": 0});
            self.context.delete(&Target::object(&ROW, pod), &now, Query::new()).await?;
        }
        Ok((created, container))
    }

    /// The copy, and the container in it to attach to.
    pub(super) fn copied(&self, pod: &Value) -> Result<(Value, Option<String>)> {
        let (args, own) = (self.args, &self.args.copy);
        let mut metadata = json!({"name": own.copy_to, "namespace": pod["metadata"]["namespace"]});
        for key in ["labels", "annotations"] {
            if pod["metadata"][key].is_object() {
                metadata[key] = pod["metadata"][key].clone();
            }
        }
        let (Some(metadata), Some(spec)) = (metadata.as_object_mut(), pod["spec"].as_object()) else {
            fail!("the pod has no spec");
        };
        let mut spec = spec.clone();
        spec.remove("ephemeralContainers");
        if !own.same_node {
            spec.remove("nodeName");
        }
        if let Some(share) = own.share_processes {
            spec.insert("shareProcessNamespace".to_owned(), json!(share));
        }
        self.set_images(&mut spec)?;
        let known = containers(&mut spec).any(|container| container["name"] == args.container.as_str());
        let name = if known {
            args.container.clone()
        } else if !args.image.is_empty() {
            let name = self.container_name(pod);
            let new = json!({"name": name, "terminationMessagePolicy": "File", "resources": {}});
            if let Some(list) = spec.get_mut("containers").and_then(Value::as_array_mut) {
                list.push(new);
            }
            name
        } else if !own.set_image.is_empty() {
            // Only image changes were requested.
            return Ok((object(metadata, spec), None));
        } else {
            fail!("you must specify image when creating new container");
        };
        let wanted = self.container(&name)?;
        let is_wanted = |container: &&mut Value| container["name"] == name.as_str();
        if let Some(container) = containers(&mut spec).find(is_wanted).and_then(Value::as_object_mut) {
            for key in ["stdin", "tty"] {
                container.remove(key);
            }
            if !args.command.is_empty() && !args.arguments_only {
                container.remove("args");
            }
            let given = ["env", "image", "imagePullPolicy", "stdin", "tty", "command", "args"];
            for key in given.iter().filter(|key| !wanted[**key].is_null() && wanted[**key] != "") {
                container.insert((*key).to_owned(), wanted[*key].clone());
            }
        }
        own.strip(metadata, &mut spec);
        if !spec.contains_key("shareProcessNamespace") {
            spec.insert("shareProcessNamespace".to_owned(), json!(true));
        }
        if let Some(container) = containers(&mut spec).find(is_wanted) {
            self.profile.in_copy(container);
            self.overlay(container);
            self.warn_of_user(pod, container);
        }
        Ok((object(metadata, spec), Some(name)))
    }

    fn set_images(&self, spec: &mut Map<String, Value>) -> Result<()> {
        for pair in &self.args.copy.set_image {
            let Some((name, image)) = pair.split_once('=') else { fail!("{pair} must be formatted as key=value") };
            for container in containers(spec).filter(|container| name == "*" || container["name"] == name) {
                container["image"] = json!(image);
            }
        }
        Ok(())
    }
}

fn object(metadata: &Map<String, Value>, spec: Map<String, Value>) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}
