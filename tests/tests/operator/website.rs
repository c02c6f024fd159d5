//! A small operator, as its author would write it for any Kubernetes: a Website is a page in a ConfigMap, a Deployment that
//! serves it, and a line in an index. <https://kubernetes.io/docs/concepts/extend-kubernetes/operator/>

use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::runtime::finalizer::{self, finalizer};
use kube::runtime::wait::{await_condition, conditions};
use kube::runtime::{Controller, watcher};
use kube::{Client, CustomResource, CustomResourceExt, KubeSchema, Resource, ResourceExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Who owns the fields that the operator writes.
const MANAGER: &str = "website-operator";
/// Holds a Website until its line in the index is gone, which no owner reference can take along.
const FINALIZER: &str = "extensions.example.com/index";
/// The ConfigMap of each namespace that lists its Websites.
pub const INDEX: &str = "website-index";
/// When a Website is looked at again that something went wrong with.
const AGAIN: Duration = Duration::from_secs(1);

/// A page and how many servers show it.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[kube(
    group = "extensions.example.com",
    version = "v1",
    kind = "Website",
    namespaced,
    status = "WebsiteStatus",
    shortname = "ws",
    category = "all",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn = r#"{"name": "Title", "type": "string", "jsonPath": ".spec.title"}"#,
    printcolumn = r#"{"name": "Wanted", "type": "integer", "jsonPath": ".spec.replicas"}"#,
    printcolumn = r#"{"name": "Ready", "type": "integer", "jsonPath": ".status.readyReplicas"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = ("self.replicas <= 5 || self.title != 'draft'", "a draft needs no more than 5 replicas"))]
pub struct WebsiteSpec {
    /// What stands at the top of the page.
    pub title: String,
    /// How many servers show it.
    #[serde(default = "one")]
    pub replicas: i32,
}

fn one() -> i32 {
    1
}

/// How far the operator is with it.
#[derive(Clone, Debug, Default, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WebsiteStatus {
    /// The generation that was last seen to.
    pub observed_generation: Option<i64>,
    /// Servers there are.
    #[serde(default)]
    pub replicas: i32,
    /// Servers that are ready.
    #[serde(default)]
    pub ready_replicas: i32,
    /// What finds their pods.
    #[serde(default)]
    pub selector: String,
}

/// A Website could not be seen to.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API refused or did not answer.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The definition could not be waited for.
    #[error(transparent)]
    Wait(#[from] kube::runtime::wait::Error),
    /// The finalizer could not be put or taken off, or what it guards failed.
    #[error(transparent)]
    Finalizer(#[from] Box<finalizer::Error<Error>>),
}

struct Context {
    client: Client,
    recorder: Recorder,
}

/// Defines the kind, or brings its definition up to date, and waits until it is served.
pub async fn install(client: &Client) -> Result<(), Error> {
    let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
    let apply = PatchParams::apply(MANAGER).force();
    definitions.patch(Website::crd_name(), &apply, &Patch::Apply(Website::crd())).await?;
    await_condition(definitions, Website::crd_name(), conditions::is_crd_established()).await?;
    Ok(())
}

/// Sees to all Websites until it is dropped.
pub async fn run(client: Client) {
    let reporter = Reporter { controller: MANAGER.to_owned(), instance: None };
    let context = Arc::new(Context { client: client.clone(), recorder: Recorder::new(client.clone(), reporter) });
    Controller::new(Api::<Website>::all(client.clone()), watcher::Config::default())
        .owns(Api::<Deployment>::all(client.clone()), watcher::Config::default())
        .owns(Api::<ConfigMap>::all(client), watcher::Config::default())
        .run(reconcile, |_, _, _| Action::requeue(AGAIN), context)
        .for_each(|result| async move {
            match result {
                Ok((site, _)) => eprintln!("{site} is as it should be"),
                Err(error) => eprintln!("{error}"),
            }
        })
        .await;
}

async fn reconcile(site: Arc<Website>, context: Arc<Context>) -> Result<Action, Error> {
    let sites: Api<Website> = Api::namespaced(context.client.clone(), &site.namespace().unwrap_or_default());
    let seen_to = finalizer(&sites, FINALIZER, site, |event| async {
        match event {
            finalizer::Event::Apply(site) => publish(&sites, &site, &context).await,
            finalizer::Event::Cleanup(site) => list_in_index(&site, Value::Null, &context).await,
        }
    });
    Ok(seen_to.await.map_err(Box::new)?)
}

/// Makes a Website's objects what they should be, and reports.
async fn publish(sites: &Api<Website>, site: &Website, context: &Context) -> Result<Action, Error> {
    let (name, namespace) = (site.name_any(), site.namespace().unwrap_or_default());
    let labels = json!({"website": name});
    let metadata = json!({"name": name, "labels": labels, "ownerReferences": [site.controller_owner_ref(&())]});
    let page = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata,
        "data": {"index.html": format!("<h1>{}</h1>", site.spec.title)},
    });
    let servers = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata,
        "spec": {"replicas": site.spec.replicas, "selector": {"matchLabels": labels}, "template": {
            "metadata": {"labels": labels},
            "spec": {
                "containers": [{"name": "server", "image": "nginx",
                    "volumeMounts": [{"name": "page", "mountPath": "/usr/share/nginx/html"}]}],
                "volumes": [{"name": "page", "configMap": {"name": name}}],
            }}},
    });
    let apply = PatchParams::apply(MANAGER).force();
    let pages: Api<ConfigMap> = Api::namespaced(context.client.clone(), &namespace);
    pages.patch(&name, &apply, &Patch::Apply(page)).await?;
    let deployments: Api<Deployment> = Api::namespaced(context.client.clone(), &namespace);
    let running = deployments.patch(&name, &apply, &Patch::Apply(servers)).await?.status.unwrap_or_default();
    list_in_index(site, json!(site.spec.title), context).await?;

    let generation = site.metadata.generation;
    if site.status.as_ref().and_then(|status| status.observed_generation) != generation {
        let event = Event {
            type_: EventType::Normal,
            reason: "Published".to_owned(),
            note: Some(format!("{:?} is shown by {} servers", site.spec.title, site.spec.replicas)),
            action: "Publish".to_owned(),
            secondary: None,
        };
        context.recorder.publish(&event, &site.object_ref(&())).await?;
    }
    let status = WebsiteStatus {
        observed_generation: generation,
        replicas: running.replicas.unwrap_or(0),
        ready_replicas: running.ready_replicas.unwrap_or(0),
        selector: format!("website={name}"),
    };
    let report = json!({"apiVersion": Website::api_version(&()), "kind": Website::kind(&()), "status": status});
    sites.patch_status(&name, &apply, &Patch::Apply(report)).await?;
    Ok(Action::await_change())
}

/// Writes a Website's line in the index of its namespace; null takes it out.
async fn list_in_index(site: &Website, title: Value, context: &Context) -> Result<Action, Error> {
    let maps: Api<ConfigMap> = Api::namespaced(context.client.clone(), &site.namespace().unwrap_or_default());
    if maps.get_opt(INDEX).await?.is_none() {
        let index = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": INDEX}});
        maps.patch(INDEX, &PatchParams::apply(MANAGER), &Patch::Apply(index)).await?;
    }
    let line = json!({"data": {site.name_any(): title}});
    maps.patch(INDEX, &PatchParams::default(), &Patch::Merge(line)).await?;
    Ok(Action::await_change())
}
