//! Encodes a message in each receiver's protocol. Pure.
//!
//! <https://github.com/prometheus/alertmanager/blob/main/docs/alerts_api.md>,
//! <https://docs.slack.dev/messaging/formatting-message-text/>, <https://docs.ntfy.sh/publish/>

use crate::notifier::BATCH_LIMIT;
use crate::symptom::Symptom;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use jiff::{SignedDuration, Timestamp};
use kubus_problems_types::internal::{Delivery, Format, Problem, Receiver, Severity, Subject};
use kubus_proto::duration::human;
use kubus_proto::path::decode;
use serde_json::{Value, json};

/// How long an alert fires without being repeated. It outlasts a failover.
const ALERT_LIFETIME: SignedDuration = SignedDuration::from_mins(5);
const ALERTS_PATH: &str = "/api/v2/alerts";
/// ntfy turns more than 4,096 bytes into an attachment.
const TEXT_LIMIT_BYTES: usize = 3_600;
const AFFECTED_LIMIT: usize = 3;

pub struct Message {
    pub name: String,
    pub receiver: Receiver,
    pub is_test: bool,
    /// Only what may leave the cluster.
    pub problems: Vec<Problem>,
    cluster: String,
}

impl Message {
    pub fn new(name: &str, receiver: &Receiver, cluster: &str, problems: &[&Problem]) -> Self {
        let outgoing = |problem: &&Problem| {
            let mut copy = Problem::clone(problem).restricted_to(&receiver.namespaces);
            // A new severity would be a new alert.
            if let (Some(Delivery::Open(severity)), Some(_)) = (problem.deliveries.get(name), problem.silenced_until) {
                copy.severity = *severity;
            }
            copy.finding.evidence.clear();
            copy.finding.events.clear();
            copy.deliveries.clear();
            copy
        };
        let problems = problems.iter().map(outgoing).collect();
        Self {
            name: name.to_owned(),
            receiver: receiver.clone(),
            is_test: false,
            problems,
            cluster: cluster.to_owned(),
        }
    }

    pub fn test(name: &str, receiver: &Receiver, cluster: &str, now: Timestamp) -> Self {
        let object = Subject::new("", "Receiver", "", name);
        let problem = Problem {
            id: format!("test-{}", now.as_second()),
            finding: Symptom::plain(object.clone(), "Test", "this is a test; nothing is wrong", "kubus problems -A")
                .finding,
            object,
            severity: receiver.severity,
            began: now,
            diagnosed: now,
            ..Problem::default()
        };
        Self { is_test: true, problems: vec![problem], ..Self::new(name, receiver, cluster, &[]) }
    }

    pub fn requests(&self, now: Timestamp) -> Result<Vec<Request<String>>, http::Error> {
        let Receiver { url, token, format, .. } = &self.receiver;
        let start = |method: &str, url: &str| {
            let request = Request::builder().method(method).uri(url);
            match basic_credentials(url) {
                _ if !token.is_empty() => request.header(AUTHORIZATION, format!("Bearer {token}")),
                Some(credentials) => request.header(AUTHORIZATION, format!("Basic {credentials}")),
                None => request,
            }
        };
        let post =
            |url: &str, body: Value| start("POST", url).header(CONTENT_TYPE, "application/json").body(body.to_string());
        let request = match format {
            Format::Alertmanager => {
                let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
                let url = format!("{}{ALERTS_PATH}{query}", base.trim_end_matches('/').trim_end_matches(ALERTS_PATH));
                let alerts = |batch: &[Problem]| batch.iter().map(|problem| self.alert(problem, now)).collect();
                return self.problems.chunks(BATCH_LIMIT).map(|batch| post(&url, alerts(batch))).collect();
            }
            Format::Webhook => post(url, json!({"cluster": self.cluster, "problems": self.problems})),
            Format::Slack => {
                // Other servers with this protocol ignore `mrkdwn: false`, but none formats a code block.
                let text = format!("{}\n```\n{}\n```", self.title(), self.text(escape_for_slack));
                post(url, json!({"text": text, "unfurl_links": false, "unfurl_media": false}))
            }
            Format::Ntfy => {
                let is_urgent =
                    self.problems.iter().any(|problem| problem.is_open() && problem.severity == Severity::Critical);
                let request = start("POST", url).header(CONTENT_TYPE, "text/plain; charset=utf-8");
                request
                    .header("Title", self.title())
                    .header("Priority", if is_urgent { 4 } else { 3 })
                    .body(self.text(str::to_owned))
            }
            Format::Heartbeat => start("GET", url).body(String::new()),
        };
        Ok(vec![request?])
    }

    /// The labels identify an alert, so the reason, which can change, is an annotation.
    fn alert(&self, problem: &Problem, now: Timestamp) -> Value {
        let Problem { id, object, severity, finding, .. } = problem;
        let without_empty = |mut map: Value| {
            map.as_object_mut().into_iter().for_each(|map| map.retain(|_, value| !value.is_null() && *value != ""));
            map
        };
        let ends = problem.resolved.unwrap_or(now + ALERT_LIFETIME);
        json!({
            "labels": without_empty(json!({"alertname": "KubusProblem", "cluster": self.cluster, "id": id,
                "severity": severity, "namespace": object.namespace, "kind": object.kind, "name": object.name})),
            "annotations": without_empty(json!({"reason": finding.reason, "summary": finding.summary,
                "description": finding.cause, "change": finding.change, "next": finding.next, "affected": affected(problem)})),
            // Alertmanager refuses an alert that ends before it starts, as after a clock was set back.
            "startsAt": problem.began.min(ends),
            "endsAt": ends,
        })
    }

    /// It has no text from workloads, so it needs no escaping.
    fn title(&self) -> String {
        let open = self.problems.iter().filter(|problem| problem.is_open()).count();
        let counts =
            [(open, "new"), (self.problems.len() - open, "resolved")].into_iter().filter(|(count, _)| *count > 0);
        let counts: Vec<String> = counts.map(|(count, state)| format!("{count} {state}")).collect();
        format!("Problems in cluster {}: {}", self.cluster, counts.join(", "))
    }

    fn text(&self, escape: fn(&str) -> String) -> String {
        let mut text = String::new();
        for (index, problem) in self.problems.iter().enumerate() {
            let paragraph = escape(&paragraph(problem));
            if index > 0 && text.len() + paragraph.len() > TEXT_LIMIT_BYTES {
                return format!("{text}And {} more: kubus problems -A --since 1d", self.problems.len() - index);
            }
            text = format!("{text}{}\n\n", &paragraph[..paragraph.floor_char_boundary(TEXT_LIMIT_BYTES)]);
        }
        text.trim_end().to_owned()
    }
}

/// The user and password of a URL. ureq would send them without decoding their percent escapes.
pub fn basic_credentials(url: &str) -> Option<String> {
    let uri: http::Uri = url.parse().ok()?;
    let (credentials, _) = uri.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    Some(STANDARD.encode(format!("{}:{}", decode(user), decode(password))))
}

fn escape_for_slack(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('`', "'");
    ["all", "channel", "everyone", "here"]
        .iter()
        .fold(text, |text, group| text.replace(&format!("@{group}"), &format!("@ {group}")))
}

fn affected(problem: &Problem) -> Option<String> {
    let mut others = problem.affected.iter().filter(|subject| **subject != problem.object);
    let names: Vec<String> = others.by_ref().take(AFFECTED_LIMIT).map(Subject::with_namespace).collect();
    let more = if others.next().is_some() { " and more" } else { "" };
    (!names.is_empty()).then(|| format!("{}{more}", names.join(", ")))
}

fn paragraph(problem: &Problem) -> String {
    let Problem { id, finding, began, .. } = problem;
    let headline = format!("{}: {} (problem {id})", problem.object.with_namespace(), finding.reason);
    if let Some(ended) = problem.resolved.and(problem.ended) {
        let lasted = human(ended.duration_since(*began).as_secs());
        return format!("RESOLVED {headline}\nIt began at {began:.0} and lasted {lasted}\nCause: {}", finding.cause);
    }
    let details = [
        ("", (finding.summary != finding.cause).then(|| finding.summary.clone())),
        ("Cause: ", Some(finding.cause.clone())),
        ("Change: ", finding.change.clone()),
        ("Affects: ", affected(problem)),
        ("Next: ", finding.next.clone()),
    ];
    let lines: String = details.into_iter().filter_map(|(label, text)| Some(format!("\n{label}{}", text?))).collect();
    format!("{} {headline}{lines}", problem.severity.as_str().to_uppercase())
}
