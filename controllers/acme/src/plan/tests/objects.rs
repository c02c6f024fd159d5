//! The AutoCertificates.

use super::*;
use kubus_api::acme::{AutoCertificateStatus, Saved};

/// Applies the changes, and returns the reasons in those that it wrote.
fn publish(statuses: &Statuses, objects: &mut BTreeMap<Key, AutoCertificateStatus>) -> Vec<String> {
    let mut reasons = Vec::new();
    let existing = objects.iter().map(|(key, status)| (key.clone(), status)).collect();
    for key in statuses.outdated(&existing) {
        let before = objects.remove(&key);
        if let Some(crate::plan::Change::Write(status)) = statuses.change(&key, before.as_ref()) {
            reasons.extend(status.conditions.iter().map(|condition| condition.reason.clone()));
            objects.insert(key, status);
        }
    }
    reasons
}

#[test]
fn auto_certificate_follows_the_state_and_is_not_rewritten_while_idle() {
    let mut world = World { failing_step: Some(Step::Check), ..World::default() };
    let mut objects = BTreeMap::from([(key("shop/unrequested"), AutoCertificateStatus::default())]);
    let later = |world: &mut World| {
        world.run(MINUTE * 10);
        Statuses::new(&world.memory.state, &world.observed, world.now)
    };
    world.ask("shop/a", "a.test");
    assert_eq!(publish(&later(&mut world), &mut objects), ["NotIssued", "OrderFailed"]);
    assert_eq!(Vec::from_iter(objects.keys()), [&key("shop/a")]);
    world.failing_step = None;
    assert_eq!(publish(&later(&mut world), &mut objects), ["CertificateIssued"; 2]);
    assert!(publish(&later(&mut world), &mut objects).is_empty());
    assert_eq!(publish(&Statuses::UnknownSince(world.now), &mut objects), ["StateUnknown"; 2]);
    assert_eq!(publish(&later(&mut world), &mut objects), ["CertificateIssued"; 2]);
}

#[test]
fn reloaded_state_orders_nothing_again_and_keeps_its_backoff() {
    let mut world = World::default();
    world.ask("shop/issued", "a.test");
    assert_eq!(world.run(MINUTE), 1);
    world.failing_step = Some(Step::Order);
    world.ask("shop/failing", "b.test");
    world.run(MINUTE * 30);

    let ledger = json!({"metadata": {"name": "shop"}, "status": world.memory.state["shop"]});
    let state = Saved::new(&[ledger]).state;
    assert_eq!(state, world.memory.state);
    world.memory = Memory::new(state);
    assert_eq!(world.run(MINUTE * 10), 0);
}
