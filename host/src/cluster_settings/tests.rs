//! Which values travel between a host and the object.

use super::adoption::Adoption;
use super::memory::Memory;
use super::proposal::Situation;
use super::{restart, values};
use crate::Home;
use crate::config::tests::spec_of;
use jiff::Timestamp;
use kubus_api::settings::Values;
use kubus_proto::server_status::{Health, Member};
use serde_json::{Value, json};

fn map(value: Value) -> Values {
    serde_json::from_value(value).expect("a map")
}

fn changes(memory: &Memory, saved: &Values, stored: &Values, peers: &[&Values]) -> Values {
    let now = Timestamp::constant(1_000, 0);
    let is_restored = memory.epoch.is_none();
    Situation { memory, saved, stored, peers: Some(peers.to_vec()), is_restored, now }.changes()
}

#[test]
fn outdated_host_writes_only_after_a_recent_command_a_deletion_or_a_restore() {
    let [old, new] = ["1d", "2d"].map(|age| map(json!({"history-retention": age})));
    let rebooted = Memory { epoch: Some(0), exchanged: old.clone(), accepted: old.clone(), ..Memory::default() };
    assert_eq!(changes(&rebooted, &old, &new, &[]), Values::new());
    let given_at = |second| Memory {
        given: ["history-retention".to_owned()].into(),
        given_at: Some(Timestamp::constant(second, 0)),
        consented: ["history-retention".to_owned()].into(),
        ..rebooted.clone()
    };
    assert_eq!(changes(&given_at(990), &old, &new, &[]), old);
    assert_eq!(changes(&given_at(0), &old, &new, &[]), Values::new(), "a late command yields");
    assert_eq!(changes(&given_at(0), &new, &old, &[]), new, "unless nothing else has changed");
    assert_eq!(changes(&rebooted, &old, &Values::new(), &[&new]), old);
    assert_eq!(changes(&Memory { epoch: None, ..rebooted }, &old, &new, &[]), old);
}

#[test]
fn upgraded_hosts_share_only_the_values_that_none_of_them_would_lose() {
    let host = |bucket, region, interval| {
        map(json!({"backup-bucket": bucket, "backup-region": region, "backup-interval": interval}))
    };
    let without = host("", "default", "1h");
    let first = host("a", "north", "2h");
    let second = host("b", "north", "2h");
    let mut memory = Memory { epoch: Some(0), ..Memory::default() };
    let empty = Values::new();
    assert_eq!(changes(&memory, &without, &empty, &[&first]), empty);
    let bucket = map(json!({"backup-bucket": "a", "backup-region": "north"}));
    assert_eq!(changes(&memory, &first, &empty, &[&without]), bucket);
    assert_eq!(changes(&memory, &first, &empty, &[&second]), map(json!({"backup-interval": "2h"})));
    memory.given.insert("backup-bucket".to_owned());
    assert_eq!(changes(&memory, &first, &empty, &[&second]), first);
}

#[test]
fn invalid_value_is_reported_and_holds_back_no_other() {
    let directory = tempfile::tempdir().expect("a directory");
    let home = Home::at(directory.path().to_owned());
    let spec = spec_of("{}").expect("valid");
    for (name, value, expected) in [
        ("history-retention", "soon", "invalid value"),
        ("backup-interval", "6", "needs a unit"),
        ("acme-ca", "ca.pem", "expected certificates"),
        ("acme-dns-provider", "exec", "runs a program"),
        ("api-name", "a\0", "control character"),
        ("manifests-dir", "manifests", "no such cluster setting"),
        ("backup-bucket", "https://s3.test/b", "create the Secret"),
    ] {
        let wanted = map(json!({name: value, "backup-retention": 3, "history-size": "256Mi"}));
        let adoption = Adoption::new(spec.clone(), Memory::default(), &wanted, None, &home);
        assert!(adoption.failures.concat().contains(expected), "{name}: {:?}", adoption.failures);
        let mut expected = spec.clone();
        expected.settings.backup_retention = 3;
        assert_eq!(adoption.spec, expected);
        assert!(!adoption.memory.accepted.contains_key(name));
    }
}

#[test]
fn crd_has_exactly_the_shared_settings() {
    let text = include_str!("../../../proto/api/crds/clustersettings.yaml");
    let indentation = " ".repeat(16);
    let keys = text.lines().filter_map(|line| line.strip_prefix(&indentation)?.strip_suffix(':'));
    let mut names: Vec<&str> = keys.filter(|key| !key.starts_with(' ')).collect();
    names.sort_unstable();
    let saved = values::saved(&spec_of("{}").expect("valid"), &Home::at("/home".into()));
    assert_eq!(names, Vec::from_iter(saved.keys().map(String::as_str)));
}

#[test]
fn api_server_stops_only_if_a_quorum_remains_or_none_could() {
    for (voters, down, expected) in
        [(1, 0, true), (2, 0, true), (3, 0, true), (3, 1, false), (5, 1, true), (5, 2, false)]
    {
        let health = |id| if id > voters - down { Health::Unreachable } else { Health::Healthy };
        let member = |id| Member { id, is_voter: true, is_leader: false, health: health(id), lag: None };
        assert_eq!(restart::can_stop(1, &Vec::from_iter((1..=voters).map(member))), expected, "{down} of {voters}");
    }
}

#[test]
fn upgraded_host_replaces_the_stored_defaults_of_the_bucket() {
    let saved = values::saved(&spec_of("{}").expect("valid"), &Home::at("/home".into()));
    let mut released = saved.clone();
    released.extend(map(json!({"backup-volumes": false, "backup-incremental": false, "backup-keep-daily": 0,
        "backup-keep-weekly": 0})));
    let memory =
        Memory { epoch: Some(0), exchanged: released.clone(), accepted: released.clone(), ..Memory::default() };
    let expected = map(json!({"backup-volumes": true, "backup-incremental": true, "backup-keep-daily": 7,
        "backup-keep-weekly": 4}));
    assert_eq!(changes(&memory, &saved, &released, &[]), expected);
}

#[test]
fn host_adopts_the_settings_of_a_paused_bucket() {
    let wanted = map(json!({"backup-bucket": "", "backup-keep-daily": 30}));
    let adoption =
        Adoption::new(spec_of("{}").expect("valid"), Memory::default(), &wanted, None, &Home::at("/home".into()));
    assert_eq!(adoption.spec.paused_offsite.map(|paused| paused.days_kept()), Some(30), "{:?}", adoption.failures);
}

#[test]
fn host_adopts_the_restrictions_of_paused_oidc() {
    let home = Home::at("/home".into());
    let wanted = map(json!({"oidc-issuer-url": "", "oidc-client-id": "c", "oidc-required-claim": ["team=ops"]}));
    let adoption = Adoption::new(spec_of("{}").expect("valid"), Memory::default(), &wanted, None, &home);
    assert!(adoption.spec.settings.oidc.is_none() && adoption.failures.is_empty(), "{:?}", adoption.failures);
    assert_eq!(values::saved(&adoption.spec, &home)["oidc-required-claim"], json!(["team=ops"]));
}

#[test]
fn command_on_an_outdated_host_loses_nothing_that_a_missed_change_protects() {
    for (name, known, missed, given, is_written) in [
        ("backup-retention", json!(24), json!(100), json!(24), false),
        ("backup-retention", json!(24), json!(100), json!(50), false),
        ("backup-retention", json!(24), json!(100), json!(200), true),
        ("history-retention", json!("7d"), json!("30d"), json!("8d"), false),
        ("acme-domain-owners", json!([]), json!(["a.test=a"]), json!(["b.test=b"]), false),
        ("acme-domain-owners", json!([]), json!(["a.test=a"]), json!(["a.test=a", "b.test=b"]), true),
    ] {
        let [known, missed, given] = [known, missed, given].map(|value| map(json!({name: value})));
        let memory = Memory {
            epoch: Some(0),
            exchanged: known.clone(),
            accepted: known,
            given: [name.to_owned()].into(),
            given_at: Some(Timestamp::constant(990, 0)),
            ..Memory::default()
        };
        assert_eq!(changes(&memory, &given, &missed, &[]) == given, is_written, "{given:?}");
    }
}
