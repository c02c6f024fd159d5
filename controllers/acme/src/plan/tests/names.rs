//! Certificates with several names, of which some fail.

use super::*;
use kubus_api::acme::Saved;

impl World {
    fn issued(hosts: &str) -> Self {
        let mut world = Self::default();
        world.settings.dns_zones = vec!["own.test".into()];
        world.settings.domain_owners = vec!["own.test=shop".into(), "reserved.test=other".into()];
        world.ask("shop/web", hosts);
        assert_eq!(world.run(MINUTE), 1);
        world
    }

    fn valid_names(&self) -> String {
        let certificate = &self.observed.certificates[&key("shop/web")];
        assert!(certificate.validity.not_after > self.now, "it has expired");
        Vec::from_iter(certificate.names.iter().cloned()).join(" ")
    }

    fn renewals(&self) -> usize {
        self.orders.iter().filter(|(_, task)| task.is_renewal).count()
    }
}

#[test]
fn first_certificate_leaves_out_a_bad_name_and_gains_it_later() {
    for step in [Step::Check, Step::Order] {
        let mut world = World { bad_names: [("b.test", step)].into(), ..World::default() };
        world.ask("shop/web", "a.test b.test");
        world.run(SignedDuration::from_secs(1));
        assert_eq!(world.valid_names(), "a.test");
        world.restart();
        world.run(MINUTE);
        assert_eq!(world.reason("shop/web"), Reason::HttpPortClosed);
        assert!(world.memory.state["shop"].certificates["web"].is_partial);
        world.bad_names.clear();
        assert_eq!(world.run(MINUTE * 5), 1);
        assert_eq!(world.valid_names(), "a.test b.test");
        assert_eq!(world.reason("shop/web"), Reason::CertificateIssued);
    }
}

#[test]
fn no_kind_of_bad_addition_delays_a_renewal() {
    let many = Vec::from_iter((0..30).map(|number| format!("a{number}.test"))).join(" ");
    for added in ["check.test", "order.test", "vague.test", "reserved.test", "intranet", "*.a.test", &many] {
        let mut world = World::issued("shop.test");
        world.now += DAY * 4 - MINUTE * 30;
        world.bad_names =
            [("check.test", Step::Check), ("order.test", Step::Order), ("vague.test", Step::Order)].into();
        world.is_ca_vague = added == "vague.test";
        world.ask("shop/web", &format!("shop.test {added}"));
        world.run(MINUTE * 30);
        assert_eq!(world.renewals(), 1, "{added}");
        assert_eq!(world.valid_names(), "shop.test");
        assert_ne!(world.reason("shop/web"), Reason::CertificateIssued);
    }
}

#[test]
fn invalid_ingress_with_the_same_secret_stops_no_renewal_but_cert_manager_does() {
    for (annotation, expected) in [("kubus.io/acme", 1), ("cert-manager.io/issuer", 0)] {
        let mut world = World::issued("a.test");
        let mut second = world.ingresses[&key("shop/web")].clone();
        second.metadata.annotations = Some([(annotation.into(), "yes".into())].into());
        world.ingresses.insert(key("shop/second"), second);
        world.now += DAY * 4;
        assert_eq!(world.run(MINUTE), expected);
    }
}

#[test]
fn renewal_waits_for_a_broken_name_then_drops_it_and_keeps_its_claim() {
    for step in [Step::Check, Step::Order] {
        let mut world = World::issued("a.test b.test");
        world.bad_names.insert("b.test", step);
        world.add("other/web", "b.test", json!({}));
        world.now += DAY * 4;
        world.run(DAY / 4);
        assert_eq!(world.valid_names(), "a.test b.test");
        world.run(DAY / 4);
        assert_eq!(world.valid_names(), "a.test");
        world.bad_names.clear();
        world.run(MINUTE * 61);
        assert_eq!(world.valid_names(), "a.test b.test");
    }
}

#[test]
fn new_name_replaces_a_broken_name_only_after_its_second_failure() {
    let mut world = World::issued("a.test b.test");
    world.bad_names.insert("b.test", Step::Check);
    world.ask("shop/web", "a.test b.test c.test");
    assert_eq!(world.run(SignedDuration::from_secs(1)), 0);
    assert_eq!(world.run(MINUTE), 1);
    assert_eq!(world.valid_names(), "a.test c.test");
}

#[test]
fn covered_name_is_ordered_only_while_its_wildcard_fails() {
    let mut world = World::issued("own.test *.own.test www.own.test a.b.own.test");
    assert_eq!(world.valid_names(), "*.own.test a.b.own.test own.test");
    world.bad_names.insert("*.own.test", Step::Check);
    world.now += DAY * 5;
    assert_eq!(world.run(MINUTE), 1);
    assert_eq!(world.valid_names(), "a.b.own.test own.test www.own.test");
}

#[test]
fn certificate_and_state_of_0_4_0_with_a_covered_name_cause_no_order() {
    let mut world = World::issued("*.own.test www.own.test");
    let certificate = world.observed.certificates.get_mut(&key("shop/web")).expect("issued");
    certificate.names.insert("www.own.test".into());
    let inputs = "*.own.test www.own.test --acme-domain-owners=own.test=shop --acme-domain-owners=reserved.test=other \
        --acme-dns-zones=own.test";
    let held = Vec::from_iter(certificate.names.iter().map(|name| hash(name).to_string()));
    let record = json!({"source": "ingress/web", "inputs": hash(inputs).to_string(), "held": held,
        "validity": certificate.validity});
    let ledger = json!({"metadata": {"name": "shop"}, "status": {"certificates": {"web": record}}});
    let state = Saved::new(&[ledger]).state;
    world.memory = Memory::new(state.clone());
    assert_eq!(world.run(DAY), 0);
    assert_eq!(world.memory.state, state);
    assert_eq!(world.run(DAY * 3), 1);
    assert_eq!(world.renewals(), 1);
    assert_eq!(world.valid_names(), "*.own.test");
}

#[test]
fn name_with_a_lost_server_is_retried_hourly_but_never_until_the_ca_pauses_it() {
    let mut world = World::issued("a.test");
    world.bad_names.insert("a.test", Step::Order);
    world.now += DAY * 20;
    assert!(world.run(DAY / 2) > 12);
    let record = world.memory.state.get_mut("shop").and_then(|state| state.certificates.get_mut("web"));
    record.expect("a record").failing.entry(hash("a.test")).or_default().orders = 900;
    assert_eq!(world.run(DAY), 1);
    assert!(world.orders.windows(5).all(|orders| orders[4].0.duration_since(orders[0].0) >= MINUTE * 60));
}

#[test]
fn slow_retries_leave_a_task_for_a_new_site() {
    let mut world = World { bad_names: [("a.test", Step::Check), ("b.test", Step::Check)].into(), ..World::default() };
    world.ask("shop/a", "a.test");
    world.ask("shop/b", "b.test");
    world.run(MINUTE);
    world.now += DAY;
    // These tasks never finish.
    world.memory.plan(&world.settings, &world.observed, world.now);
    world.ask("shop/web", "c.test");
    assert_eq!(world.run(MINUTE), 1);
}
