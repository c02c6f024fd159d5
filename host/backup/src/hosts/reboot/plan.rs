//! Decides whether a host may be rebooted now, what its reboot takes down, and whether it has recovered. Pure.

use super::super::is_node_bound;
use crate::evacuation::{Group, Objects, Placement, Route};
use crate::offsite::local_volume::node_of;
use crate::offsite::survey::NodeFacts;
use crate::volume_move::is_managed;
use k8s_openapi::api::core::v1::Pod;
use kubus_api::host_operation::HostReboot;
use kubus_api::standby::Protection;
use kubus_client::HasMetadata;
use kubus_proto::pod::{is_finished, is_ready};
use kubus_proto::server_status::{Health, Member};

/// With fewer, the API cannot do without any of them.
const REDUNDANT_CONTROL_PLANES: usize = 3;

/// What a drain does with the work of a host.
#[derive(Default)]
pub struct Work<'a> {
    /// Those that can leave.
    pub groups: Vec<Group>,
    /// The pods without local claims that can.
    pub evicted: Vec<&'a Pod>,
    /// The pods that are down until the host is back, each with the reason.
    pub staying: Vec<(&'a Pod, String)>,
    /// Whether any other node takes pods.
    pub has_refuge: bool,
}

pub fn full_name(pod: &Pod) -> String {
    format!("{}/{}", pod.namespace(), pod.name())
}

pub fn work<'a>(objects: &'a Objects, nodes: &'a [String]) -> Work<'a> {
    let mut placement = Placement::new(objects, nodes);
    let is_movable = |pod: &Pod| !is_finished(pod) && !is_node_bound(pod);
    let is_here = |pod: &Pod| node_of(pod).is_some_and(|node| nodes.iter().any(|name| name == node));
    let mut work = Work { has_refuge: placement.open_nodes().next().is_some(), ..Work::default() };
    work.groups = objects.plan_with(&mut placement, |pod| is_movable(pod) && is_managed(pod), None);
    // A move would delete a pod that nothing creates again.
    let is_pinned =
        |group: &Group| group.pods.iter().any(|pod| !is_finished(pod) && (!is_managed(pod) || is_node_bound(pod)));
    for pod in objects.pods.iter().filter(|pod| is_here(pod) && is_movable(pod)) {
        let group = work.groups.iter().find(|group| group.has_pod(pod.uid()));
        let reason = match group {
            _ if !work.has_refuge => "no other node takes pods".to_owned(),
            _ if !is_managed(pod) => "no controller creates it again".to_owned(),
            Some(group @ Group { route: Route::Stay(hindrance), .. }) => {
                format!("{} cannot move: {hindrance}", group.title())
            }
            Some(group) if is_pinned(group) => format!("it shares {} with a pod that cannot move", group.title()),
            Some(_) => continue,
            None if placement.place(pod) => {
                work.evicted.push(pod);
                continue;
            }
            None => "no other node suits it".to_owned(),
        };
        work.staying.push((pod, reason));
    }
    work.groups.retain(|group| group.route.target().is_some() && !is_pinned(group));
    work
}

/// What is unavailable during the reboot, whatever the state of the other hosts. `control_planes` counts hosts.
pub fn downtime(host: &HostReboot, control_planes: usize, work: &Work<'_>) -> Vec<String> {
    let mut down = Vec::new();
    if host.member.is_some() && control_planes < REDUNDANT_CONTROL_PLANES {
        down.push("the API, because the cluster has fewer than three control planes".to_owned());
    }
    down.extend(work.staying.iter().map(|(pod, reason)| format!("the pod {}, because {reason}", full_name(pod))));
    down
}

/// What does not come back. The shutdown also ends the pods that stay.
pub fn losses(work: &Work<'_>) -> Vec<String> {
    let moving = work.groups.iter().flat_map(|group| &group.pods);
    let staying = work.staying.iter().map(|(pod, _)| *pod);
    let mut lost = Vec::new();
    for pod in moving.chain(work.evicted.iter().copied()).chain(staying) {
        if is_finished(pod) || pod.metadata.deletion_timestamp.is_some() {
            continue;
        }
        if !is_managed(pod) {
            lost.push(format!("the pod {}, which has no controller", full_name(pod)));
        }
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        for volume in volumes.filter(|volume| volume.empty_dir.is_some()) {
            lost.push(format!("the emptyDir volume {} of {}", volume.name, full_name(pod)));
        }
    }
    lost
}

/// Why the cluster cannot do without the host now, although it could once the others are well.
pub fn risk(host: &HostReboot, members: &[Member], objects: &Objects) -> Option<String> {
    let voters = members.iter().filter(|member| member.is_voter).count();
    let others = || members.iter().filter(|member| member.is_voter && Some(member.id) != host.member);
    let healthy = others().filter(|member| member.health == Health::Healthy).count();
    if let Some(failed) = others().find(|member| member.health != Health::Healthy)
        && host.member.is_some()
        && healthy * 2 <= voters
    {
        return Some(format!("member {} is {:?}, so the reboot would cost the quorum", failed.id, failed.health));
    }
    standby_gap(host, objects)
}

/// A claim that has one of its copies on the host, and whose two copies are not both current.
fn standby_gap(host: &HostReboot, objects: &Objects) -> Option<String> {
    objects.standbys.iter().find_map(|standby| {
        let spec = &standby.spec;
        let pair = [&spec.primary, &spec.standby];
        if spec.standby.is_empty() || !pair.iter().any(|node| host.nodes.contains(node)) {
            return None;
        }
        let claim = &spec.claim;
        match pair.into_iter().find(|node| !is_node_ready(objects, node)) {
            Some(node) => Some(format!("{claim} has only one usable copy, because {node} is not ready")),
            None if spec.takeover.is_some() => Some(format!("the standby of {claim} is taking over")),
            None if standby.protection() == Protection::Current => None,
            None => Some(format!("the standby of {claim} on {} is not current yet", spec.standby)),
        }
    })
}

pub fn is_node_ready(objects: &Objects, name: &str) -> bool {
    objects.node(name).is_some_and(|node| NodeFacts::from_node(node).is_ready)
}

/// What the rebooted host lacks before it can take pods again.
pub fn absence(host: &HostReboot, members: &[Member], objects: &Objects) -> Option<String> {
    if let Some(node) = host.nodes.iter().find(|node| objects.node(node).is_some() && !is_node_ready(objects, node)) {
        return Some(format!("the node {node} is not ready"));
    }
    let member = members.iter().find(|member| Some(member.id) == host.member)?;
    (member.health != Health::Healthy).then(|| format!("the API server of {} is {:?}", host.host, member.health))
}

/// The pod's controller, as in `HostReboot::controllers`.
pub fn controller_key(pod: &Pod) -> Option<String> {
    let owner = pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))?;
    Some(format!("{}/{}", pod.namespace(), owner.uid))
}

/// What must still recover before the next host may go. `objects` has the pods of the host's controllers.
pub fn aftermath(host: &HostReboot, objects: &Objects) -> Option<String> {
    // A replica that was already broken elsewhere is not this reboot's doing.
    let is_affected = |pod: &&Pod| {
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
        let is_new = created >= host.start_time.map(|time| time.as_second());
        let is_here = node_of(pod).is_some_and(|node| host.nodes.iter().any(|name| name == node));
        (is_new || is_here) && controller_key(pod).is_some_and(|key| host.controllers.contains(&key))
    };
    let is_starting = |pod: &&Pod| !is_finished(pod) && !is_ready(pod) && pod.metadata.deletion_timestamp.is_none();
    let pod = objects.pods.iter().filter(is_affected).find(is_starting);
    pod.map(|pod| format!("the pod {} is not ready", full_name(pod))).or_else(|| standby_gap(host, objects))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evacuation::fixture::objects;

    /// The host `a` is member 1. `health` has a `+` or a `-` for each member.
    fn cluster(health: &str) -> (HostReboot, Vec<Member>) {
        let member = |(sign, id)| {
            let health = if sign == '+' { Health::Healthy } else { Health::Unreachable };
            Member { id, is_voter: true, is_leader: false, health, lag: None }
        };
        let host = HostReboot { member: Some(1), nodes: vec!["a".to_owned()], ..HostReboot::default() };
        (host, health.chars().zip(1..).map(member).collect())
    }

    #[test]
    fn reboot_waits_for_the_quorum_and_for_second_copies() {
        for (health, words, expected) in [
            ("+", "", ""),
            ("+++", "standby:x:a:b standby:y:b:a standby:z:b:c:copying", ""),
            ("-++", "", ""),
            ("++-", "", "cost the quorum"),
            ("++++-", "", ""),
            ("+++--", "", "cost the quorum"),
            ("+++", "standby:x:a:b:copying", "not current"),
            ("+++", "standby:x:b:a:behind", "not current"),
            ("+++", "standby:x:d:a", "only one usable copy"),
        ] {
            let (host, members) = cluster(health);
            let found = risk(&host, &members, &objects(&format!("node:a node:b node:c node:d:down {words}")));
            assert_eq!(found.is_some(), !expected.is_empty(), "{health} {words}: {found:?}");
            assert!(found.unwrap_or_default().contains(expected), "{health} {words}");
        }
    }

    #[test]
    fn downtime_names_everything_that_cannot_move() {
        for (health, words, expected) in [
            ("+++", "node:b pod:web:a: pod:agent:a::daemon claim:x:a pod:db:a:x", &[][..]),
            ("++", "node:b", &["the API"]),
            ("+", "pod:web:a:", &["the API", "shop/web, because no other node takes"]),
            ("+++", "node:b pod:tool:a::bare", &["shop/tool, because no controller"]),
            ("+++", "node:b pod:one:a::apart pod:two:b::apart", &["shop/one, because no other node suits"]),
            ("+++", "node:b claim:x:a pod:web:a::large pod:db:a:x:large", &["shop/web, because no other node suits"]),
            ("+++", "node:b claim:x:a:foreign pod:db:a:x", &["shop/db, because shop/x cannot move"]),
            ("+++", "node:b claim:x:a pod:db:a:x pod:tool:a:x:bare", &["shop/db, because it shares", "shop/tool"]),
        ] {
            let (host, members) = cluster(health);
            let objects = objects(&format!("node:a {words}"));
            let down = downtime(&host, members.len(), &work(&objects, &host.nodes));
            let matches =
                down.len() == expected.len() && down.iter().zip(expected).all(|(line, part)| line.contains(part));
            assert!(matches, "{words}: {down:?}");
        }
    }

    #[test]
    fn losses_name_the_empty_dirs_and_bare_pods_of_the_host() {
        let spool = |pod: &str| format!("the emptyDir volume spool of shop/{pod}");
        let bare = "the pod shop/tool, which has no controller".to_owned();
        for (words, expected) in [
            ("node:b pod:agent:a::daemon pod:web:b:", vec![]),
            ("node:b claim:x:a pod:db:a:x pod:web:a:", vec![spool("db"), spool("web")]),
            ("pod:web:a:", vec![spool("web")]),
            ("node:b pod:tool:a::bare", vec![bare, spool("tool")]),
        ] {
            let (host, _) = cluster("+++");
            let mut objects = objects(&format!("node:a {words}"));
            assert!(losses(&work(&objects, &host.nodes)).iter().all(|line| !line.contains("emptyDir")), "{words}");
            for spec in objects.pods.iter_mut().filter_map(|pod| pod.spec.as_mut()) {
                let volume = serde_json::from_value(serde_json::json!({"name": "spool", "emptyDir": {}}));
                spec.volumes.get_or_insert_default().push(volume.expect("a volume"));
            }
            assert_eq!(losses(&work(&objects, &host.nodes)), expected, "{words}");
        }
    }

    #[test]
    fn next_host_waits_only_for_the_pods_that_this_one_had() {
        let (mut host, _) = cluster("+");
        let objects = objects("node:a node:b pod:web:b: pod:broken:b:");
        assert_eq!(aftermath(&host, &objects), None);
        host.controllers.push("shop/web".to_owned());
        assert_eq!(aftermath(&host, &objects).as_deref(), Some("the pod shop/web is not ready"));
    }
}
