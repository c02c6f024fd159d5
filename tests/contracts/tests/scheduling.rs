//! The scheduler against an API server of an earlier release.

use bytes::Bytes;
use futures::future::BoxFuture;
use kubus_client::election::{ElectionConfig, Role};
use kubus_client::{Destination, Shortcut, use_shortcut};
use kubus_proto::{ApiError, ApiRequest, ApiResponse, codec};
use kubus_scheduler::profile::Profile;
use kubus_tests::Cluster;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Forbids the reads that an API server of release 0.3 forbids the scheduler, and counts them.
struct EarlierRelease(Arc<AtomicUsize>);

impl Shortcut for EarlierRelease {
    fn send(&self, _: &str, _: Destination<'_>, request: Bytes) -> Option<BoxFuture<'static, Option<ApiResponse>>> {
        let request: ApiRequest = codec::decode(&request).ok()?;
        let plural =
            request.path.strip_prefix("/apis/storage.k8s.io/v1/").filter(|plural| *plural != "storageclasses")?;
        self.0.fetch_add(1, Ordering::Relaxed);
        let body = codec::encode(&ApiError::forbidden("storage.k8s.io", plural, "", "no rule").to_status()).ok()?;
        let response = ApiResponse { code: 403, warnings: Vec::new(), content_type: String::new(), body: body.into() };
        Some(Box::pin(std::future::ready(Some(response))))
    }
}

#[test]
fn scheduler_binds_pods_while_the_csi_kinds_are_forbidden() {
    let cluster = Cluster::up(&["--runtime", "sim", "--node-name", "only"]);
    let refusals = Arc::new(AtomicUsize::new(0));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let bus = runtime.block_on(cluster.bus());
    use_shortcut(&bus, Arc::new(OnceLock::from(Box::new(EarlierRelease(refusals.clone())) as Box<dyn Shortcut>)));
    runtime.spawn(async move {
        let election = ElectionConfig::new("upgraded", "upgraded-1");
        kubus_scheduler::replica::run(
            Role::OneOfSeveral,
            &bus,
            election,
            vec![Profile::named("upgraded")],
            std::future::pending(),
        )
        .await
    });
    cluster.wait_for("kubus get serviceaccount default", SOON, |_| true);
    cluster.run(r#"run web --image=nginx '--overrides={"spec":{"schedulerName":"upgraded"}}'"#);
    cluster.run("wait pod/web --for=condition=PodScheduled --timeout=60s");
    assert_eq!(cluster.json("get pod web")["spec"]["nodeName"], "only");
    assert!(refusals.load(Ordering::Relaxed) > 0);
}
