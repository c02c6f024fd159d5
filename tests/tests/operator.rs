//! Custom kinds as their users meet them: an operator written with kube-rs and run over HTTPS, and the same lines typed to
//! `kubus` and to `kubectl`.
#![allow(clippy::unwrap_used)]

mod website;

use kube::config::{KubeConfigOptions, Kubeconfig};
use kubus_tests::cluster::text;
use kubus_tests::{Cluster, tools};
use serde_json::{Value, json};
use std::process::{Command, Output, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;
use website::INDEX;

const LIMIT: Duration = Duration::from_secs(60);

/// The operator, with a runtime of its own.
struct Operator {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Operator {
    fn start(cluster: &Cluster) -> Self {
        let kubeconfig = Kubeconfig::read_from(cluster.kubeconfig()).unwrap();
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                tokio::select! {
                    () = Self::run(kubeconfig) => {}
                    _ = stopped => {}
                }
            });
        });
        Self { stop, thread }
    }

    async fn run(kubeconfig: Kubeconfig) {
        let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
        let client = kube::Client::try_from(config).unwrap();
        website::install(&client).await.unwrap();
        website::run(client).await;
    }

    /// Drops its tasks and connections. As in a crash, it has no time to tidy up.
    fn kill(self) {
        drop(self.stop);
        self.thread.join().unwrap();
    }
}

fn website(name: &str, spec: &Value) -> String {
    json!({"apiVersion": "extensions.example.com/v1", "kind": "Website", "metadata": {"name": name}, "spec": spec})
        .to_string()
}

/// Changes fields of an object's spec.
fn change(cluster: &Cluster, path: &str, spec: &Value) {
    let https = cluster.https(1);
    let patch = json!({"spec": spec}).to_string();
    let patching = async { https.ask("PATCH", path, &["content-type: application/merge-patch+json"], patch).await };
    let answer = tokio::runtime::Runtime::new().unwrap().block_on(patching);
    assert_eq!(answer.code, 200, "{}", answer.text());
}

/// Waits until a value of an object is as wanted.
fn until(cluster: &Cluster, object: &str, pointer: &str, wanted: &Value) {
    cluster.wait(&format!("{object} has {wanted} at {pointer}"), LIMIT, || {
        let output = cluster.kubus(&["get", object, "-o", "json"]);
        let found: Value = serde_json::from_slice(&output.stdout).ok()?;
        (found.pointer(pointer).unwrap_or(&Value::Null) == wanted).then_some(())
    });
}

fn until_gone(cluster: &Cluster, object: &str) {
    let gone = || text(&cluster.kubus(&["get", object]).stderr).contains("not found").then_some(());
    cluster.wait(&format!("{object} is gone"), LIMIT, gone);
}

#[test]
fn an_operator_looks_after_its_kind() {
    let cluster = Cluster::up(&["--runtime", "sim", "--nodes", "1"]);
    let operator = Operator::start(&cluster);
    let definition = "crd/websites.extensions.example.com";
    cluster.wait("the kind is defined", LIMIT, || cluster.kubus(&["get", definition]).status.success().then_some(()));
    cluster.run(&format!("kubus wait --for=condition=Established {definition}"));

    // Defaults, rules, columns, short names, explain.
    let board = cluster.manifest("board.json", &website("board", &json!({"title": "Board"})));
    assert_eq!(cluster.run(&format!("kubus apply -f {board}")), "website.extensions.example.com/board created\n");
    let draft = cluster.manifest("draft.json", &website("draft", &json!({"title": "draft", "replicas": 6})));
    let refused = cluster.fails(&format!("kubus apply -f {draft}"));
    assert!(refused.contains("a draft needs no more than 5 replicas"), "{refused}");
    let ready = |out: &str| out.lines().nth(1).is_some_and(|row| row.starts_with("board   Board   1        1 "));
    let table = cluster.wait_for("kubus get ws", LIMIT, ready);
    assert!(table.starts_with("NAME    TITLE   WANTED   READY   AGE\n"), "{table}");
    let explained = cluster.run("kubus explain website.spec.title");
    assert!(explained.contains("What stands at the top of the page."), "{explained}");

    // What the operator made is its own, and says so.
    let page = cluster.json("kubus get configmap board");
    assert_eq!(page["data"]["index.html"], "<h1>Board</h1>");
    assert_eq!(page["metadata"]["ownerReferences"][0]["kind"], "Website");
    cluster.wait_for("kubus describe ws board", LIMIT, |out| out.contains("\"Board\" is shown by 1 servers"));
    cluster.run("kubus scale website/board --replicas=3");
    until(&cluster, "deployment/board", "/status/readyReplicas", &json!(3));
    until(&cluster, "website/board", "/status/readyReplicas", &json!(3));

    // While nobody looks after them, one is changed, one is made, and one is deleted and held.
    let old = cluster.manifest("old.json", &website("old", &json!({"title": "Old"})));
    cluster.run(&format!("kubus apply -f {old}"));
    until(&cluster, &format!("configmap/{INDEX}"), "/data", &json!({"board": "Board", "old": "Old"}));
    operator.kill();
    cluster.run("kubus delete website old --wait=false");
    change(&cluster, "/apis/extensions.example.com/v1/namespaces/default/websites/board", &json!({"title": "Board 2"}));
    let new = cluster.manifest("new.json", &website("new", &json!({"title": "New"})));
    cluster.run(&format!("kubus create -f {new}"));
    assert!(cluster.json("kubus get website old")["metadata"]["deletionTimestamp"].is_string());
    let operator = Operator::start(&cluster);
    until(&cluster, &format!("configmap/{INDEX}"), "/data", &json!({"board": "Board 2", "new": "New"}));
    until(&cluster, "configmap/board", "/data/index.html", &json!("<h1>Board 2</h1>"));
    for gone in ["website/old", "deployment/old", "configmap/old"] {
        until_gone(&cluster, gone);
    }

    // Once all is said, nothing is written any more.
    until(&cluster, "website/new", "/status/readyReplicas", &json!(1));
    let version = |object: &str| cluster.json(&format!("kubus get {object}"))["metadata"]["resourceVersion"].clone();
    let before = version("website/board");
    let touched = cluster.manifest("touched.json", &website("touched", &json!({"title": "Last"})));
    cluster.run(&format!("kubus apply -f {touched}"));
    until(&cluster, "website/touched", "/status/readyReplicas", &json!(1));
    assert_eq!(version("website/board"), before);

    // The kind goes, with its objects, what they own, and what the operator keeps elsewhere.
    cluster.run(&format!("kubus delete {definition}"));
    for gone in ["deployment/board", "configmap/new", "deployment/touched"] {
        until_gone(&cluster, gone);
    }
    let index = cluster.json(&format!("kubus get configmap {INDEX}"));
    assert!(index["data"].as_object().is_none_or(serde_json::Map::is_empty), "{index}");
    assert!(cluster.fails("kubus get ws").contains("the server could not find the requested resource"));
    operator.kill();
}

/// A kind in one version, or in two of which the second is stored and has a field more.
fn books(versions: usize) -> String {
    let schema = |more: Value| {
        let mut properties =
            json!({"title": {"type": "string", "minLength": 1}, "pages": {"type": "integer", "default": 100}});
        properties.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({"openAPIV3Schema": {"type": "object", "description": "Something to read.", "properties": {
            "spec": {"type": "object", "required": ["title"], "properties": properties}}}})
    };
    let column = |name: &str, path: &str| json!({"name": name, "type": "string", "jsonPath": path});
    let mut all = vec![json!({"name": "v1", "served": true, "storage": versions == 1, "schema": schema(json!({})),
        "additionalPrinterColumns": [column("Title", ".spec.title")]})];
    if versions == 2 {
        let language = json!({"language": {"type": "string", "default": "en"}});
        all.push(json!({"name": "v2", "served": true, "storage": true, "schema": schema(language),
            "additionalPrinterColumns": [column("Title", ".spec.title"), column("Language", ".spec.language")]}));
    }
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "books.library.example.com"},
        "spec": {"group": "library.example.com", "scope": "Namespaced", "versions": all,
            "names": {"plural": "books", "singular": "book", "kind": "Book", "shortNames": ["bk"]}},
    })
    .to_string()
}

fn kubectl(cluster: &Cluster, line: &str) -> Output {
    let mut command = Command::new(&tools::versions("kubectl").first().expect("kubectl is installed").1);
    command.env("KUBECONFIG", cluster.kubeconfig()).env("HOME", cluster.home()).stdin(Stdio::null());
    command.args(line.split_whitespace()).output().unwrap()
}

#[test]
fn a_kind_is_defined_used_and_changed_with_kubectl() {
    kubus_tests::require_clients();
    let cluster = Cluster::up(&["--runtime", "sim", "--nodes", "0"]);
    let run = |line: &str| {
        let output = kubectl(&cluster, line);
        assert!(output.status.success(), "kubectl {line}\n{}{}", text(&output.stdout), text(&output.stderr));
        text(&output.stdout)
    };
    let (first, second) = (cluster.manifest("first.json", &books(1)), cluster.manifest("second.json", &books(2)));
    let book = |name: &str, spec: Value| {
        let book = json!({"apiVersion": "library.example.com/v1", "kind": "Book", "spec": spec,
            "metadata": {"name": name, "namespace": "shelf"}});
        cluster.manifest(&format!("{name}.json"), &book.to_string())
    };
    let (emma, nameless) = (book("emma", json!({"title": "Emma"})), book("nameless", json!({"title": ""})));
    run("create namespace shelf");
    assert_eq!(
        run(&format!("apply -f {first}")),
        "customresourcedefinition.apiextensions.k8s.io/books.library.example.com created\n"
    );
    run("wait --for=condition=Established crd/books.library.example.com");
    assert_eq!(run(&format!("apply -f {emma}")), "book.library.example.com/emma created\n");
    let refused = text(&kubectl(&cluster, &format!("apply -f {nameless}")).stderr);
    assert!(refused.contains("spec.title in body should be at least 1 chars long"), "{refused}");
    let longer = book("emma", json!({"title": "Emma", "pages": 474}));
    assert_eq!(run(&format!("apply -f {longer}")), "book.library.example.com/emma configured\n");

    // The definition grows a version that is stored from now on; what is there already is there in both.
    assert_eq!(
        run(&format!("apply -f {second}")),
        "customresourcedefinition.apiextensions.k8s.io/books.library.example.com configured\n"
    );
    for (line, expected) in [
        // The first one makes kubectl ask again what is served.
        (
            "api-resources --api-group=library.example.com --no-headers",
            "books   bk    library.example.com/v2   true   Book",
        ),
        ("get bk -n shelf --no-headers", "emma   Emma   en"),
        ("get books.v1.library.example.com -n shelf --no-headers", "emma   Emma"),
        ("get books -n shelf -o jsonpath={.items[*].apiVersion}{.items[*].spec}", "library.example.com/v2"),
        ("get book emma -n shelf -o jsonpath={.spec.pages}", "474"),
        ("describe book emma -n shelf", "Language:  en"),
        ("explain book.spec.language", "FIELD: language <string>"),
        ("explain book.spec --api-version=library.example.com/v2", "pages\t<integer>"),
        ("explain book --api-version=library.example.com/v1", "spec\t<Object>"),
    ] {
        let (theirs, ours) = (run(line), cluster.run(line));
        assert!(theirs.contains(expected), "kubectl {line}:\n{theirs}");
        assert_eq!(theirs, ours, "{line}");
    }

    // A namespace takes its custom objects along, and says what it waits for.
    run("patch book emma -n shelf --type=merge -p {\"metadata\":{\"finalizers\":[\"example.com/lent\"]}}");
    run("delete namespace shelf --wait=false");
    let waits = "Some resources are remaining: books.library.example.com has 1 resource instances";
    cluster.wait_for("kubus get namespace shelf -o json", LIMIT, |out| {
        out.contains(waits) && out.contains("example.com/lent in 1 resource instances")
    });
    run("patch book emma -n shelf --type=merge -p {\"metadata\":{\"finalizers\":null}}");
    run("wait --for=delete namespace/shelf --timeout=60s");
    run("delete crd books.library.example.com");
    let unknown = text(&kubectl(&cluster, "get books").stderr);
    assert!(unknown.contains("the server could not find the requested resource"), "{unknown}");
}
