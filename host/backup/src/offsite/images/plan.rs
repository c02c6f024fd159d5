//! Names the archives of images, and decides which to upload, from where, and which to delete. Pure.

use crate::offsite::catalog::Backup;
use crate::offsite::manifest::{StoredImage, fingerprint};
use kubus_api::image::{ClusterImageSpec, ImageNode, Platform};
use std::collections::BTreeSet;

/// Nodes that are asked for one image.
const SOURCES_LIMIT: usize = 4;

/// Depends only on the content, so a further tag costs nothing, and the manifest of a backup shows no name.
pub fn id(platform: &Platform) -> String {
    fingerprint(platform.manifest.concat())
}

/// It is no backup's directory, so release 0.5.0 ignores it.
pub fn directory(cluster: &str) -> String {
    format!("images/{cluster}/")
}

/// Each upload has a name of its own, since encrypting again gives other bytes than earlier backups have signed.
pub fn object(first_backup: &Backup, id: &str) -> String {
    format!("{}{id}-{}.tar.zst.age", directory(&first_backup.cluster), first_backup.time.as_second())
}

/// Whether a new backup for the recovery key with the fingerprint `recipient` can name an earlier one's archive.
pub fn is_reusable(stored: &StoredImage, recipient: &str, listed: &BTreeSet<String>) -> bool {
    stored.recipient == recipient && listed.contains(&stored.object)
}

/// The nodes to read an image from, in order. There are none if no node could run it, and then no backup needs it.
pub fn sources<'a>(nodes: &'a [ImageNode], image: &ClusterImageSpec, architecture: &str) -> Vec<&'a str> {
    if nodes.iter().all(|node| node.architecture != architecture) {
        return Vec::new();
    }
    // The node that received the upload has all of its platforms.
    let mut sources =
        Vec::from_iter(nodes.iter().filter(|node| node.architecture == architecture || node.name == image.node));
    sources.sort_by_key(|node| (!node.is_ready, node.name != image.node));
    sources.into_iter().take(SOURCES_LIMIT).map(|node| node.name.as_str()).collect()
}

/// The archives that a cluster may delete unless a backup names them. A later epoch has replaced the cluster, and may
/// be uploading one.
pub fn deletable(objects: &[(String, u64)], backups: &[&Backup], cluster: &str, epoch: u64) -> BTreeSet<String> {
    if backups.iter().any(|backup| backup.cluster == cluster && backup.epoch > Some(epoch)) {
        return BTreeSet::new();
    }
    let directory = directory(cluster);
    objects.iter().map(|(name, _)| name).filter(|name| name.starts_with(&directory)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offsite::catalog;
    use jiff::Timestamp;

    fn backup(cluster: &str, epoch: u64) -> Backup {
        Backup { epoch: Some(epoch), ..Backup::new(Timestamp::UNIX_EPOCH, cluster) }
    }

    #[test]
    fn only_the_current_cluster_deletes_its_own_images() {
        let own = backup("own", 2);
        let other = backup("owner", 9);
        let objects = [(object(&own, "a"), 1), (object(&other, "a"), 1), (own.cluster_object(), 1)];
        assert_eq!(deletable(&objects, &[&own, &other], "own", 2), BTreeSet::from([object(&own, "a")]));
        assert!(deletable(&objects, &[&own, &other], "own", 1).is_empty());
        assert!(catalog::backups(&objects[..2]).is_empty());
    }

    #[test]
    fn image_is_uploaded_again_if_it_is_gone_or_for_another_key() {
        let stored = StoredImage { object: "a".to_owned(), sha256: String::new(), recipient: "key".to_owned() };
        let listed = BTreeSet::from(["a".to_owned()]);
        assert!(is_reusable(&stored, "key", &listed));
        assert!(!is_reusable(&stored, "new key", &listed));
        assert!(!is_reusable(&stored, "key", &BTreeSet::new()));
    }

    #[test]
    fn image_is_read_from_ready_nodes_that_should_have_it() {
        let rows =
            [("down", "amd64", false), ("peer", "amd64", true), ("other", "arm64", true), ("origin", "arm64", true)];
        let nodes = rows.map(|(name, architecture, is_ready)| {
            let mut node = ImageNode::default();
            name.clone_into(&mut node.name);
            architecture.clone_into(&mut node.architecture);
            node.is_ready = is_ready;
            node
        });
        let image = ClusterImageSpec { node: "origin".to_owned(), ..ClusterImageSpec::default() };
        assert_eq!(sources(&nodes, &image, "amd64"), ["origin", "peer", "down"]);
        assert!(sources(&nodes, &image, "riscv64").is_empty());
    }
}
