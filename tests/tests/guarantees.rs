//! What Kubernetes promises to every client, asked of three apiservers through two gateways. Each promise names the
//! place that makes it, and is kept in a namespace of its own; all are tried at the same time.
#![allow(clippy::unwrap_used)]

use futures::future::{BoxFuture, join_all};
use kubus_tests::Cluster;
use kubus_tests::https::{Answer, Connection, Http, Https, request};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long a controller may take over what a promise waits for.
const LIMIT: Duration = Duration::from_secs(60);

/// A namespace for one promise, and both ways to it.
#[derive(Clone)]
struct Place {
    gateways: [Https; 2],
    namespace: String,
}

/// A promise and how it is tried.
type Promise = (&'static str, fn(Place) -> BoxFuture<'static, ()>);

macro_rules! promises {
    ($($name:ident),* $(,)?) => { &[$((stringify!($name), |place| Box::pin($name(place)))),*] };
}

const PROMISES: &[Promise] = promises![
    every_watcher_hears_every_change_once_and_in_order,
    a_watch_resumes_after_any_revision,
    a_list_is_of_one_moment,
    pages_are_of_one_moment,
    whoever_reads_sees_what_was_answered_before,
    no_update_is_lost_between_writers,
    a_quota_is_never_exceeded,
    finalizers_hold_an_object_until_the_last_is_taken_off,
    dependents_go_after_their_owner,
    dependents_go_before_their_owner,
    dependents_are_left_behind,
    an_owner_is_in_the_namespace_of_its_dependents,
    generated_names_are_unique,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubernetes_promises_are_kept() {
    let size = ["--control-planes", "3", "--gateways", "2", "--runtime", "sim", "--nodes", "0"];
    let cluster = Cluster::up(&size);
    let gateways = [cluster.https(1).over(Http::Two), cluster.https(2)];
    let tried = PROMISES.iter().map(|(name, promise)| {
        let place = Place { gateways: gateways.clone(), namespace: name.replace('_', "-") };
        async move {
            let began = Instant::now();
            let namespace = json!({"metadata": {"name": place.namespace}});
            place.gateways[0].create("/api/v1/namespaces", &namespace).await;
            let kept = tokio::spawn(promise(place)).await.is_ok();
            println!("{name}: {kept} after {:.1} s", began.elapsed().as_secs_f32());
            (!kept).then_some(*name)
        }
    });
    let broken: Vec<&str> = join_all(tried).await.into_iter().flatten().collect();
    assert!(broken.is_empty(), "broken: {broken:?}\n{}", cluster.logs());
}

impl Place {
    /// The path of a collection here.
    fn path(&self, plural: &str) -> String {
        format!("/api/v1/namespaces/{}/{plural}", self.namespace)
    }

    /// A client of its own, by turns of either gateway.
    async fn client(&self, number: usize) -> Client {
        Client { connection: self.gateways[number % 2].connect().await }
    }
}

struct Client {
    connection: Connection,
}

impl Client {
    async fn send(&mut self, method: &str, path: &str, body: &Value) -> Answer {
        let patch = "content-type: application/merge-patch+json";
        let header = if method == "PATCH" { patch } else { "content-type: application/json" };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.connection.whole(request(method, path, &[header], body)).await
    }

    /// The same, where it must succeed.
    async fn ok(&mut self, method: &str, path: &str, body: &Value) -> Value {
        let answer = self.send(method, path, body).await;
        assert!(answer.code < 300, "{method} {path}: {}", answer.text());
        answer.json()
    }

    async fn get(&mut self, path: &str) -> Value {
        self.ok("GET", path, &Value::Null).await
    }

    /// Asks until the answer is as wanted, and gives it.
    async fn until(&mut self, path: &str, wanted: impl Fn(&Answer) -> bool) -> Answer {
        let deadline = Instant::now() + LIMIT;
        loop {
            let answer = self.send("GET", path, &Value::Null).await;
            if wanted(&answer) {
                return answer;
            }
            assert!(Instant::now() < deadline, "{path} stays as it is: {}", answer.text());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn until_gone(&mut self, path: &str) {
        self.until(path, |answer| answer.code == 404).await;
    }
}

/// Nothing of this kind is in a namespace that the test has not put there.
fn secret(name: &str, value: usize) -> Value {
    json!({"metadata": {"name": name, "annotations": {"number": value.to_string()}}})
}

fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).expect("a resourceVersion")
}

/// The number that a writer left in a Secret.
fn number(secret: &Value) -> usize {
    secret["metadata"]["annotations"]["number"].as_str().and_then(|text| text.parse().ok()).expect("a number")
}

/// Four writers make, change and delete Secrets at the same time; gives type and revision of every change as answered.
async fn write_history(place: &Place) -> BTreeMap<u64, (&'static str, String)> {
    let writers = (0..4).map(|writer| async move {
        let mut client = place.client(writer).await;
        let mut answered = Vec::new();
        for round in 0..5 {
            let name = format!("s-{writer}-{round}");
            let path = format!("{}/{name}", place.path("secrets"));
            let made = client.ok("POST", &place.path("secrets"), &secret(&name, 0)).await;
            answered.push((revision(&made), ("ADDED", name.clone())));
            for value in 1..3 {
                let changed = client.ok("PATCH", &path, &secret(&name, value)).await;
                answered.push((revision(&changed), ("MODIFIED", name.clone())));
            }
            if round % 2 == 0 {
                client.ok("DELETE", &path, &Value::Null).await;
            }
        }
        answered
    });
    join_all(writers).await.into_iter().flatten().collect()
}

/// The next events of a watch, as type, name and revision.
async fn events(lines: &mut kubus_tests::https::Lines, count: usize) -> Vec<(String, String, u64)> {
    let mut heard = Vec::new();
    while heard.len() < count {
        let event = lines.next().await.expect("the watch goes on");
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        heard.push((text(&event["type"]), text(&event["object"]["metadata"]["name"]), revision(&event["object"])));
    }
    heard
}

/// Changes a history has: what was answered, and twelve deletions.
const CHANGES: usize = 4 * 5 * 3 + 4 * 3;

/// A watch tells every change after the list's revision, each once, in the order they were made.
/// <https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes>
async fn every_watcher_hears_every_change_once_and_in_order(place: Place) {
    let list = place.client(0).await.get(&place.path("secrets")).await;
    let path = format!("{}?watch=true&resourceVersion={}", place.path("secrets"), revision(&list));
    let mut watches = Vec::new();
    for number in 0..4 {
        watches.push(place.gateways[number % 2].watch(&path, &[]).await);
    }
    let answered = write_history(&place).await;
    let mut stories = BTreeSet::new();
    for watch in &mut watches {
        let heard = events(watch, CHANGES).await;
        assert!(heard.windows(2).all(|pair| pair[0].2 < pair[1].2), "not in order: {heard:?}");
        let (deleted, written): (Vec<_>, Vec<_>) = heard.iter().partition(|(kind, ..)| kind == "DELETED");
        let written: BTreeMap<u64, (&str, String)> =
            written.into_iter().map(|(kind, name, at)| (*at, (kind.as_str(), name.clone()))).collect();
        assert_eq!(written, answered);
        assert_eq!(deleted.len(), 12);
        stories.insert(heard);
    }
    assert_eq!(stories.len(), 1, "all watchers hear the same");
}

/// A client that was cut off goes on from the last resourceVersion it has seen, whichever that is, and misses nothing.
/// <https://kubernetes.io/docs/reference/using-api/api-concepts/#the-resourceversion-parameter>
async fn a_watch_resumes_after_any_revision(place: Place) {
    let list = place.client(0).await.get(&place.path("secrets")).await;
    let begin = revision(&list);
    write_history(&place).await;
    let path = |from: u64| format!("{}?watch=true&resourceVersion={from}", place.path("secrets"));
    let whole = events(&mut place.gateways[0].watch(&path(begin), &[]).await, CHANGES).await;
    for (i, (.., at)) in whole.iter().enumerate().step_by(7) {
        let mut resumed = place.gateways[i % 2].watch(&path(*at), &[]).await;
        assert_eq!(events(&mut resumed, CHANGES - i - 1).await, whole[i + 1..], "after {at}");
    }
}

/// Names of the Secrets that [`write_in_turn`] writes.
const IN_TURN: [&str; 4] = ["a", "b", "c", "d"];

/// Writes 1 to the first Secret, then to the second and so on, then 2 and so on, so that at any moment no Secret is ahead
/// of one before it, nor more than one behind.
async fn write_in_turn(place: &Place, rounds: usize) {
    let mut client = place.client(0).await;
    for round in 1..=rounds {
        for name in IN_TURN {
            let path = format!("{}/{name}", place.path("secrets"));
            client.ok("PATCH", &path, &secret(name, round)).await;
        }
    }
}

async fn create_in_turn(place: &Place) {
    let mut client = place.client(0).await;
    for name in IN_TURN {
        client.ok("POST", &place.path("secrets"), &secret(name, 0)).await;
    }
}

fn assert_untorn(numbers: &[usize]) {
    let (first, last) = (numbers[0], numbers[numbers.len() - 1]);
    let falls = numbers.windows(2).all(|pair| pair[0] >= pair[1]);
    assert!(falls && first <= last + 1, "objects of different moments: {numbers:?}");
}

/// A list shows its collection as it was at the list's resourceVersion, whatever is written meanwhile.
/// <https://kubernetes.io/docs/reference/using-api/api-concepts/#resourceversion-in-metadata>
async fn a_list_is_of_one_moment(place: Place) {
    create_in_turn(&place).await;
    let writing = write_in_turn(&place, 25);
    let readers = (0..4).map(|reader| {
        let place = place.clone();
        async move {
            let mut client = place.client(reader).await;
            let from = if reader < 2 { "" } else { "?resourceVersion=0" };
            for _ in 0..25 {
                let list = client.get(&format!("{}{from}", place.path("secrets"))).await;
                let items = list["items"].as_array().unwrap();
                // Any apiserver answers from what it has, which may be from before the Secrets were there.
                if items.len() < IN_TURN.len() && reader >= 2 {
                    continue;
                }
                assert_untorn(&items.iter().map(number).collect::<Vec<_>>());
                assert!(items.iter().all(|item| revision(item) <= revision(&list)));
            }
        }
    });
    tokio::join!(writing, join_all(readers));
}

/// All pages of a list are of the moment of the first one.
/// <https://kubernetes.io/docs/reference/using-api/api-concepts/#retrieving-large-results-sets-in-chunks>
async fn pages_are_of_one_moment(place: Place) {
    create_in_turn(&place).await;
    let reading = async {
        let mut clients = [place.client(0).await, place.client(1).await];
        for _ in 0..10 {
            let (mut next, mut moments, mut numbers) = (String::new(), BTreeSet::new(), Vec::new());
            for page in 0.. {
                let path = format!("{}?limit=1{next}", place.path("secrets"));
                let list = clients[page % 2].get(&path).await;
                moments.insert(revision(&list));
                numbers.extend(list["items"].as_array().unwrap().iter().map(number));
                match list["metadata"]["continue"].as_str().filter(|token| !token.is_empty()) {
                    Some(token) => next = format!("&continue={token}"),
                    None => break,
                }
            }
            assert_eq!((moments.len(), numbers.len()), (1, IN_TURN.len()));
            assert_untorn(&numbers);
        }
    };
    tokio::join!(write_in_turn(&place, 20), reading);
}

/// Without a resourceVersion a read is of the newest state, whoever wrote it and whoever answers.
/// <https://kubernetes.io/docs/reference/using-api/api-concepts/#semantics-for-get-and-list>
async fn whoever_reads_sees_what_was_answered_before(place: Place) {
    create_in_turn(&place).await;
    let (mut writer, mut reader) = (place.client(0).await, place.client(1).await);
    let path = format!("{}/a", place.path("secrets"));
    for value in 1..30 {
        let written = revision(&writer.ok("PATCH", &path, &secret("a", value)).await);
        assert_eq!(number(&reader.get(&path).await), value);
        assert!(revision(&reader.get(&place.path("secrets")).await) >= written);
        let not_older = format!("{path}?resourceVersion={written}");
        assert_eq!(number(&reader.get(&not_older).await), value);
    }
}

/// An update made from an older version is refused with 409, so that of clients who read, change and replace an object
/// none undoes the work of another.
/// <https://github.com/kubernetes/community/blob/master/contributors/devel/sig-architecture/api-conventions.md#concurrency-control-and-consistency>
async fn no_update_is_lost_between_writers(place: Place) {
    const WRITERS: usize = 8;
    const EACH: usize = 8;
    create_in_turn(&place).await;
    let path = &format!("{}/a", place.path("secrets"));
    let writers = (0..WRITERS).map(|writer| {
        let place = &place;
        async move {
            let mut client = place.client(writer).await;
            let mut refused = 0;
            for _ in 0..EACH {
                loop {
                    let mut object = client.get(path).await;
                    object["metadata"]["annotations"]["number"] = json!((number(&object) + 1).to_string());
                    let answer = client.send("PUT", path, &object).await;
                    if answer.code == 200 {
                        break;
                    }
                    assert_eq!((answer.code, &answer.json()["reason"]), (409, &json!("Conflict")));
                    refused += 1;
                }
            }
            refused
        }
    });
    let refused: usize = join_all(writers).await.into_iter().sum();
    println!("{refused} updates were refused and made again");
    assert_eq!(number(&place.client(0).await.get(path).await), WRITERS * EACH);
}

/// What would exceed a quota is refused with 403, however many ask at the same time.
/// <https://kubernetes.io/docs/concepts/policy/resource-quotas/>
async fn a_quota_is_never_exceeded(place: Place) {
    let mut admin = place.client(0).await;
    let quota = json!({"metadata": {"name": "few"}, "spec": {"hard": {"count/secrets": "10"}}});
    admin.ok("POST", &place.path("resourcequotas"), &quota).await;
    let creates = (0..100).map(|i| {
        let place = &place;
        async move { place.client(i).await.send("POST", &place.path("secrets"), &secret(&format!("s-{i}"), i)).await }
    });
    let answers = join_all(creates).await;
    let (made, refused): (Vec<_>, Vec<_>) = answers.iter().partition(|answer| answer.code == 201);
    assert_eq!(made.len(), 10);
    for answer in refused {
        assert!(answer.code == 403 && answer.text().contains("exceeded quota: few"), "{}", answer.text());
    }
    assert_eq!(admin.get(&place.path("secrets")).await["items"].as_array().unwrap().len(), 10);
    let counted = |answer: &Answer| answer.json()["status"]["used"]["count/secrets"] == "10";
    admin.until(&format!("{}/few", place.path("resourcequotas")), counted).await;
}

/// An object with finalizers is marked and stays until the last of them is taken off; none can be added by then.
/// <https://kubernetes.io/docs/concepts/overview/working-with-objects/finalizers/#how-finalizers-work>
async fn finalizers_hold_an_object_until_the_last_is_taken_off(place: Place) {
    let mut client = place.client(1).await;
    let mut held = secret("held", 0);
    held["metadata"]["finalizers"] = json!(["example.com/one", "example.com/two"]);
    client.ok("POST", &place.path("secrets"), &held).await;
    let path = format!("{}/held", place.path("secrets"));
    client.ok("DELETE", &path, &Value::Null).await;
    let finalizers = |names: &[&str]| json!({"metadata": {"finalizers": names}});
    let more = client.send("PATCH", &path, &finalizers(&["example.com/one", "example.com/three"])).await;
    assert_eq!(more.code, 422);
    let words = "metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted";
    assert!(more.text().contains(words), "{}", more.text());
    let left = client.ok("PATCH", &path, &finalizers(&["example.com/two"])).await;
    assert!(left["metadata"]["deletionTimestamp"].is_string());
    client.get(&path).await;
    client.ok("PATCH", &path, &finalizers(&[])).await;
    assert_eq!(client.send("GET", &path, &Value::Null).await.code, 404);
}

/// An owner and a dependent that a finalizer holds; gives their paths.
async fn owner_and_dependent(place: &Place, client: &mut Client) -> [String; 2] {
    let owner = client.ok("POST", &place.path("secrets"), &secret("owner", 0)).await;
    let mut dependent = secret("dependent", 0);
    dependent["metadata"]["finalizers"] = json!(["example.com/hold"]);
    dependent["metadata"]["ownerReferences"] = json!([{"apiVersion": "v1", "kind": "Secret", "name": "owner",
        "uid": owner["metadata"]["uid"], "blockOwnerDeletion": true}]);
    client.ok("POST", &place.path("secrets"), &dependent).await;
    ["owner", "dependent"].map(|name| format!("{}/{name}", place.path("secrets")))
}

fn policy(name: &str) -> Value {
    json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": name})
}

fn is_going(answer: &Answer) -> bool {
    answer.json()["metadata"]["deletionTimestamp"].is_string()
}

/// In background deletion the owner goes at once and its dependents are cleaned up later.
/// <https://kubernetes.io/docs/concepts/architecture/garbage-collection/#background-deletion>
async fn dependents_go_after_their_owner(place: Place) {
    let mut client = place.client(0).await;
    let [owner, dependent] = owner_and_dependent(&place, &mut client).await;
    client.ok("DELETE", &owner, &policy("Background")).await;
    assert_eq!(client.send("GET", &owner, &Value::Null).await.code, 404);
    client.until(&dependent, is_going).await;
    client.ok("PATCH", &dependent, &json!({"metadata": {"finalizers": null}})).await;
    client.until_gone(&dependent).await;
}

/// In foreground deletion the owner is marked, and goes after the dependents that block it.
/// <https://kubernetes.io/docs/concepts/architecture/garbage-collection/#foreground-deletion>
async fn dependents_go_before_their_owner(place: Place) {
    let mut client = place.client(1).await;
    let [owner, dependent] = owner_and_dependent(&place, &mut client).await;
    let marked = client.ok("DELETE", &owner, &policy("Foreground")).await;
    assert_eq!(marked["metadata"]["finalizers"], json!(["foregroundDeletion"]));
    client.until(&dependent, is_going).await;
    assert!(is_going(&client.send("GET", &owner, &Value::Null).await), "it waits");
    client.ok("PATCH", &dependent, &json!({"metadata": {"finalizers": null}})).await;
    client.until_gone(&owner).await;
    client.until_gone(&dependent).await;
}

/// Dependents can be told to stay, and are nobody's then.
/// <https://kubernetes.io/docs/concepts/architecture/garbage-collection/#orphaned-dependents>
async fn dependents_are_left_behind(place: Place) {
    let mut client = place.client(0).await;
    let [owner, dependent] = owner_and_dependent(&place, &mut client).await;
    client.ok("DELETE", &owner, &policy("Orphan")).await;
    client.until_gone(&owner).await;
    let left = client.get(&dependent).await;
    assert_eq!(
        (left["metadata"].get("ownerReferences"), left["metadata"].get("deletionTimestamp")),
        (None, None),
        "{left}"
    );
}

/// A reference to an owner in another namespace counts as one to nobody: the dependent goes, and an event says why.
/// <https://kubernetes.io/docs/concepts/overview/working-with-objects/owners-dependents/#owner-references-in-object-specifications>
async fn an_owner_is_in_the_namespace_of_its_dependents(place: Place) {
    let mut client = place.client(1).await;
    let default = "/api/v1/namespaces/default/secrets";
    let owner = client.ok("POST", default, &secret("owner-elsewhere", 0)).await;
    let uid = owner["metadata"]["uid"].clone();
    // Whoever judges it must have heard of the owner, as of one that has a dependent where it is.
    let of = |name: &str| {
        let mut dependent = secret(name, 0);
        dependent["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "Secret", "name": "owner-elsewhere", "uid": uid}]);
        dependent
    };
    client.ok("POST", &place.path("secrets"), &of("stray")).await;
    client.until_gone(&format!("{}/stray", place.path("secrets"))).await;
    assert_eq!(client.send("GET", &format!("{default}/owner-elsewhere"), &Value::Null).await.code, 200);
    let said = format!("{}?fieldSelector=reason%3DOwnerRefInvalidNamespace", place.path("events"));
    let told = |answer: &Answer| answer.json()["items"].as_array().is_some_and(|items| !items.is_empty());
    client.until(&said, told).await;
}

/// The server makes a unique name of `generateName`; another one where it is taken.
/// <https://kubernetes.io/docs/reference/using-api/api-concepts/#generated-values>
async fn generated_names_are_unique(place: Place) {
    let creates = (0..8).map(|creator| {
        let place = &place;
        async move {
            let mut client = place.client(creator).await;
            let mut names = Vec::new();
            for _ in 0..12 {
                let nameless = json!({"metadata": {"generateName": "made-"}});
                let made = client.ok("POST", &place.path("secrets"), &nameless).await;
                names.push(made["metadata"]["name"].as_str().unwrap().to_owned());
            }
            names
        }
    });
    let names: Vec<String> = join_all(creates).await.into_iter().flatten().collect();
    assert!(names.iter().all(|name| name.len() == "made-".len() + 5));
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
}
