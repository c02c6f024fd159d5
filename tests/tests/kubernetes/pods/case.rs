//! Runs the steps of a case on both clusters in lockstep, and collects the differences.

use super::generate::replace;
use super::observation::Observation;
use kubus_tests::cluster::text;
use kubus_tests::https::{Connection, Https, request};
use regex::{Regex, RegexSet};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

/// How long a step waits for its condition, and how long a script may run.
const STEP_TIMEOUT: Duration = Duration::from_secs(240);
/// How long the responses may still differ once both meet the condition. Nodes report status and events with a delay.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(500);
/// The pause after a slow poll, as a multiple of its duration. In an emulated guest, polls would otherwise starve the nodes.
const SLOW_POLL_FACTOR: u32 = 8;
const SLOWEST_POLL: Duration = Duration::from_secs(5);

/// A pod, and what is done with it.
#[derive(Deserialize)]
pub struct Case {
    pub pod: Value,
    /// Steps before the pod is created.
    before: Vec<Step>,
    steps: Vec<Step>,
    /// Steps that run even if another has failed.
    finally: Vec<Step>,
}

/// A request or a script. A GET is repeated until both clusters meet `until` and agree; other steps run once.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// A method and a path. A PATCH is a strategic merge patch.
    request: Option<String>,
    body: Option<Value>,
    /// A script, which runs with the cluster's `KUBECONFIG`.
    shell: Option<String>,
    /// A pattern for [`Observation::matches`].
    until: Option<String>,
    /// The name under which differences are reported. Without one, a step that runs once only has to succeed.
    compare: Option<String>,
    /// A pattern that shows that the pod has not started. It must match on both clusters or on neither.
    skip_rest_if: Option<String>,
}

/// One of the two clusters.
pub struct Target {
    pub client: Https,
    pub kubeconfig: PathBuf,
    /// Holds the `@HOST@` of each pod.
    pub directory: PathBuf,
}

/// What all cases share.
pub struct Comparison {
    /// Kubus and the reference.
    pub targets: [Target; 2],
    pub rewrites: Vec<(Regex, String)>,
    pub known: RegexSet,
    /// The `PATH` of scripts.
    pub path: OsString,
}

/// The result of a case.
#[derive(Default)]
pub struct Outcome {
    pub differences: Vec<String>,
    /// Whether steps were skipped because the pod started on neither cluster, or after a known difference.
    pub is_skipped: bool,
}

impl Comparison {
    pub async fn run(&self, case: &Case) -> Outcome {
        let create = Step {
            request: Some("POST /api/v1/namespaces/default/pods".to_owned()),
            body: Some(case.pod.clone()),
            ..Step::default()
        };
        let mut run = Run::new(self, &case.pod);
        run.steps(case.before.iter().chain([&create]).chain(&case.steps).collect()).await;
        run.steps(case.finally.iter().collect()).await;
        run.outcome
    }

    /// Runs steps that belong to no pod.
    pub async fn set_up(&self, steps: &[Step]) -> Outcome {
        let mut run = Run::new(self, &Value::Null);
        run.steps(steps.iter().collect()).await;
        run.outcome
    }
}

/// One case in progress.
struct Run<'a> {
    comparison: &'a Comparison,
    /// The pod as JSON, which the known differences may refer to.
    pod: String,
    sides: [Side<'a>; 2],
    outcome: Outcome,
}

impl<'a> Run<'a> {
    fn new(comparison: &'a Comparison, pod: &Value) -> Self {
        let sides = comparison.targets.each_ref().map(|target| {
            let host = target.directory.join(pod["metadata"]["name"].as_str().unwrap_or("setup"));
            Side { comparison, target, connection: None, names: [("HOST", host.display().to_string())].into() }
        });
        Self { comparison, pod: pod.to_string(), sides, outcome: Outcome::default() }
    }

    async fn steps(&mut self, steps: Vec<&Step>) {
        for step in steps {
            if !self.step(step).await {
                break;
            }
        }
    }

    /// Returns whether the next step can run.
    async fn step(&mut self, step: &Step) -> bool {
        let name = [&step.compare, &step.request, &step.shell].into_iter().flatten().next().expect("an action");
        let is_repeated = step.request.as_ref().is_some_and(|request| request.starts_with("GET "));
        let until = Regex::new(step.until.as_deref().unwrap_or_default()).expect("a valid pattern");
        let (mut deadline, mut was_met) = (Instant::now() + STEP_TIMEOUT, false);
        // A server may have closed it during a long script.
        self.sides.iter_mut().for_each(|side| side.connection = None);
        let (both, is_met) = loop {
            let polled_at = Instant::now();
            let [ours, theirs] = &mut self.sides;
            let both: [Observation; 2] = tokio::join!(ours.observe(step), theirs.observe(step)).into();
            let is_met = both.iter().all(|side| side.matches(&until));
            if is_met && !std::mem::replace(&mut was_met, true) {
                deadline = Instant::now() + SETTLE_TIMEOUT;
            }
            let is_done = is_met && (step.compare.is_none() || self.unknown(name, &both).is_empty());
            if is_done || !is_repeated || Instant::now() > deadline {
                break (both, is_met);
            }
            tokio::time::sleep((polled_at.elapsed() * SLOW_POLL_FACTOR).clamp(POLL, SLOWEST_POLL)).await;
        };

        let has_succeeded = both.iter().all(|side| matches!(side.code, 0 | 200 | 201));
        let skips = step.skip_rest_if.as_ref().map(|pattern| Regex::new(pattern).expect("a valid pattern"));
        let skips = both.each_ref().map(|side| skips.as_ref().is_some_and(|pattern| side.matches(pattern)));
        let problem = if !is_met {
            Some(format!("timed out; /{until}/ matches: {:?}", both.each_ref().map(|side| side.matches(&until))))
        } else if !is_repeated && step.compare.is_none() && !has_succeeded {
            Some(format!("failed: {:?}", both.each_ref().map(|side| side.text.trim())))
        } else {
            (skips[0] != skips[1]).then(|| format!("the pod starts on one cluster only: {:?}", skips.map(|skip| !skip)))
        };
        let can_go_on = problem.is_none() && !skips[0];
        self.outcome.is_skipped |= skips == [true; 2];
        if let Some(problem) = &problem {
            let line = format!("{name}: {problem}");
            if self.is_known(&line) {
                self.outcome.is_skipped = true;
                return false;
            }
            self.outcome.differences.push(line);
        }
        if problem.is_some() || step.compare.is_some() {
            let unknown = self.unknown(name, &both);
            self.outcome.differences.extend(unknown);
        }
        can_go_on
    }

    fn unknown(&self, name: &str, [ours, theirs]: &[Observation; 2]) -> Vec<String> {
        let lines = ours.differences(theirs).into_iter().map(|difference| format!("{name}: {difference}"));
        lines.filter(|line| !self.is_known(line)).collect()
    }

    fn is_known(&self, line: &str) -> bool {
        self.comparison.known.is_match(&format!("{line} in {}", self.pod))
    }
}

/// One case on one cluster.
struct Side<'a> {
    comparison: &'a Comparison,
    target: &'a Target,
    connection: Option<Connection>,
    /// What this cluster chose for the pod, by the placeholder that replaces it in observations.
    names: BTreeMap<&'static str, String>,
}

impl Side<'_> {
    async fn observe(&mut self, step: &Step) -> Observation {
        let (code, output) = match (&step.request, &step.shell) {
            (Some(line), None) => self.send(line, step.body.as_ref()).await,
            (None, Some(script)) => self.execute(script).await,
            _ => panic!("a step has either a request or a script"),
        };
        let object: Value = serde_json::from_str(&output).unwrap_or_default();
        let chosen = [
            ("UID", "/metadata/uid"),
            ("NODE", "/spec/nodeName"),
            ("HOST_IP", "/status/hostIP"),
            ("POD_IP", "/status/podIP"),
        ];
        for (placeholder, pointer) in chosen.into_iter().filter(|_| object["kind"] == "Pod") {
            self.names.extend(object.pointer(pointer).and_then(Value::as_str).map(|name| (placeholder, name.into())));
        }
        let output = self.names.iter().fold(output, |output, (placeholder, name)| output.replace(name, placeholder));
        let rewrites = self.comparison.rewrites.iter();
        Observation::new(code, rewrites.fold(output, |output, (from, to)| from.replace_all(&output, to).into_owned()))
    }

    async fn send(&mut self, line: &str, body: Option<&Value>) -> (i32, String) {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let body = body.map(|body| replace(body, "@HOST@", &self.names["HOST"]).to_string()).unwrap_or_default();
        let header = match method {
            "PATCH" => "content-type: application/strategic-merge-patch+json",
            _ => "content-type: application/json",
        };
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.target.client.connect().await,
        };
        let response = connection.whole(request(method, path, &[header], body)).await;
        self.connection = Some(connection);
        (response.code.into(), response.text())
    }

    async fn execute(&self, script: &str) -> (i32, String) {
        let script = format!("exec 2>&1; {}", script.replace("@HOST@", &self.names["HOST"]));
        let mut command = tokio::process::Command::new("timeout");
        command.args([&STEP_TIMEOUT.as_secs().to_string(), "sh", "-c", &script]).stdin(Stdio::null());
        command.env("PATH", &self.comparison.path).env("KUBECONFIG", &self.target.kubeconfig);
        let output = command.env("KUBECACHEDIR", self.target.directory.join("cache")).output().await.expect("sh runs");
        (output.status.code().unwrap_or(-1), text(&output.stdout))
    }
}
