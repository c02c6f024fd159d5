//! The dashboard's pure modules, run in a signed-in page and compared with the Rust code that they must agree with.

use super::browser::Browser;
use serde_json::Value;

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
