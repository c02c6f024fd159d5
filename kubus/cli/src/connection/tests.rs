//! The selection rules, on files. `tests/tests/team/` compares them with kubectl against a cluster.

use super::*;
use crate::grammar;
use crate::kubeconfig::Section;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::FromArgMatches;
use kubus_proto::user::Credential;
use serde_json::json;
use std::path::Path;

const OWN: &str = "https://127.0.0.1:6443";
const OTHER: &str = "https://prod.example:6443";

fn write(path: &Path, content: &str) {
    std::fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
    std::fs::write(path, content).expect("a file");
}

fn kubeconfig(server: &str, user: &Value) -> String {
    let config = json!({
        "current-context": "main",
        "clusters": [
            {"name": "main", "cluster": {"server": server, "certificate-authority-data": "Y2E="}},
            {"name": "other", "cluster": {"server": OTHER}},
            {"name": "empty", "cluster": {"server": ""}},
        ],
        "users": [{"name": "main", "user": user}, {"name": "robot", "user": {"token": "robot"}}],
        "contexts": [
            {"name": "main", "context": {"cluster": "main", "user": "main"}},
            {"name": "anonymous", "context": {"cluster": "main"}},
            {"name": "empty", "context": {"cluster": "empty", "user": "main"}},
        ],
    });
    config.to_string()
}

/// A user's home directory with a cluster in `.kubus`, and kubeconfigs beside it.
fn machine() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let admin = json!({"client-certificate-data": "Y2VydA==", "client-key-data": "a2V5"});
    let spec = json!({
        "id": "a", "name": "kubus", "runtime": "sim", "address": "127.0.0.1", "nodes": [], "node_grace_ms": 1,
        "control_planes": [{"id": 1, "address": "127.0.0.1", "client": 4222, "route": 6222}], "gateways": [6443],
    });
    let credentials = json!({"identity": "admin", "servers": ["tls://a"], "certificate_authority": "ca", "seed": ""});
    for (file, content) in [
        (".kubus/cluster.json", spec.to_string()),
        (".kubus/credentials/admin.json", credentials.to_string()),
        (".kubus/kubeconfig", kubeconfig(OWN, &admin)),
        (".kubus/pki/ca.crt", "ca".to_owned()),
        (".kubus/pki/admin.crt", "cert".to_owned()),
        (".kubus/pki/admin.key", "key".to_owned()),
        (".kube/config", kubeconfig(OTHER, &json!({"token": "default"}))),
        ("admin", kubeconfig(OWN, &admin)),
        ("jane", kubeconfig(OWN, &json!({"client-certificate-data": "amFuZQ==", "client-key-data": "a2V5"}))),
        ("token", kubeconfig(OWN, &json!({"token": "t"}))),
        ("prod", kubeconfig(OTHER, &json!({"token": "t"}))),
        ("clone", kubeconfig("https://127.0.0.1:7443", &admin)),
        ("provider", kubeconfig(OWN, &json!({"auth-provider": {"name": "oidc"}}))),
        ("mistyped", kubeconfig(OWN, &json!({"token": "t", "as-groups": "dev", "as": "jane"}))),
    ] {
        write(&directory.path().join(file), &content);
    }
    directory
}

fn parse(line: &str) -> (Grammar, ConnectionFlags) {
    let matches = grammar::command().try_get_matches_from(format!("kubus {line}").split_whitespace()).expect(line);
    (Grammar::from_arg_matches(&matches).expect(line), ConnectionFlags::of(&matches).expect(line))
}

/// Describes the selection. `~` in the arguments stands for `root`.
fn select(root: &Path, kubeconfig: &str, flags: &str) -> String {
    select_for("get pods", root, kubeconfig, flags)
}

fn select_for(command: &str, root: &Path, kubeconfig: &str, flags: &str) -> String {
    let (mut cli, flags) = parse(&format!("{command} {}", flags.replace('~', &root.display().to_string())));
    // The test's own environment may have KUBUS_HOME.
    cli.global.home = cli.global.home.filter(|_| flags.has_home_flag);
    let kubeconfig = kubeconfig.split_whitespace().map(|file| root.join(file)).collect();
    let environment =
        Environment { kubeconfig, user_home: Some(root.to_owned()), default_home: Some(root.join(".kubus")) };
    let selector = Selector::new(&cli.global, &flags, &environment).for_command(&cli.command);
    match selector.select().map(|selection| selection.transport) {
        Ok(Transport::Nats(caller)) => match caller.on_behalf.map(|on_behalf| on_behalf.credential) {
            Some(Credential::Bearer(token)) => format!("NATS token={token}"),
            _ => "NATS admin".to_owned(),
        },
        Ok(Transport::Https(Endpoint { cluster, user })) => {
            format!("{} cert={} token={}", cluster.server, String::from_utf8_lossy(&user.certificate), user.token)
        }
        Err(error) => error.to_string().replace(&root.display().to_string(), "~"),
    }
}

#[test]
fn backup_on_a_host_selects_its_cluster_unless_a_flag_names_another() {
    let machine = machine();
    let select = |kubeconfig, flags| select_for("backup upload", machine.path(), kubeconfig, flags);
    assert_eq!(select("prod", ""), "NATS admin");
    assert_eq!(select("missing", ""), "NATS admin");
    assert_eq!(select("token", ""), "NATS token=t");
    assert!(select("prod", "--context main").starts_with(OTHER));
    std::fs::remove_dir_all(machine.path().join(".kubus")).expect("removed");
    assert!(select("prod", "").starts_with(OTHER));
}

#[test]
fn nats_is_used_only_for_the_same_cluster_and_identity() {
    let machine = machine();
    for (kubeconfig, flags, expected) in [
        ("", "", "NATS admin"),
        ("admin", "", "NATS admin"),
        ("token", "", "NATS token=t"),
        ("token", "--home ~/.kubus", "NATS token=t"),
        ("missing token admin", "", "NATS token=t"),
        ("", "--token=x", "NATS token=x"),
        ("", "--user=robot", "NATS token=robot"),
        ("", "--server=tls://b", "NATS admin"),
        ("prod", "--home ~/.kubus", "NATS admin"),
        ("prod", "--kubeconfig ~/admin", "NATS admin"),
        ("prod", "--credentials ~/.kubus/credentials/admin.json", "NATS admin"),
        ("jane", "", "https://127.0.0.1:6443 cert=jane token="),
        ("", "--kubeconfig ~/jane", "https://127.0.0.1:6443 cert=jane token="),
        ("", "--context=anonymous", "https://127.0.0.1:6443 cert= token="),
        ("", "--token=", "https://127.0.0.1:6443 cert= token="),
        ("", "--insecure-skip-tls-verify", "https://127.0.0.1:6443 cert=cert token="),
        ("", "--tls-server-name=a", "https://127.0.0.1:6443 cert=cert token="),
        ("", "--cluster=other --user=robot", "https://prod.example:6443 cert= token=robot"),
        ("", "--server=https://b.example/", "https://b.example cert=cert token="),
        ("prod", "--context=main", "https://prod.example:6443 cert= token=t"),
        ("clone", "--context=main", "https://127.0.0.1:7443 cert=cert token="),
    ] {
        assert_eq!(select(machine.path(), kubeconfig, flags), expected, "KUBECONFIG={kubeconfig} {flags}");
    }
}

#[test]
fn admin_certificate_from_before_a_renewal_selects_nats_until_it_expires() {
    let machine = machine();
    let [key, other_key] =
        [(); 2].map(|()| rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"));
    let issue = |name: &str, key: &rcgen::KeyPair, last_year| {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        parameters.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        parameters.self_signed(key).expect("a certificate").pem()
    };
    write(&machine.path().join(".kubus/pki/admin.crt"), &issue("admin", &key, 3001));
    for (case, certificate, is_nats) in [
        ("previous", issue("admin", &key, 3000), true),
        ("expired", issue("admin", &key, 2000), false),
        ("another user", issue("viewer", &key, 3000), false),
        ("another key", issue("admin", &other_key, 3000), false),
    ] {
        let user = json!({"client-certificate-data": STANDARD.encode(certificate), "client-key-data": "a2V5"});
        write(&machine.path().join("admin"), &kubeconfig(OWN, &user));
        assert_eq!(select(machine.path(), "admin", "") == "NATS admin", is_nats, "{case}");
    }
}

#[test]
fn the_admin_key_selects_nats_in_either_encoding() {
    let machine = machine();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem();
    write(&machine.path().join(".kubus/pki/admin.key"), &key);
    for encoded in [key.as_bytes(), &kubus_http::tls::to_sec1(key.as_bytes())] {
        let admin = json!({"client-certificate-data": "Y2VydA==", "client-key-data": STANDARD.encode(encoded)});
        write(&machine.path().join("admin"), &kubeconfig(OWN, &admin));
        assert_eq!(select(machine.path(), "admin", ""), "NATS admin");
    }
}

#[test]
fn an_unclear_selection_is_an_error_and_never_the_admin() {
    let machine = machine();
    let both =
        format!("KUBECONFIG (~/prod): cluster \"main\" at {OTHER}\n  home directory (~/.kubus): the cluster at {OWN}");
    for (kubeconfig, flags, expected) in [
        ("prod", "", both.as_str()),
        ("prod", "--user=robot", "different clusters"),
        ("clone", "", "different clusters"),
        ("missing", "", "KUBECONFIG (~/missing) has no current context"),
        ("", "--kubeconfig ~/missing", "stat ~/missing: no such file"),
        ("", "--context=none", "context was not found"),
        ("", "--context=empty", "no server found for cluster \"empty\""),
        ("", "--cluster=none", "cluster \"none\" does not exist"),
        ("", "--user=none", "auth info \"none\" does not exist"),
        ("provider", "", "auth-provider is not supported"),
        ("mistyped", "", "user \"main\": as-groups"),
        ("", "--client-certificate ~/none", "unable to read client-certificate ~/none"),
        ("", "--insecure-skip-tls-verify --certificate-authority ~/admin", "with the insecure flag"),
        ("", "--server=tls://b --context=main", "--server selects a NATS connection, to which --context"),
        ("", "--server=http://b --token=t", "never sent without TLS"),
        ("", "--server=https://b:99999", "is not an HTTPS URL"),
        ("", "--home ~/none", "no cluster is configured in ~/none"),
    ] {
        let found = select(machine.path(), kubeconfig, flags);
        assert!(found.contains(expected), "KUBECONFIG={kubeconfig} {flags}: {found}");
    }
}

#[test]
fn without_a_home_cluster_kubectls_files_are_used() {
    let machine = machine();
    std::fs::remove_dir_all(machine.path().join(".kubus")).expect("removed");
    assert_eq!(select(machine.path(), "prod", ""), format!("{OTHER} cert= token=t"));
    assert_eq!(select(machine.path(), "", ""), format!("{OTHER} cert= token=default"));
}

#[test]
fn a_commands_own_flag_hides_the_global_one() {
    assert_eq!(parse("get pods --user=a").1.kubectl.user.as_deref(), Some("a"));
    let (_, flags) = parse("create rolebinding b --clusterrole=view --user=a --user=b --cluster=c");
    assert_eq!((flags.kubectl.user, flags.kubectl.cluster.as_deref()), (None, Some("c")));
    let (cli, flags) = parse("debug web --image=busybox --profile=netadmin");
    assert!(flags.check(&cli).is_ok());
}

#[test]
fn flags_without_an_effect_are_refused_by_name() {
    for (line, flag) in [
        ("get pods --profile=cpu", "--profile "),
        ("get pods --vmodule=a=1", "--vmodule "),
        ("down --purge --context=prod", "--context "),
        ("up --kubeconfig=a", "--kubeconfig "),
        ("backup create file --as=jane", "--as "),
    ] {
        let (cli, flags) = parse(line);
        assert!(flags.check(&cli).expect_err(line).to_string().contains(flag), "{line}");
    }
}

#[test]
fn edits_go_to_the_file_that_holds_the_entry() {
    let directory = tempfile::tempdir().expect("a directory");
    let [missing, first, link, second] =
        ["missing", "first", "link", "keys/second"].map(|name| directory.path().join(name));
    write(&first, "users: [{name: shared, user: {token: first}}]");
    write(&second, "current-context: b\nusers: [{name: shared, user: {}}, {name: own, user: {tokenFile: token}}]");
    std::os::unix::fs::symlink(&first, &link).expect("a link");
    let files = KubeconfigFiles::load(&[missing.clone(), link.clone(), second.clone()]).expect("files");
    let mut config = files.merged();
    assert_eq!((config.current(), config.entry(Section::Users, "shared")), ("b", Some(&json!({"token": "first"}))));
    let resolved = json!({"tokenFile": directory.path().join("keys/token")});
    assert_eq!(files.resolved().entry(Section::Users, "own"), Some(&resolved));

    config.set(Section::Users, "own", json!({"token": "changed"}));
    config.set(Section::Users, "new", json!({}));
    config.remove(Section::Users, "shared");
    files.save(&config).expect("saved");
    let load = |path: &Path| crate::kubeconfig::Kubeconfig::load(path).expect("a kubeconfig");
    assert_eq!(load(&first).names(Section::Users), ["new"]);
    assert_eq!(load(&second).names(Section::Users), ["own", "shared"]);
    assert_eq!(load(&second).entry(Section::Users, "own"), Some(&json!({"token": "changed"})));
    assert!(link.is_symlink() && !missing.exists());
}
