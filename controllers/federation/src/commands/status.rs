//! `kubus federation status`.

use super::all;
use crate::api::{Member, PolicySpec, PolicyStatus};
use crate::client::Client;
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::decode;
use anyhow::ensure;

pub async fn status(hub: &Client, print: impl Fn(&str)) -> anyhow::Result<()> {
    let members = all(hub, Kind::MemberCluster).await?;
    ensure!(!members.is_empty(), "this cluster has no members; add one with: kubus federation join NAME");
    let mut problems = Vec::new();
    let mut notes = Vec::new();
    print(&format!("{:<20} {:<12} SERVER", "MEMBER", "STATE"));
    for member in members {
        let name = &member.meta.name;
        let Member { spec, status } = member.view();
        let state = format!("{:?}", status.state);
        print(&format!("{name:<20} {state:<12} {}", spec.server));
        problems.extend((status.state != State::Ready).then(|| format!("{name} is {state}: {}", status.message)));
        problems.extend(status.problems.iter().map(|problem| format!("{name}: {problem}")));
        notes.extend(
            spec.drained.then(|| format!("{name} is drained; to end that: kubus federation drain {name} --undo")),
        );
    }
    for (index, policy) in all(hub, Kind::PlacementPolicy).await?.iter().enumerate() {
        if index == 0 {
            print(&format!("\n{:<33} {:<12} OBJECTS", "POLICY", "REPLICAS"));
        }
        let name = format!("{}/{}", policy.meta.namespace, policy.meta.name);
        let replicas = format!("{:?}", decode::<PolicySpec>(&policy.json["spec"]).replicas);
        let status: PolicyStatus = decode(&policy.json["status"]);
        print(&format!("{name:<33} {replicas:<12} {}", status.objects));
        if status.observed_generation != policy.meta.generation {
            notes.push(format!("{name}: the hub has not acted on its last change yet"));
        }
        problems.extend(status.problems.iter().map(|problem| format!("{name}: {problem}")));
        notes.extend(status.notes.iter().map(|note| format!("{name}: {note}")));
    }
    if !notes.is_empty() {
        print(&format!("\nNotes:\n  {}", notes.join("\n  ")));
    }
    ensure!(problems.is_empty(), "the federation is not healthy:\n  {}", problems.join("\n  "));
    Ok(())
}
