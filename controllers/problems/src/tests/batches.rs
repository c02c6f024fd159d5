//! Large incidents, and receivers that refuse messages.

use super::*;
use crate::batch::Refusal;
use serde_json::Value;

fn incident(count: usize, cause: &str) -> Vec<Symptom> {
    let mut symptoms = Vec::from_iter((0..count).map(|number| crash("shop", &format!("w{number}"))));
    symptoms.iter_mut().for_each(|symptom| symptom.finding.cause = cause.to_owned());
    symptoms
}

/// Ten minutes with a receiver that refuses some bodies.
fn deliver(receiver: Receiver, symptoms: &[Symptom], refuses: fn(&str) -> bool) -> World {
    let mut world = World::new([("r", receiver)]);
    for _ in 0..600 / STEP_S {
        world.observe(symptoms);
        for message in world.plan() {
            if message.requests(world.now).expect("valid").iter().any(|request| refuses(request.body())) {
                let failure = Failure { cause: "hunter".into(), refusal: Refusal::Content, ..Failure::default() };
                world.notifier.finish(&message, Err(failure), &mut world.tracker.problems, world.now);
            } else {
                world.deliver(message);
            }
        }
    }
    world
}

#[test]
fn messages_fit_the_published_limits_and_name_each_problem_once() {
    let services = [
        (Format::Slack, "api/webhooks/1/k/slack?wait=true", 2_000),
        (Format::Slack, "k", 4_000),
        (Format::Ntfy, "t", 4_096),
    ];
    for (format, path, limit) in services {
        for (count, cause) in [(8, "x".repeat(300)), (3, "&".repeat(400)), (40, "€".repeat(130))] {
            let receiver = Receiver {
                url: format!("http://receiver.test/{path}"),
                cluster_name: "c".repeat(63),
                dashboard_url: Some(format!("https://{}", "h".repeat(250))),
                ..receiver(format)
            };
            let world = deliver(receiver, &incident(count, &cause), |_| false);
            let text = |body: String| {
                body.parse::<Value>().map_or(body, |json| json["text"].as_str().expect("a text").to_owned())
            };
            let texts = Vec::from_iter(world.accepted.iter().map(body).map(text));
            assert!(texts.len() <= 8 && texts.iter().all(|text| text.len() <= limit), "{texts:#?}");
            let all = texts.concat();
            assert!((0..count).all(|number| all.matches(&format!("/w{number} in shop:")).count() == 1), "{all}");
            assert!(count > 8 || all.matches("Cause: ").count() == count, "{all}");
        }
    }
}

#[test]
fn refused_batch_shrinks_until_everything_arrives() {
    for format in [Format::Slack, Format::Ntfy, Format::Webhook, Format::Alertmanager] {
        let world = deliver(receiver(format), &incident(12, &"x".repeat(300)), |body| body.len() > 1_200);
        assert!(world.tracker.problems.iter().all(|problem| problem.deliveries["r"] != Delivery::Pending));
        assert!(world.received("r").all(|problem| problem.finding.cause.len() == 300), "{format:?}");
        assert_eq!(world.notifier.statuses["r"].error, None);
    }
}

#[test]
fn problem_that_is_too_long_alone_arrives_without_details() {
    let world = deliver(receiver(Format::Ntfy), &incident(2, &"x".repeat(300)), |body| body.len() > 200);
    assert_eq!(world.log("r"), "w0 warning, w1 warning");
}

#[test]
fn problem_that_is_always_refused_blocks_no_other() {
    let world = deliver(receiver(Format::Slack), &incident(4, "m"), |body| body.contains("/w0"));
    assert_eq!(world.log("r"), "w1 warning, w2 warning, w3 warning, r warning");
    assert_eq!(world.tracker.problems[0].deliveries["r"], Delivery::Pending);
    assert!(world.accepted.iter().all(|message| !body(message).contains("hunter")), "a response was passed on");
}
