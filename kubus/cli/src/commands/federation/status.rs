//! `kubus federation status`.

use super::{all, differences};
use anyhow::ensure;
use kubus_federation::api::{CopyReason, Member, PolicySpec, PolicyStatus};
use kubus_federation::client::Client;
use kubus_federation::health::State;
use kubus_federation::kinds::Kind;
use kubus_federation::objects::decode;

pub async fn status(hub: &Client, print: impl Fn(&str)) -> anyhow::Result<()> {
    let members = all(hub, Kind::MemberCluster).await?;
    ensure!(!members.is_empty(), "this cluster has no members; add one with: kubus federation join NAME");
    let mut problems = Vec::new();
    let mut notes = Vec::new();
    let mut held = Vec::new();
    let epoch = hub.epoch().await?;
    print(&format!("{:<20} {:<12} SERVER", "MEMBER", "STATE"));
    for member in members {
        let name = &member.meta.name;
        let Member { spec, status } = member.view();
        let state = format!("{:?}", status.state);
        print(&format!("{name:<20} {state:<12} {}", spec.server));
        problems.extend((status.state != State::Ready).then(|| format!("{name} is {state}: {}", status.message)));
        problems.extend(status.problems.iter().map(|problem| format!("{name}: {problem}")));
        if status.epoch < epoch {
            problems.push(format!("{name}: the hub was restored, and has not compared this member yet"));
        } else {
            held.extend(status.differences.iter().map(|difference| differences::describe(name, difference)));
        }
        notes.extend(status.released.iter().map(|copy| format!("{name}: {copy}")));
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
        // Held objects have a section of their own.
        let held_copies = status.copy_problems.iter().filter(|problem| problem.reason == CopyReason::Held);
        let listed: Vec<String> = held_copies.map(ToString::to_string).collect();
        let unlisted = status.problems.iter().filter(|problem| held.is_empty() || !listed.contains(problem));
        problems.extend(unlisted.map(|problem| format!("{name}: {problem}")));
        notes.extend(status.notes.iter().map(|note| format!("{name}: {note}")));
    }
    if !held.is_empty() {
        print(&format!("\nHeld since the hub was restored:\n  {}", held.join("\n  ")));
    }
    if !notes.is_empty() {
        print(&format!("\nNotes:\n  {}", notes.join("\n  ")));
    }
    ensure!(problems.is_empty(), "the federation is not healthy:\n  {}", problems.join("\n  "));
    Ok(())
}
