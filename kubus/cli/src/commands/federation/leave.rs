//! `kubus federation drain` and `leave`.

use super::{all, member, retry, shares};
use anyhow::{Context, bail, ensure};
use kubus_client::{Patch, Unless};
use kubus_federation::account;
use kubus_federation::api::{HASH, HUB_LABEL, IMPORT_LABEL, Member, POLICY, SOURCE};
use kubus_federation::client::{Client, Propagation};
use kubus_federation::credentials::{self, Access};
use kubus_federation::deletes_claims;
use kubus_federation::kinds::Kind;
use kubus_federation::objects::Object;
use kubus_proto::Reason;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// The time within which the controller's last writes to a member that left have ended.
const LEAVE_DELAY: Duration = Duration::from_secs(2);

pub async fn drain(hub: &Client, name: &str, is_drained: bool, timeout: Duration) -> anyhow::Result<()> {
    let key = member(hub, name).await?.key();
    hub.api(key.kind, "").patch(name, Patch::Merge(&json!({"spec": {"drained": is_drained}}))).await?;
    let is_done = async || match hub.read(&key).await?.view::<Member>().status.remaining_workloads {
        Some(0) if is_drained => Ok(()),
        None if !is_drained => Ok(()),
        Some(count) => bail!("{name} still has {count} workload(s); for the cause, see: kubus federation status"),
        None => bail!("the hub cannot see {name}; for the cause, see: kubus federation status"),
    };
    retry(timeout, is_done).await
}

pub async fn leave(hub: &Client, name: &str, removes_workloads: bool, is_forced: bool) -> anyhow::Result<()> {
    let object = member(hub, name).await?;
    let Member { spec, status } = object.view();
    let secret = credentials::secret_key(name);
    let hub_id = hub.cluster_id().await?;
    let access = Access::new(spec, hub.read(&secret).await.ok().as_ref());
    let reach = async {
        let member = access.connect()?;
        anyhow::Ok(member.cluster_id().await.map(|_| member)?)
    };
    let member =
        if is_forced { None } else { Some(reach.await.context("cannot reach it; --force forgets it anyway")?) };
    if let Some(member) = member.as_ref().filter(|_| removes_workloads) {
        refuse_data_loss(member, &hub_id).await?;
    }
    hub.delete(&object.key(), &object.meta.uid, Propagation::Background).await?;
    if let Some(member) = member {
        tokio::time::sleep(LEAVE_DELAY).await;
        let mut kinds = BTreeSet::new();
        kinds.extend(Kind::BASIC.into_iter().chain([Kind::ServiceImport, Kind::EndpointSlice]));
        kinds.extend(status.kinds.iter().filter_map(Kind::from_resource).filter(|kind| !kind.holds_data()));
        let shared = account::shared(&all(&member, Kind::Namespace).await?, &hub_id);
        for kind in kinds.into_iter().rev() {
            let copies = list_copies(&member, kind, &hub_id, &shared).await?;
            remove_copies(&member, copies, removes_workloads).await?;
        }
        for namespace in shares::list(&member, &hub_id).await? {
            // The account of an early release lacks the right. The next `join` then ends the share.
            shares::end(&member, &hub_id, &namespace).await.unless(Reason::Forbidden)?;
        }
        member.delete_named(&account::namespace_key(&hub_id)).await?;
    }
    hub.delete_named(&secret).await.unless(Reason::NotFound)?;
    Ok(())
}

/// Deletes the imported Services of a namespace in which the hub has lost the right to do so.
pub async fn remove_imports(member: &Client, hub_id: &str, namespace: &str) -> anyhow::Result<()> {
    let namespaces = BTreeSet::from([namespace.to_owned()]);
    for kind in [Kind::EndpointSlice, Kind::Service, Kind::ServiceImport] {
        remove_copies(member, list_copies(member, kind, hub_id, &namespaces).await?, false).await?;
    }
    Ok(())
}

async fn refuse_data_loss(member: &Client, hub_id: &str) -> anyhow::Result<()> {
    let mut names = Vec::new();
    let add = |json: Value| {
        let copy = Object::new(Kind::StatefulSet, json);
        names.extend(deletes_claims(&copy).then(|| format!("{} in {}", copy.key(), copy.meta.namespace)));
    };
    member.api(Kind::StatefulSet, "").labels(&selector(hub_id)).for_each(add).await?;
    ensure!(
        names.is_empty(),
        "nothing was changed, because claims would be deleted with {}; set whenDeleted to Retain, or leave without \
        --remove-workloads and delete the workloads there",
        names.join(", ")
    );
    Ok(())
}

fn selector(hub_id: &str) -> String {
    format!("{HUB_LABEL}={hub_id}")
}

/// The objects with the hub's label, apart from those in namespaces that are not `shared`.
async fn list_copies(
    member: &Client,
    kind: Kind,
    hub_id: &str,
    shared: &BTreeSet<String>,
) -> anyhow::Result<Vec<Object>> {
    let namespaces = if kind.is_private() { shared.iter().map(String::as_str).collect() } else { vec![""] };
    // The member may have withdrawn its grant for the kind, or the hub's binding in a namespace.
    let may_be_refused = kind.is_private() || !Kind::BASIC.contains(&kind);
    let mut copies = Vec::new();
    for namespace in namespaces {
        let labelled = member.api(kind, namespace).labels(&selector(hub_id));
        match labelled.for_each(|json| copies.push(Object::new(kind, json))).await {
            Err(error) if error.reason() == Some(Reason::Forbidden) && may_be_refused => {}
            result => _ = result.unless(Reason::NotFound)?,
        }
    }
    copies.retain(|copy| !kind.is_namespaced() || shared.contains(&copy.meta.namespace));
    Ok(copies)
}

async fn remove_copies(member: &Client, copies: Vec<Object>, removes_workloads: bool) -> anyhow::Result<()> {
    for copy in copies {
        // Imports always go, because nothing would update their endpoints. A member's controllers copy the hub's label
        // to what they create, which goes with its owner.
        let is_placed = copy.annotation(POLICY).is_some() || copy.owner().is_none();
        // An adoption that failed leaves the label, but neither of these.
        let was_written = copy.annotation(HASH).or(copy.annotation(SOURCE)).is_some();
        if copy.label(IMPORT_LABEL).is_some() || (removes_workloads && is_placed && was_written) {
            member.delete(&copy.key(), &copy.meta.uid, Propagation::Background).await.unless(Reason::NotFound)?;
        }
    }
    Ok(())
}
