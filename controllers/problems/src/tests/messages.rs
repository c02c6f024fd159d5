//! What leaves the cluster, and the settings that decide where to.

use super::*;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

fn request(format: Format, problems: &[&Problem]) -> http::Request<String> {
    let owed = Vec::from_iter(problems.iter().map(|problem| (*problem, Occasion::New)));
    Message::new("r", &receiver(format), CLUSTER, &owed, &Batch::default())
        .requests(Timestamp::UNIX_EPOCH)
        .expect("valid")
        .remove(0)
}

#[test]
fn no_format_has_values_or_output() {
    let diff = json!([{"path": "spec.containers[name=c].env[name=P].value", "before": "hunter1", "after": "hunter2"},
        {"path": "spec.containers[name=c].image", "before": "shop:1", "after": "shop:2"}]);
    let report = json!({"evidence": ["hunter3"], "change": {"diff": diff}, "next": "kubus logs"});
    let report: Report = serde_json::from_value(report).expect("a report");
    let cause = Cause { message: "cannot reach redis://:hunter4@db".into(), ..Cause::default() };
    let finding = Symptom::from_report(&report, &cause, Subject::default(), Circumstances::default()).finding;
    let problem = Problem { finding: Finding { events: vec!["hunter5".into()], ..finding }, ..Problem::default() };
    for format in [Format::Alertmanager, Format::Slack, Format::Ntfy, Format::Webhook] {
        let body = request(format, &[&problem]).into_body();
        assert!(
            !body.contains("hunter") && ["shop:2", "@db", "kubus logs"].iter().all(|part| body.contains(part)),
            "{body}"
        );
    }
}

#[test]
fn chat_text_is_inert_and_limited() {
    let finding = Finding { cause: "``` <!channel> @here &".into(), ..Finding::default() };
    let problem = Problem { finding, ..Problem::default() };
    assert!(request(Format::Slack, &[&problem]).body().contains("''' &lt;!channel&gt; @ here &amp;"));
    let text = request(Format::Ntfy, &[&problem; 500]).into_body();
    assert!(text.len() < 4_096 && text.ends_with("more: kubus problems -A --since 1d"), "{text}");
}

#[test]
fn refusal_and_redirect_fail_without_naming_the_url() {
    for (head, cause, retry_after_s) in
        [("429 X\r\nRetry-After: 7", "429", 7), ("302 X\r\nLocation: /hunter", "redirects", 0)]
    {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://u:hunter%40%2F@{}/hunter", listener.local_addr().expect("an address"));
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let request: String = lines.take_while(|line| !line.is_empty()).collect();
            stream
                .write_all(format!("HTTP/1.1 {head}\r\n\r\nno_channel hunter %2Fhunter dTpodW50ZXJALw==").as_bytes())
                .expect("a response");
            request
        });
        let message =
            Message::new("r", &Receiver { url, ..receiver(Format::Heartbeat) }, CLUSTER, &[], &Batch::default());
        let failure = crate::transport::send(&message).expect_err(head);
        assert!(failure.cause.contains(cause) && !failure.cause.contains("hunter"), "{failure:?}");
        assert!(cause == "redirects" || failure.cause.ends_with(": no_channel … … …"), "{failure:?}");
        assert_eq!(failure.retry_after.as_secs(), retry_after_s);
        assert!(server.join().expect("a request").contains("Basic dTpodW50ZXJALw=="));
    }
}

#[test]
fn unusable_receiver_is_refused_without_naming_the_url() {
    let at = |url: &str| Receiver { url: url.into(), ..receiver(Format::Ntfy) };
    let urls = ["hunter", "ftp://h/hunter", "http://h:99999/hunter", "http://u:hunter/2@h/t", "https://u:hunter@h"];
    let others = [
        Receiver { token: "hunter\nX: y".into(), ..receiver(Format::Slack) },
        Receiver { dashboard_url: Some("https://u:hunter@h".into()), ..receiver(Format::Slack) },
        Receiver { dashboard_url: Some("https://h/dashboard/#/?ticket=hunter".into()), ..receiver(Format::Slack) },
        Receiver { remind_seconds: Some(1), ..receiver(Format::Slack) },
        Receiver { remind_seconds: Some(600), ..receiver(Format::Alertmanager) },
        Receiver { severity: Severity::Info, ..receiver(Format::Heartbeat) },
    ];
    for receiver in urls.map(at).into_iter().chain(others) {
        let error = World::new([("r", receiver.clone())]).settings.check().expect_err(&receiver.url);
        assert!(!error.to_string().contains("hunter"), "{error}");
    }
    assert_eq!(at("https://u:p@[::1]:8/t?k").origin().as_deref(), Some("https://[::1]:8"));
}
