//! Records events about pods and the node through [`kubus_client::events`].

use crate::api::{ApiFailure, NodeApi};
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use kubus_client::events::{self, Limits, OnFailure, Series, Sink, WriteError};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The capacity of the queue. Events are best effort, so further ones are dropped.
const QUEUE_LIMIT: usize = 1_024;
/// The longest message. It can quote a probe's output or a pod's command, and is kept to count repeats.
const MESSAGE_LIMIT_BYTES: usize = 12 << 10;
/// The source component of a node agent's events.
pub const COMPONENT: &str = "kubelet";

/// An event to record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct News {
    /// The involved object.
    pub about: About,
    /// Whether its type is `Warning` instead of `Normal`.
    pub warning: bool,
    /// The reason, such as `Started`.
    pub reason: String,
    /// The human-readable message.
    pub message: String,
}

/// The object that an event is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct About {
    /// `Pod` or `Node`.
    pub kind: String,
    /// Its namespace; empty for a node.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
    /// `spec.containers{name}`, or empty.
    pub field_path: String,
}

/// Queues events. Clones share the queue.
#[derive(Clone)]
pub struct Recorder {
    queue: mpsc::Sender<News>,
}

impl Recorder {
    /// Spawns the task that writes the events of `node`. It exits when every clone is dropped.
    pub fn start(api: Arc<dyn NodeApi>, node: &str) -> Self {
        let (queue, receiver) = mpsc::channel(QUEUE_LIMIT);
        tokio::spawn(events::write_all(NodeSink { api, node: node.to_owned() }, receiver));
        Self { queue }
    }

    /// Records an event about the node itself.
    pub fn record_node(&self, node: &str, warning: bool, reason: &str, message: String) {
        let (kind, name) = ("Node".to_owned(), node.to_owned());
        // Like the kubelet, use the node's name as its uid.
        let about = About { kind, uid: name.clone(), name, ..About::default() };
        self.record(News { about, warning, reason: reason.to_owned(), message });
    }

    /// Queues an event without blocking.
    pub fn record(&self, mut news: News) {
        news.message.truncate(news.message.floor_char_boundary(MESSAGE_LIMIT_BYTES));
        news.message.shrink_to_fit();
        if self.queue.try_send(news).is_err() {
            tracing::warn!("the event queue is full; dropped an event");
        }
    }
}

struct NodeSink {
    api: Arc<dyn NodeApi>,
    node: String,
}

impl Sink for NodeSink {
    type Draft = News;
    type Key = News;

    const LIMITS: Limits = Limits { window_seconds: None, rate_limit: None };
    const ATTEMPTS: u32 = 5;
    const ON_FAILURE: OnFailure = OnFailure::Uncount;

    fn identify(news: &News) -> (News, &str) {
        (news.clone(), &news.about.name)
    }

    async fn write(&self, news: &News, series: &Series) -> Result<(), WriteError> {
        let result = if series.is_repeat() {
            self.api.patch_event(events::namespace(&news.about.namespace), &series.name, series.patch()).await
        } else {
            self.api.create_event(event(news, &self.node, series)).await
        };
        result.map_err(|error| match error {
            ApiFailure::Gone => WriteError::NotFound,
            ApiFailure::Unavailable(reason) => WriteError::Unavailable(reason),
            ApiFailure::Exists | ApiFailure::Refused(_) => WriteError::Failed(error.to_string()),
        })
    }
}

fn event(news: &News, node: &str, series: &Series) -> Event {
    let about = &news.about;
    let some = |text: &str| Some(text.to_owned()).filter(|t| !t.is_empty());
    let object = ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: some(&about.kind),
        namespace: some(&about.namespace),
        name: some(&about.name),
        uid: some(&about.uid),
        field_path: some(&about.field_path),
        ..ObjectReference::default()
    };
    Event {
        type_: Some(if news.warning { "Warning" } else { "Normal" }.to_owned()),
        reason: Some(news.reason.clone()),
        message: Some(news.message.clone()),
        source: Some(EventSource { component: Some(COMPONENT.to_owned()), host: some(node) }),
        reporting_component: Some(COMPONENT.to_owned()),
        reporting_instance: some(node),
        ..series.event(object)
    }
}
