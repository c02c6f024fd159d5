//! Loads the TLS Secrets that Ingresses reference. The controller may read only those Secrets, so instead of watching
//! it subscribes to change notifications that carry no data.

use crate::certificates::{self, Certificates};
use crate::table::Key;
use futures::StreamExt;
use futures::stream::BoxStream;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kubus_client::{Bus, invalidation};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// How often a Secret is re-read, in case a notification was lost.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Delay before retrying a Secret that is missing or could not be read.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps `certificates` in sync with the Secrets in `wanted`.
pub async fn follow(bus: Bus, mut wanted: watch::Receiver<BTreeSet<Key>>, certificates: Arc<Certificates>) {
    let mut followed: HashMap<Key, AbortHandle> = HashMap::new();
    loop {
        let now = wanted.borrow_and_update().clone();
        followed.retain(|key, task| {
            let stays = now.contains(key);
            if !stays {
                task.abort();
                certificates.put(key, None);
            }
            stays
        });
        for key in now {
            let follow =
                |key: &Key| tokio::spawn(follow_one(bus.clone(), key.clone(), certificates.clone())).abort_handle();
            followed.entry(key).or_insert_with_key(follow);
        }
        if wanted.changed().await.is_err() {
            return;
        }
    }
}

/// A Secret's UID and its change notifications.
type Notifications = (String, BoxStream<'static, ()>);

async fn follow_one(bus: Bus, key: Key, certificates: Arc<Certificates>) {
    let api: Api<Secret> = Api::namespaced(bus.kube(), &key.0);
    let (mut notifications, mut last_error): (Option<Notifications>, _) = (None, String::new());
    loop {
        let (pause, problem) = match api.get_opt(&key.1).await {
            Ok(Some(secret)) => {
                let uid = secret.metadata.uid.clone().unwrap_or_default();
                if notifications.as_ref().is_none_or(|(known, _)| *known != uid)
                    && let Ok(received) = invalidation::subscribe(&bus, &uid).await
                {
                    // Read it again, since it may have changed before the subscription began.
                    notifications = Some((uid, received.boxed()));
                    continue;
                }
                let read = certificates::read(&secret);
                let problem = read.as_ref().err().map(ToString::to_string);
                // If the new content is invalid, keep the previous certificate.
                if let Ok(certificate) = read {
                    certificates.put(&key, Some(certificate));
                }
                (RESYNC_INTERVAL, problem)
            }
            Ok(None) => {
                certificates.put(&key, None);
                (RETRY_INTERVAL, Some("the Secret does not exist".to_owned()))
            }
            Err(error) => (RETRY_INTERVAL, Some(error.to_string())),
        };
        let problem = problem.unwrap_or_default();
        if !problem.is_empty() && problem != last_error {
            tracing::warn!(
                namespace = key.0,
                secret = key.1,
                problem,
                "failed to load the TLS certificate of an Ingress"
            );
        }
        last_error = problem;
        let received = async {
            match &mut notifications {
                Some((_, notifications)) => notifications.next().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            notification = received => if notification.is_none() { notifications = None },
            () = tokio::time::sleep(pause) => {}
        }
    }
}
