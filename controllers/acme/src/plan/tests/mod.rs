//! Plans on a virtual clock, with a CA that does what each test says.

mod names;
mod objects;

use super::*;
use k8s_openapi::api::networking::v1::Ingress;
use kubus_api::acme::Validity;
use kubus_gateway_api::{Cache, Resources, key_of};
use serde_json::{Value, json};
use std::sync::Arc;

const DAY: SignedDuration = SignedDuration::from_hours(24);
const MINUTE: SignedDuration = SignedDuration::from_mins(1);

#[derive(Default)]
struct World {
    settings: Settings,
    ingresses: BTreeMap<Key, Ingress>,
    resources: Resources,
    observed: Observed,
    memory: Memory,
    now: Timestamp,
    failing_step: Option<Step>,
    bad_names: BTreeMap<&'static str, Step>,
    /// Whether the CA's errors name no cause.
    is_ca_vague: bool,
    crashes_in_orders: bool,
    retry_at: Option<Timestamp>,
    window: Option<Window>,
    orders: Vec<(Timestamp, Task)>,
    reasons: BTreeMap<Key, Reason>,
}

fn key(path: &str) -> Key {
    let (namespace, name) = path.split_once('/').expect(path);
    (namespace.to_owned(), name.to_owned())
}

fn insert<S: serde::de::DeserializeOwned + Default>(cache: &mut Cache<S>, path: &str, spec: Value) {
    let (namespace, name) = key(path);
    let object = json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec});
    cache.objects.insert(key(path), Arc::new(serde_json::from_value(object).expect("valid")));
}

impl World {
    fn add(&mut self, path: &str, hosts: &str, annotations: Value) {
        let rules = Vec::from_iter(hosts.split(' ').map(|host| json!({"host": host})));
        let (namespace, name) = key(path);
        let ingress = json!({"metadata": {"namespace": namespace, "name": name, "annotations": annotations},
            "spec": {"rules": rules, "tls": [{"secretName": name}]}});
        let ingress: Ingress = kubus_client::stored::from_value(&ingress).expect("valid");
        self.ingresses.insert(key_of(&ingress.metadata), ingress);
    }

    fn ask(&mut self, path: &str, host: &str) {
        self.add(path, host, json!({"kubus.io/acme": "true"}));
    }

    fn restart(&mut self) {
        self.memory = Memory::new(serde_json::from_value(json!(self.memory.state)).expect("valid"));
    }

    fn outcome(&mut self, task: &Task) -> Outcome {
        let bad = task.names.keys().filter(|name| self.bad_names.get(name.as_str()) == Some(&task.step));
        let mut problems: Problems =
            bad.map(|name| (name.clone(), Report::new(Reason::HttpPortClosed, name))).collect();
        if self.failing_step == Some(task.step) || task.step == Step::Order && !problems.is_empty() {
            problems.retain(|_, _| !self.is_ca_vague);
            let report = Report::new(Reason::OrderFailed, "failed");
            return Outcome::Failed { report, problems, retry_at: self.retry_at, may_be_issued: false };
        }
        match task.step {
            Step::Check => Outcome::Checked(problems),
            Step::PollRenewal => Outcome::Polled { window: self.window, retry_at: None },
            Step::Order => {
                let certificate = Certificate {
                    fingerprint: hash(self.now.to_string()),
                    ca: hash(self.settings.directory()),
                    names: task.names.keys().cloned().collect(),
                    validity: Validity { not_before: self.now, not_after: self.now + DAY * 6 },
                    id: None,
                };
                self.observed.certificates.insert(task.key.clone(), certificate);
                self.window = None;
                Outcome::Issued
            }
        }
    }

    /// Returns the number of orders in that time.
    fn run(&mut self, duration: SignedDuration) -> usize {
        self.observed.requests = Requests::collect(&Vec::from_iter(self.ingresses.values()), &[], &self.resources);
        let end = self.now + duration;
        let before = self.orders.len();
        while self.now < end {
            let plan = self.memory.plan(&self.settings, &self.observed, self.now);
            assert!(plan.tasks.len() <= TASKS_LIMIT);
            for (source, report) in plan.events {
                self.reasons.insert((source.namespace, source.name), report.reason);
            }
            if plan.tasks.is_empty() {
                self.now = plan.wake_at.min(end);
            }
            for task in plan.tasks {
                self.orders.extend((task.step == Step::Order).then(|| (self.now, task.clone())));
                if task.step == Step::Order && self.crashes_in_orders {
                    self.restart();
                    break;
                }
                let outcome = self.outcome(&task);
                self.memory.finish(&task, outcome, self.now);
            }
        }
        self.orders.len() - before
    }

    fn reason(&self, path: &str) -> Reason {
        self.reasons[&key(path)]
    }

    fn with_site() -> Self {
        let mut world = Self::default();
        world.ask("shop/web", "shop.example.test");
        world
    }
}

#[test]
fn certificate_is_renewed_after_two_thirds_without_renewal_information() {
    let mut world = World::with_site();
    assert_eq!(world.run(DAY), 1);
    world.restart();
    assert_eq!(world.run(DAY * 3), 0);
    assert_eq!(world.run(MINUTE), 1);
    assert!(world.orders[1].1.is_renewal);
}

#[test]
fn renewal_follows_the_window_but_never_waits_until_expiry() {
    for (start_h, end_h, expected_h) in [(24, 26, 24..26), (100, 110, 100..110), (500, 600, 120..121), (9, 3, 96..97)] {
        let mut world = World::with_site();
        world.run(MINUTE);
        let at = |hours| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hours);
        world.window = Some(Window { start: at(start_h), end: at(end_h) });
        assert_eq!(world.run(SignedDuration::from_hours(expected_h.end)), 1);
        assert!(world.orders[1].0 >= at(expected_h.start));
    }
}

#[test]
fn other_names_or_another_ca_cause_a_new_order() {
    let mut world = World::with_site();
    world.run(MINUTE);
    world.ask("shop/web", "www.example.test");
    assert_eq!(world.run(MINUTE), 1);
    world.settings.directory = Some("https://other.test".into());
    assert_eq!(world.run(MINUTE), 1);
    world.settings.email = Some("new@example.test".into());
    assert_eq!(world.run(MINUTE), 0);
}

#[test]
fn failed_check_orders_nothing_and_recovers_within_minutes() {
    let mut world = World { failing_step: Some(Step::Check), ..World::with_site() };
    assert_eq!(world.run(DAY), 0);
    world.failing_step = None;
    assert_eq!(world.run(MINUTE * 5), 1);
}

#[test]
fn failed_orders_back_off_to_one_a_day() {
    let mut world = World { failing_step: Some(Step::Order), ..World::with_site() };
    assert_eq!(world.run(MINUTE * 60), 4);
    world.run(DAY);
    world.restart();
    assert_eq!(world.run(DAY * 3), 3);
}

#[test]
fn orders_of_crashing_leaders_count_as_failures_and_as_certificates() {
    let mut world = World { crashes_in_orders: true, ..World::with_site() };
    assert_eq!(world.run(MINUTE * 60), 4);
    assert_eq!(world.run(DAY * 2), 1);
}

#[test]
fn recreating_an_ingress_resets_neither_limits_nor_retry_after() {
    for (retry_at, expected) in [(None, 4), (Some(Timestamp::UNIX_EPOCH + DAY), 1)] {
        let mut world = World { failing_step: Some(Step::Order), retry_at, ..World::default() };
        for round in 0..25 {
            world.ask(&format!("tenant{round}/web"), "shop.example.test");
            world.run(MINUTE);
            world.ingresses.clear();
            world.run(MINUTE);
            world.restart();
        }
        assert_eq!(world.orders.len(), expected);
        world.run(DAY);
        assert_eq!(world.memory.state, State::new());
    }
}

#[test]
fn deleting_the_secret_yields_five_certificates_a_week() {
    let mut world = World::with_site();
    for _ in 0..10 {
        world.observed.certificates.clear();
        world.run(MINUTE * 60);
    }
    assert_eq!(world.orders.len(), 5);
    assert_eq!(world.reason("shop/web"), Reason::RateLimited);
}

#[test]
fn greedy_tenant_leaves_room_for_other_namespaces() {
    for (pattern, expected) in [("siteN.example.test", 25), ("www.domainN.test", 30)] {
        let mut world = World::default();
        for number in 0..110 {
            world.ask(&format!("greedy/site{number}"), &pattern.replace('N', &number.to_string()));
        }
        assert_eq!(world.run(MINUTE), expected);
        assert_eq!(world.memory.state["greedy"].certificates.len(), CERTIFICATES_PER_NAMESPACE);
        world.ask("shop/web", "shop.example.test");
        assert_eq!(world.run(MINUTE), 1);
    }
}

#[test]
fn huge_ingress_causes_limited_state_and_events() {
    let rules: Vec<_> = (0..500).map(|number| json!({"host": format!("site{number}.test")})).collect();
    let entries: Vec<_> = (0..500).map(|number| json!({"secretName": format!("site{number}")})).collect();
    let ingress =
        json!({"metadata": {"annotations": {"kubus.io/acme": "true"}}, "spec": {"rules": rules, "tls": entries}});
    let ingress = kubus_client::stored::from_value(&ingress).expect("valid");
    let requests = Requests::collect(&[&ingress], &[], &Resources::default());
    assert!(requests.by_secret.values().all(|request| request.names.len() == crate::requests::NAMES_LIMIT + 1));
    let observed = Observed { requests, ..Observed::default() };
    let plan = Memory::default().plan(&Settings::default(), &observed, Timestamp::UNIX_EPOCH);
    assert!(plan.tasks.is_empty());
    assert_eq!(plan.events.len(), REPORTS_PER_NAMESPACE);
}

#[test]
fn many_tenants_cannot_stop_a_renewal() {
    for (pattern, expected) in [("siteN.example.test", 49), ("www.domainN.test", 200)] {
        let mut world = World::with_site();
        world.run(DAY * 4 - MINUTE);
        for number in 0..210 {
            world.ask(&format!("tenant{}/site{number}", number % 10), &pattern.replace('N', &number.to_string()));
        }
        assert_eq!(world.run(MINUTE), expected);
        assert_eq!(world.run(MINUTE), 1);
    }
}

#[test]
fn host_of_another_namespace_is_refused() {
    for host in ["shop.example.test", "*.example.test"] {
        let mut world = World::with_site();
        world.add("other/web", host, json!({}));
        assert_eq!(world.run(MINUTE), 0);
        assert_eq!(world.reason("shop/web"), Reason::HostNotOwned);
        world.settings.domain_owners = vec!["shop.example.test=shop".into()];
        assert_eq!(world.run(MINUTE), 1);
    }
}

#[test]
fn holder_keeps_renewing_when_another_namespace_names_its_host() {
    let mut world = World::with_site();
    world.run(MINUTE);
    world.ask("other/web", "shop.example.test");
    let forged = world.observed.certificates[&key("shop/web")].clone();
    world.observed.certificates.insert(key("other/web"), forged);
    world.restart();
    assert_eq!(world.run(DAY * 4), 1);
    assert_eq!(world.reason("shop/web"), Reason::CertificateIssued);
    assert_eq!(world.reason("other/web"), Reason::HostNotOwned);
}

#[test]
fn dns_validation_and_wildcards_need_an_owner() {
    let dns = || Ok(Validation::Dns);
    for (host, expected) in [
        ("*.shop.example.test", dns()),
        ("wiki.open.example.test", dns()),
        ("*.far.test", dns()),
        ("www.far.test", Ok(Validation::DnsIfAliased)),
        ("mail.example.test", Ok(Validation::Http)),
        ("workshop.example.test", Ok(Validation::Http)),
        ("pay.shop.example.test", Err(Reason::HostNotOwned)),
        ("*.open.example.test", Err(Reason::HostNotOwned)),
        ("*.example.test", Err(Reason::HostNotOwned)),
        ("*.other.test", Err(Reason::InvalidCertificateRequest)),
        ("intranet", Err(Reason::InvalidCertificateRequest)),
        ("192.0.2.1", Err(Reason::InvalidCertificateRequest)),
    ] {
        let mut world = World::default();
        world.settings.dns_zones = vec!["example.test".into()];
        let owners = ["shop.example.test=shop", "pay.shop.example.test=pay", "open.example.test=*", "far.test=shop"];
        world.settings.domain_owners = owners.map(str::to_owned).into();
        world.ask("shop/web", host);
        world.run(MINUTE);
        let validation = world.orders.first().map(|(_, task)| task.names[host]);
        assert_eq!(validation.ok_or(world.reason("shop/web")), expected, "{host}");
    }
}

#[test]
fn ingresses_of_cert_manager_and_other_controllers_are_left_alone() {
    for (annotations, is_reported) in [
        (json!({"kubus.io/acme": "false"}), false),
        (json!({"cert-manager.io/issuer": "a"}), false),
        (json!({"kubernetes.io/tls-acme": "true"}), false),
        (json!({"kubus.io/acme": "yes"}), true),
        (json!({"kubus.io/acme": "true", "cert-manager.io/cluster-issuer": "a"}), true),
        (json!({"kubus.io/acme": "true", "kubernetes.io/ingress.class": "traefik"}), true),
    ] {
        let mut world = World::default();
        world.add("shop/web", "shop.example.test", annotations);
        assert_eq!(world.run(MINUTE), 0);
        assert_eq!(world.reasons.into_values().next(), is_reported.then_some(Reason::InvalidCertificateRequest));
    }
}

#[test]
fn listeners_get_certificates_only_in_their_own_namespace() {
    let listeners = |host: &str, namespace: &str| {
        let secret = json!({"name": host, "namespace": namespace});
        json!([{"hostname": host, "protocol": "HTTPS", "tls": {"certificateRefs": [secret], "options": {"kubus.io/acme": "true"}}}])
    };
    let mut world = World::default();
    let resources = &mut world.resources;
    insert(&mut resources.classes, "/kubus", json!({"controllerName": "kubus.io/gateway"}));
    for (path, host, namespace) in [("edge/main", "a.test", "edge"), ("edge/foreign", "b.test", "shop")] {
        let spec = json!({"gatewayClassName": "kubus", "listeners": listeners(host, namespace),
            "allowedListeners": {"namespaces": {"from": "Same"}}});
        insert(&mut resources.gateways, path, spec);
    }
    let parent = json!({"namespace": "edge", "name": "main"});
    for (path, host, namespace) in [("edge/set", "c.test", "edge"), ("shop/set", "d.test", "shop")] {
        insert(
            &mut resources.listener_sets,
            path,
            json!({"parentRef": parent, "listeners": listeners(host, namespace)}),
        );
    }
    insert(
        &mut resources.http_routes,
        "shop/route",
        json!({"parentRefs": [parent], "hostnames": ["a.test", "e.test"]}),
    );
    world.ask("other/web", "e.test");
    assert_eq!(world.run(MINUTE), 2);
    assert_eq!(["edge/main", "edge/set"].map(|path| world.reason(path)), [Reason::CertificateIssued; 2]);
    assert_eq!(["edge/foreign", "shop/set"].map(|path| world.reason(path)), [Reason::InvalidCertificateRequest; 2]);
    assert_eq!(world.reason("other/web"), Reason::HostNotOwned);
}

#[test]
fn registered_domain_has_two_labels_or_three_below_a_category() {
    let domains = ["a.test", "*.b.a.test", "www.a.co.uk"].map(limits::registered_domain);
    assert_eq!(domains, ["a.test", "a.test", "a.co.uk"]);
}
