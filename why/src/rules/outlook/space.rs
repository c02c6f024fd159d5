//! Judges the space and inodes of claims and of nodes' disks, and the limits of nodes' kernels.

use crate::finding::Finding;
use crate::health::{Shortage, share_left, shortage};
use crate::object::Object;
use crate::phrase::{Name, Phrase, phrase};
use crate::report::ObjectRef;
use crate::rules::{pod, storage};
use crate::text::enumerate;
use crate::typed::{Claim, OrEmpty, Pod};
use crate::view::{NODE, View};
use kubus_proto::duration::human;
use kubus_proto::quantity::Quantity;
use kubus_telemetry::{KernelState, Space};

/// The labels of a claim that is meant to be full. kube-prometheus' rules honour them too.
const EXCLUSIONS: [&str; 2] = ["excluded-from-alerts", "excluded_from_alerts"];
/// The share of a kernel table that must be free.
const KERNEL_RESERVE: f64 = 0.25;

fn size(bytes: u64) -> Name<String> {
    let unit = (bytes.max(1).ilog2() / 10).clamp(1, 4);
    Name(format!("{:.1}{}", bytes as f64 / (1_u64 << (10 * unit)) as f64, ["Ki", "Mi", "Gi", "Ti"][unit as usize - 1]))
}

fn bytes_left(space: &Space) -> Phrase {
    phrase!("{} of {} are free", size(space.bytes.left), size(space.bytes.total))
}

/// Whether the file system is full already, and what it lacks, in words that follow its name.
fn lack(space: &Space) -> Option<(bool, Phrase)> {
    let inodes_left = phrase!("{} of {} inodes are free", space.inodes.left, space.inodes.total);
    let supplies = [(space.bytes, bytes_left(space)), (space.inodes, inodes_left)];
    let shortages = supplies.into_iter().filter_map(|(supply, left)| Some((shortage(supply)?, left)));
    Some(match shortages.min_by_key(|(shortage, _)| *shortage)? {
        (Shortage::Full, left) => (true, phrase!("is full: {}", left)),
        (Shortage::FullInSeconds(seconds), left) => {
            (false, phrase!("will be full in about {} at its present growth: {}", Name(human(seconds)), left))
        }
    })
}

fn measured(line: Phrase) -> Finding {
    Finding::healthy("").evidence([line])
}

/// Whether a claim has much less room than its size. No file system takes a fifth for itself.
fn is_limited_by_disk(claim: &Claim, space: &Space) -> bool {
    let size = claim.status.capacity.as_ref().and_then(|capacity| Quantity::parse(&capacity.get("storage")?.0).ok());
    size.is_some_and(|size| space.bytes.total < size.value().unsigned_abs() / 5 * 4)
}

pub fn of_claim(view: &View, claim: Claim) -> Option<Finding> {
    if claim.status.phase.or_empty() != "Bound" {
        return None;
    }
    // The continuous checks look at one claim at a time, so they ask only a node that mounts it.
    let is_single = view.cache.is_routine && !view.cache.is_cluster_wide;
    let node = match is_single.then(|| storage::consumers(view, claim)).flatten() {
        Some(pods) => pods.into_iter().filter(|pod| !pod.is_finished()).max_by_key(|pod| pod.is_ready())?.node(),
        None if is_single && !view.needs.borrow().is_empty() => return None,
        None => "",
    };
    let space = view.claim_space(&claim, node)?;
    let is_excluded = EXCLUSIONS.iter().any(|label| claim.label(label) == "true")
        || claim.spec.access_modes.or_empty() == ["ReadOnlyMany"];
    let place = space.is_on_node_disk.then_some(" on its node's disk");
    let usage = phrase!("its files take {}, and {}{}", size(space.used_bytes), bytes_left(&space), place);
    let Some((is_full, predicate)) = lack(&space).filter(|_| !is_excluded) else { return Some(measured(usage)) };
    if space.is_on_node_disk {
        // All claims on that disk are one problem.
        let inner = disk_warning(&space)?.about(ObjectRef::new(NODE, "", &space.node));
        return Some(Finding::through(phrase!("is on a disk that {}", predicate), inner).evidence([usage]));
    }
    let finding = Finding::unhealthy(if is_full { "VolumeFull" } else { "VolumeFillingUp" }, predicate);
    if is_limited_by_disk(&claim, &space) {
        let cause =
            phrase!("it cannot grow to its size, since the disk of {} is short of space", Name(space.node.clone()));
        return Some(
            finding.evidence([cause]).next(
                "kubus volume list -A    # free space on that node, as with kubus volume purge, or move the claim",
            ),
        );
    }
    let patch = r#"-p '{"spec":{"resources":{"requests":{"storage":"SIZE"}}}}'    # or delete files"#;
    Some(finding.next(format!("{} {patch}", claim.reference().command("patch"))))
}

/// A full claim of these pods. Routine checks skip this, since they check every claim anyway.
pub fn full_claim(view: &View, pods: &[Pod]) -> Option<Finding> {
    let namespace = pods.first().filter(|_| !view.cache.is_routine)?.object.namespace();
    let names = pods.iter().flat_map(|pod| pod::claims(*pod));
    names.filter_map(|name| view.get_of(namespace, &name).found()).find_map(|claim: Claim| {
        let inner = of_claim(view, claim)?.about(claim.reference());
        let is_full = matches!(inner.cause.as_ref()?.reason.as_str(), "VolumeFull" | "DiskFull");
        is_full.then(|| Finding::through(phrase!("is ready, but {} is full", claim.reference()), inner))
    })
}

pub fn of_node(view: &View, node: &Object) -> Option<Finding> {
    let space = view.node_space(node.name())?;
    let warnings = disk_warning(&space).into_iter().chain(space.kernel.iter().flat_map(kernel_warnings));
    Finding::worst(warnings.collect()).or_else(|| Some(measured(phrase!("{} on its disk", bytes_left(&space)))))
}

fn disk_warning(space: &Space) -> Option<Finding> {
    let (is_full, predicate) = lack(space)?;
    let reason = if is_full { "DiskFull" } else { "DiskFillingUp" };
    Some(Finding::unhealthy(reason, phrase!("has a disk that {}", predicate)).next("kubus volume list -A"))
}

fn kernel_warnings(kernel: &KernelState) -> Vec<Finding> {
    let mut warnings = Vec::new();
    for (supply, what, setting) in [
        (kernel.connections, "tracked connections", "net.netfilter.nf_conntrack_max"),
        (kernel.open_files, "open files", "fs.file-max"),
    ] {
        if share_left(supply) < KERNEL_RESERVE {
            let summary = phrase!("has {} of at most {} {}", supply.total - supply.left, supply.total, what);
            warnings.push(
                Finding::unhealthy("KernelLimitNear", summary)
                    .next(format!("sysctl -w {setting}=NUMBER    # on its host")),
            );
        }
    }
    if !kernel.degraded_arrays.is_empty() {
        let summary = phrase!("has a RAID array that lacks a disk: {}", Name(enumerate(&kernel.degraded_arrays)));
        warnings.push(Finding::unhealthy("RaidDegraded", summary).next("cat /proc/mdstat    # on its host"));
    }
    warnings
}
