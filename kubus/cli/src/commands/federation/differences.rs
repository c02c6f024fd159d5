//! `kubus federation adopt` and `overwrite`, which end the holds of a restored hub.

use super::{all, retry};
use anyhow::{Context, bail, ensure};
use kubus_client::{Patch, Unless};
use kubus_federation::api::{Change, Consent, Difference, Member};
use kubus_federation::client::Client;
use kubus_federation::credentials::{self, Access};
use kubus_federation::health::State;
use kubus_federation::kinds::Kind;
use kubus_federation::objects::{Key, Object};
use kubus_federation::{ADOPTER, adopted};
use kubus_proto::Reason;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a restored hub may take to elect its controller and read its members.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the controller may take to act on a decision.
const DECISION_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(clap::Args, Clone, Debug)]
pub struct Selection {
    /// Objects as `kubus federation status` lists them, such as shop/deployment/web
    #[arg(value_name = "OBJECT", required_unless_present = "all", conflicts_with = "all")]
    objects: Vec<String>,
    /// Select every held object
    #[arg(long)]
    all: bool,
    /// Select only this member's copies
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// By name, each with only its selected differences.
type Members = BTreeMap<String, Member>;

fn differences(members: &Members) -> impl Iterator<Item = (&String, &Difference)> {
    members.iter().flat_map(|(name, member)| member.status.differences.iter().map(move |difference| (name, difference)))
}

impl Selection {
    async fn read(&self, hub: &Client) -> anyhow::Result<Members> {
        let epoch = hub.epoch().await?;
        let mut members = Members::new();
        for object in all(hub, Kind::MemberCluster).await? {
            let mut member: Member = object.view();
            let name = object.meta.name;
            if self.member.as_ref().is_none_or(|wanted| *wanted == name) {
                let is_compared = member.status.epoch >= epoch || member.status.state == State::Failed;
                ensure!(is_compared, "the hub has not compared {name} yet; wait, or choose another with --member");
                member.status.differences.retain(|difference| self.all || self.objects.contains(&difference.object));
                members.insert(name, member);
            }
        }
        Ok(members)
    }

    async fn select(&self, hub: &Client, print: &impl Fn(&str)) -> anyhow::Result<Members> {
        if self.read(hub).await.is_err() {
            print("Waiting for the hub to compare its members");
        }
        let members = retry(COMPARISON_TIMEOUT, async || self.read(hub).await).await?;
        ensure!(!members.is_empty(), "there is no such member; see: kubus federation status");
        for object in &self.objects {
            let is_held = differences(&members).any(|(_, difference)| difference.object == *object);
            ensure!(is_held, "nothing was changed, because {object} is not held; see: kubus federation status");
        }
        if differences(&members).next().is_none() {
            print("Nothing is held in a Ready member");
        }
        Ok(members)
    }

    /// Fails with what is still held after `timeout`.
    async fn wait(&self, hub: &Client, timeout: Duration) -> anyhow::Result<()> {
        let is_done = async || {
            let members = self.read(hub).await?;
            let mut lines: Vec<_> =
                differences(&members).map(|(name, difference)| describe(name, difference)).collect();
            let unknown = members.iter().filter(|(_, member)| self.all && member.status.state != State::Ready);
            lines.extend(unknown.map(|(name, _)| format!("whatever differs in {name}, which is not Ready")));
            ensure!(lines.is_empty(), "these are still held:\n  {}", lines.join("\n  "));
            Ok(())
        };
        retry(timeout, is_done).await
    }
}

pub fn describe(member: &str, difference: &Difference) -> String {
    let Difference { object, detail, obstacle, .. } = difference;
    let next = if obstacle.is_empty() { String::new() } else { format!("; to keep the member's state, {obstacle}") };
    format!("{object} in {member}: {detail}{next}")
}

/// Writes only to the hub. The controller then finds the copies equal, and any that still differs stays held.
pub async fn adopt(hub: &Client, selection: &Selection, print: impl Fn(&str)) -> anyhow::Result<()> {
    let members = selection.select(hub, &print).await?;
    let mut clients = BTreeMap::new();
    let mut objects = BTreeMap::<Key, Vec<_>>::new();
    for (name, difference) in differences(&members) {
        let Some(key) = difference.key().filter(|_| difference.obstacle.is_empty()) else {
            if selection.dry_run {
                print(&format!("Would not adopt {}", describe(name, difference)));
            }
            continue;
        };
        if !clients.contains_key(name) {
            let secret = hub.read(&credentials::secret_key(name)).await?;
            clients.insert(name, Access::new(members[name].spec.clone(), Some(&secret)).connect()?);
        }
        objects.entry(key).or_default().push((name.as_str(), clients[name].clone(), difference.replicas));
    }
    let mut has_failed = false;
    // In the order of their kinds, so a workload comes after its configuration.
    for (key, copies) in &objects {
        let verb = if selection.dry_run { "Would adopt" } else { "Adopted" };
        match adopt_one(hub, key, copies, selection.dry_run).await {
            Ok(member) => print(&format!("{verb} {} from {member}", key.id())),
            Err(error) => {
                has_failed = true;
                print(&format!("Cannot adopt {}: {error:#}", key.id()));
            }
        }
    }
    ensure!(!has_failed, "some objects cannot be adopted, and stay held");
    match selection.dry_run {
        true => Ok(()),
        false => selection.wait(hub, if objects.is_empty() { Duration::ZERO } else { DECISION_TIMEOUT }).await,
    }
}

/// `copies` has each member's name and client, and the replicas of its copy's source. Returns the member that was used.
async fn adopt_one<'a>(
    hub: &Client,
    key: &Key,
    copies: &[(&'a str, Client, Option<i64>)],
    is_dry_run: bool,
) -> anyhow::Result<&'a str> {
    let mut versions = BTreeMap::new();
    for (member, client, replicas) in copies {
        let copy = client.api(key.kind, &key.namespace).get(&key.name).await;
        let copy = copy.with_context(|| format!("cannot read it in {member}"))?;
        let version = (Object::new(key.kind, copy.clone()).stamp.digest, *replicas);
        versions.entry(version).or_insert((*member, copy));
    }
    let Some(((_, replicas), (member, copy))) = versions.pop_first().filter(|_| versions.is_empty()) else {
        bail!("the members have different versions; choose one with --member");
    };
    let source = hub.read(key).await.unless(Reason::NotFound)?;
    let object = adopted(key, copy, source.as_ref(), replicas);
    let mut api = hub.api(key.kind, &key.namespace).parameter("fieldManager", ADOPTER);
    if is_dry_run {
        api = api.parameter("dryRun", "All");
    }
    if source.is_some() {
        api.replace(&key.name, &object).await?;
    } else {
        api.create(&object).await?;
    }
    Ok(member)
}

pub async fn overwrite(
    hub: &Client,
    selection: &Selection,
    may_delete_data: bool,
    print: impl Fn(&str),
) -> anyhow::Result<()> {
    let members = selection.select(hub, &print).await?;
    let is_refused = !may_delete_data && differences(&members).any(|(_, difference)| difference.deletes_data);
    for (name, Difference { object, change, detail, deletes_data, .. }) in differences(&members) {
        let verb = match change {
            Change::Create => "create",
            Change::Revert => "revert",
            Change::Delete => "delete",
            Change::Withdraw => "withdraw",
            Change::Release => "release",
        };
        let mood = if selection.dry_run || is_refused { "Would" } else { "Will" };
        print(&format!(
            "{mood} {verb} {object} in {name} ({detail}){}",
            if *deletes_data { ", which deletes data" } else { "" }
        ));
    }
    if selection.dry_run {
        return Ok(());
    }
    ensure!(
        !is_refused,
        "nothing was changed, because data would be deleted; adopt those objects, or add --delete-data"
    );
    for (name, Member { spec, status }) in
        members.into_iter().filter(|(_, member)| !member.status.differences.is_empty())
    {
        let earlier = spec.overwrite.filter(|consent| consent.epoch == status.epoch);
        let mut objects: BTreeSet<String> = earlier.unwrap_or_default().objects;
        objects.extend(status.differences.into_iter().map(|difference| difference.object));
        let patch = json!({"spec": {"overwrite": Consent { epoch: status.epoch, objects }}});
        hub.api(Kind::MemberCluster, "").patch(&name, Patch::Merge(&patch)).await?;
    }
    selection.wait(hub, DECISION_TIMEOUT).await
}
