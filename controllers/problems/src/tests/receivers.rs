//! Receivers that change while problems are open.

use super::*;

const OTHER_URL: &str = "http://other.test/path";

fn hook(world: &mut World) -> &mut Receiver {
    world.settings.receivers.get_mut("hook").expect("a receiver")
}

#[test]
fn new_url_gets_the_open_problems_once() {
    let symptoms = [crash("shop", "web")];
    for situation in ["idle", "sending", "no leader"] {
        let mut world = World::new([("hook", receiver(Format::Webhook))]);
        world.run(30, &[crash("shop", "over")]);
        world.run(120, &[]);
        let mut in_flight = Vec::new();
        while in_flight.is_empty() {
            world.observe(&symptoms);
            in_flight = world.plan();
        }
        if situation != "sending" {
            in_flight.drain(..).for_each(|message| world.deliver(message));
        }
        hook(&mut world).url = OTHER_URL.into();
        if situation == "no leader" {
            world.fail_over(CLUSTER);
            world.notifier.configure(world.settings.clone(), &["hook".into()]);
        }
        world.step();
        in_flight.into_iter().for_each(|message| world.deliver(message));
        world.run(300, &symptoms);
        world.run(120, &[]);
        world.accepted.retain(|message| message.receiver.url == OTHER_URL);
        assert_eq!(world.log("hook"), "web warning, web resolved", "{situation}");
    }
}

#[test]
fn same_url_or_a_new_token_repeats_nothing() {
    let mut world = World::new([("hook", receiver(Format::Webhook))]);
    world.run(60, &[crash("shop", "web")]);
    hook(&mut world).token = "rotated".into();
    world.notifier.configure(world.settings.clone(), &["hook".into()]);
    world.run(60, &[crash("shop", "web")]);
    assert_eq!(world.log("hook"), "web warning");
}

#[test]
fn narrowed_receiver_gets_only_the_resolution_of_what_it_has() {
    let wide = Receiver { remind_seconds: Some(120), ..receiver(Format::Webhook) };
    let team = Receiver { namespaces: vec!["bank".into()], ..wide.clone() };
    for (narrow, expected) in [
        (team.clone(), "web warning, web resolved"),
        (Receiver { severity: Severity::Critical, ..wide.clone() }, "web warning, web resolved"),
        // Other people read this one.
        (Receiver { url: OTHER_URL.into(), ..team }, "web warning"),
    ] {
        let mut world = World::new([("hook", wide.clone())]);
        world.run(60, &[crash("shop", "web")]);
        *hook(&mut world) = narrow;
        world.run(300, &[crash("shop", "web"), crash("shop", "db")]);
        world.fail_over(CLUSTER);
        world.run(120, &[]);
        assert_eq!(world.log("hook"), expected);
    }
}

#[test]
fn new_leader_keeps_to_retry_after() {
    let symptoms = [crash("shop", "web")];
    let mut world = World::new([("hook", receiver(Format::Webhook))]);
    world.down.push("hook");
    world.run(30, &symptoms);
    world.down.clear();
    world.now += Duration::from_mins(1);
    let failure = Failure { retry_after: Duration::from_secs(200), ..Failure::default() };
    let message = world.plan().pop().expect("a retry");
    world.notifier.finish(&message, Err(failure), &mut world.tracker.problems, world.now);
    world.fail_over(CLUSTER);
    world.run(200 - STEP_S, &symptoms);
    assert_eq!(world.log("hook"), "");
    world.run(STEP_S, &symptoms);
    assert_eq!(world.log("hook"), "web warning");
}
