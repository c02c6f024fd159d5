//! Which claims a backup captures together, and which of them need a snapshot. Pure.

use super::survey::LocalVolume;
use k8s_openapi::api::core::v1::Pod;

/// Images of databases whose files are unusable after a copy that took a while.
const DATABASE_IMAGES: [&str; 16] = [
    "cassandra",
    "clickhouse-server",
    "cockroach",
    "elasticsearch",
    "etcd",
    "influxdb",
    "mariadb",
    "mongo",
    "mongodb",
    "mysql",
    "opensearch",
    "pgvector",
    "postgis",
    "postgres",
    "postgresql",
    "timescaledb",
];

pub const NOT_ONE_TIME: &str = "BackupNotPointInTime";
pub const LIVE_DATABASE: &str = "it has a database whose files are read while they change, so its backup may not start; clone \
    it into a StorageClass with enforceSize: \"true\" and fsType: btrfs, or dump it with kubus.io/backup-before";

/// `first` and the volumes that `pods` connect with it, in the order of their directories.
pub fn group_of<'a>(first: &'a LocalVolume, all: &[&'a LocalVolume], pods: &[Pod]) -> Vec<&'a LocalVolume> {
    let mut group = vec![first];
    let mut visited = 0;
    while let Some(&member) = group.get(visited) {
        for pod in pods.iter().filter(|pod| member.is_used_by(pod)) {
            for &volume in all.iter().filter(|volume| volume.is_used_by(pod)) {
                if group.iter().all(|other| other.directory() != volume.directory()) {
                    group.push(volume);
                }
            }
        }
        visited += 1;
    }
    group.sort_by(|left, right| left.directory().cmp(right.directory()));
    group
}

pub fn runs_database(pod: &Pod) -> bool {
    pod.spec.iter().flat_map(|spec| &spec.containers).any(|container| {
        let last = container.image.as_deref().unwrap_or_default().rsplit('/').next().unwrap_or_default();
        DATABASE_IMAGES.contains(&last.split([':', '@']).next().unwrap_or_default())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(object: Value) -> Pod {
        kubus_client::stored::from_value(&object).expect("a pod")
    }

    #[test]
    fn claims_are_grouped_through_shared_pods_of_their_namespace() {
        let volumes = [("shop", "a"), ("shop", "b"), ("shop", "c"), ("shop", "d"), ("other", "a")];
        let volumes = volumes.map(|(namespace, name)| {
            let object = json!({"spec": {"claimRef": {"namespace": namespace, "name": name}}});
            LocalVolume::example(object, "n", &format!("/v/{namespace}_{name}"))
        });
        let pods = [["a", "b"], ["b", "d"]].map(|claims| {
            let sources = claims.map(|claim| json!({"persistentVolumeClaim": {"claimName": claim}}));
            pod(json!({"metadata": {"namespace": "shop"}, "spec": {"volumes": sources}}))
        });
        let claims =
            |first| Vec::from_iter(group_of(first, &volumes.each_ref(), &pods).into_iter().map(LocalVolume::claim));
        assert_eq!(claims(&volumes[3]), ["shop/a", "shop/b", "shop/d"]);
        assert_eq!(claims(&volumes[2]), ["shop/c"]);
    }

    #[test]
    fn databases_are_known_by_their_images() {
        let runs = |image| runs_database(&pod(json!({"spec": {"containers": [{"image": image}]}})));
        assert!(runs("postgres") && runs("registry:5000/library/mysql:8@sha256:0"));
        assert!(!runs("postgres/pgadmin") && !runs("mongo-express:1"));
    }
}
