//! The kinds whose objects are cached in full. For all others only metadata is cached.

/// Passes the table to the macro named in brackets, after the given arguments. Each line holds the field of
/// [`Caches`](super::Caches), the type, and the module of its row in `kubus_proto::kinds`.
macro_rules! typed_kinds {
    ([$($then:tt)*] $($arguments:tt)*) => {
        $($then)*! {
            { $($arguments)* }
            pods: Pod = pod;
            nodes: Node = node;
            namespaces: Namespace = namespace;
            replica_sets: ReplicaSet = replica_set;
            replication_controllers: ReplicationController = replication_controller;
            deployments: Deployment = deployment;
            daemon_sets: DaemonSet = daemon_set;
            stateful_sets: StatefulSet = stateful_set;
            controller_revisions: ControllerRevision = controller_revision;
            persistent_volumes: PersistentVolume = persistent_volume;
            persistent_volume_claims: PersistentVolumeClaim = persistent_volume_claim;
            storage_classes: StorageClass = storage_class;
            jobs: Job = job;
            cron_jobs: CronJob = cron_job;
            services: Service = service;
            endpoints: Endpoints = endpoints;
            endpoint_slices: EndpointSlice = endpoint_slice;
            network_policies: NetworkPolicy = network_policy;
            ingresses: Ingress = ingress;
            ingress_classes: IngressClass = ingress_class;
            pod_disruption_budgets: PodDisruptionBudget = pod_disruption_budget;
            horizontal_pod_autoscalers: HorizontalPodAutoscaler = horizontal_pod_autoscaler;
        }
    };
}

/// Evaluates an expression with the cache of a row's kind: `with_store!(caches, row, |store| …, fallback)`. Custom
/// resources are checked first, because one may share its plural with a built-in kind.
macro_rules! with_store {
    ($caches:expr, $row:expr, |$store:ident| $body:expr, $none:expr) => {
        $crate::informer::kinds::typed_kinds!(
            [$crate::informer::kinds::store_of] $caches, $row, $store, $body, $none
        )
    };
}

/// The expansion of [`with_store`].
macro_rules! store_of {
    ({ $caches:expr, $row:expr, $store:ident, $body:expr, $none:expr } $($field:ident: $kind:ident = $module:ident;)*) => {
        match $row.plural {
            _ if kubus_proto::kinds::custom::of($row).is_some() => match $caches.custom.store($row) {
                Some($store) => $body,
                None => $none,
            },
            $(plural if plural == kubus_proto::kinds::$module::ROW.plural => {
                let $store = &$caches.$field;
                $body
            })*
            other => match $caches.others.get(other) {
                Some($store) => $body,
                None => $none,
            },
        }
    };
}

pub(crate) use store_of;
pub(crate) use typed_kinds;
pub(crate) use with_store;
