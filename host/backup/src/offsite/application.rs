//! Which claims a backup captures together, and what to do about one that changes meanwhile. Pure.

use super::survey::LocalVolume;
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::sized_volumes::{FORMAT, Format};

pub const NOT_ONE_TIME: &str = "BackupNotPointInTime";

/// Why a volume's backup may have a state that it never had, and the remedy.
pub fn changed_while_read(volume: &LocalVolume) -> String {
    let (namespace, claim) = volume.claim_key();
    let remedy = match volume.annotation(FORMAT).and_then(Format::from_name) {
        None if volume.hand_made.is_some() => "copy it into a claim of the default class".to_owned(),
        None => format!("run `kubus volume convert {claim} -n {namespace}`"),
        Some(Format::Block) => "move it to a node that keeps its local volumes on XFS or Btrfs".to_owned(),
        Some(_) => "clone it into a class with Btrfs, such as the default one".to_owned(),
    };
    format!("it changed while it was read; {remedy}, or dump its data with kubus.io/backup-before")
}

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
}
