//! Docker's event stream. Every reconnect asks for a relist, because events may have been missed.

use super::{DockerRuntime, listing};
use crate::{RuntimeEvent, label};
use bollard::models::EventMessage;
use bollard::query_parameters::EventsOptions;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use std::time::Duration;
use tokio::time::Instant;

/// Delay before reconnecting to the daemon.
const RECONNECT: Duration = Duration::from_millis(500);
/// Interval of periodic relists, in case an event was lost.
const RELIST: Duration = Duration::from_secs(30);

/// A new connection replays the events of this many seconds.
const OVERLAP_S: i64 = 2;

type Raw = BoxStream<'static, Result<EventMessage, bollard::errors::Error>>;

/// An endless stream of events for the node's containers.
pub(super) fn events(runtime: DockerRuntime) -> impl Stream<Item = RuntimeEvent> + Send + 'static {
    follow(move || open(&runtime), RELIST)
}

/// Streams events from the connections that `connect` opens. Emits a relist after each connect, and every `interval`
/// however busy the stream is.
fn follow(
    connect: impl Fn() -> Raw + Send + 'static,
    interval: Duration,
) -> impl Stream<Item = RuntimeEvent> + Send + 'static {
    stream::unfold((connect, None::<(Raw, Instant)>), move |(connect, heard)| async move {
        let Some((mut raw, list_at)) = heard else {
            // The connection opens on the first poll, after the relist; `since` closes the gap.
            let next = (connect(), Instant::now() + interval);
            return Some((Some(RuntimeEvent::Relist), (connect, Some(next))));
        };
        if list_at <= Instant::now() {
            return Some((Some(RuntimeEvent::Relist), (connect, Some((raw, Instant::now() + interval)))));
        }
        match tokio::time::timeout_at(list_at, raw.next()).await {
            Err(_elapsed) => Some((None, (connect, Some((raw, list_at))))),
            Ok(Some(Ok(message))) => {
                let actor = message.actor.unwrap_or_default();
                let uid = actor.attributes.unwrap_or_default().remove(label::POD_UID);
                let event = uid.zip(actor.id).map(|(uid, id)| RuntimeEvent::Changed { uid, id });
                Some((event, (connect, Some((raw, list_at)))))
            }
            Ok(Some(Err(_)) | None) => {
                tracing::warn!("the Docker event stream ended; reconnecting");
                tokio::time::sleep(RECONNECT).await;
                Some((None, (connect, None)))
            }
        }
    })
    .filter_map(std::future::ready)
}

fn open(runtime: &DockerRuntime) -> Raw {
    let mut filters = listing::filters(runtime, None);
    filters.insert("type".to_owned(), vec!["container".to_owned()]);
    filters.insert("event".to_owned(), vec!["die".to_owned(), "destroy".to_owned()]);
    let since = jiff::Timestamp::now().as_second() - OVERLAP_S;
    let options = EventsOptions { filters: Some(filters), since: Some(since.to_string()), until: None };
    runtime.docker.events(Some(options)).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::EventActor;

    #[tokio::test]
    async fn a_list_is_due_however_much_is_heard() {
        let pause = Duration::from_millis(2);
        let next = move |()| async move {
            tokio::time::sleep(pause).await;
            let attributes = Some([(label::POD_UID.to_owned(), "u".to_owned())].into());
            let actor = Some(EventActor { id: Some("c".to_owned()), attributes });
            Ok::<_, bollard::errors::Error>(EventMessage { actor, ..EventMessage::default() })
        };
        let busy = move || stream::repeat(()).then(next).boxed();
        let heard: Vec<RuntimeEvent> = follow(busy, pause * 5).take(100).collect().await;
        let lists = heard.iter().filter(|event| **event == RuntimeEvent::Relist).count();
        assert!(heard[0] == RuntimeEvent::Relist && lists > 2 && lists < heard.len(), "{lists} lists");
    }
}
