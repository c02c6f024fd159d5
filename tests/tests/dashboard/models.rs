//! The dashboard's pure modules, run in a signed-in page and compared with the Rust code that they must agree with.

use super::browser::Browser;
use kubus_proto::rollout::{self, State};
use serde_json::{Value, json};

/// Evaluates `expression`, in which `model` is the page's instance of a module and `input` is the given value.
pub fn evaluate(browser: &Browser, module: &str, input: &Value, expression: &str) -> Value {
    browser.script(&format!(
        "const input = {input};
         return import(new URL('model/{module}', document.querySelector('script[type=module]').src))
            .then((model) => {expression})"
    ))
}

pub fn edges_follow_the_table_of_references(browser: &Browser) {
    let objects: Vec<Value> = serde_json::from_str(include_str!("references.json")).expect("objects");
    let targets = "[...new Set(model.edgesOf(input, []).map(([, to]) => model.idOf(to) + (to.optional ? '?' : '')))]";
    for object in objects {
        let found = evaluate(browser, "relations.js", &object, &format!("{targets}.sort()"));
        assert_eq!(found, object["expected"], "{}", object["kind"]);
    }
}

/// The badge counts ready pods. So it does not show an unobserved spec, `minReadySeconds`, or the old pods of a
/// StatefulSet or DaemonSet, which may stay on purpose.
pub fn workload_is_green_once_its_rollout_is_complete(browser: &Browser) {
    for (kind, total, updated, ready, text) in [
        ("Deployment", 2, 2, 2, "2/2 ready"),
        ("Deployment", 2, 2, 1, "1/2 ready"),
        ("Deployment", 1, 1, 1, "1/2 ready"),
        ("Deployment", 2, 0, 2, "2/2 ready, updating"),
        ("Deployment", 3, 1, 2, "2/2 ready, updating"),
        ("Deployment", 3, 2, 3, "3/2 ready, updating"),
        ("StatefulSet", 2, 2, 2, "2/2 ready"),
        ("StatefulSet", 2, 1, 1, "1/2 ready"),
        ("DaemonSet", 2, 2, 2, "2/2 ready"),
        ("DaemonSet", 2, 1, 0, "0/2 ready"),
    ] {
        let status = match kind {
            "DaemonSet" => json!({"observedGeneration": 1, "desiredNumberScheduled": total,
                "updatedNumberScheduled": updated, "numberReady": ready, "numberAvailable": ready}),
            _ => json!({"observedGeneration": 1, "replicas": total,
                "updatedReplicas": updated, "readyReplicas": ready, "availableReplicas": ready}),
        };
        let workload = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"generation": 1},
            "spec": {"replicas": 2}, "status": status});
        let badge = evaluate(browser, "status.js", &workload, "model.statusOf(input)");
        let is_complete = matches!(rollout::state(kind, &workload), Ok(State::Complete(_)));
        assert_eq!(badge["text"], text, "{workload}");
        assert_eq!(badge["tone"] == "good", is_complete, "{workload}");
    }
}
