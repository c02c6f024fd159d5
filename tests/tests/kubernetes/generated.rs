//! Generates a CRD and requests for it, as a group of `requests.yaml`.
//!
//! Each field of the CRD has a random schema and an object of its own. The objects are stored before the schemas apply,
//! so updates exercise ratcheting, pruning and defaulting too.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

const FIELDS: usize = 60;
const DEPTH: u8 = 2;
/// Creates, merge patches and applies of each field.
const ROUNDS: usize = 2;
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// Schemas without children. Each has valid and invalid values in its `example`.
const LEAVES: &str = r#"
- {type: string, maxLength: 2, example: ["", éé, abc]}
- {type: string, pattern: ^a, default: a, example: [ab, b]}
- {type: string, enum: [a, b], example: [a, c]}
- {type: string, format: date, example: ["2024-02-29", "2023-02-29"]}
- {type: integer, minimum: 0, maximum: 10, exclusiveMaximum: true, example: [0, 9, 10, -1]}
- {type: integer, default: 1, x-kubernetes-validations: [{rule: self < 5}], example: [4, 5]}
- {type: number, multipleOf: 2, example: [2, 3, 2.5]}
- {type: boolean, nullable: true, example: [true, false]}
- {x-kubernetes-int-or-string: true, example: [1, a, 1.5]}
- {type: array, x-kubernetes-list-type: set, items: {type: string}, example: [[], [a, b], [a, a]]}
- {x-kubernetes-preserve-unknown-fields: true, example: [1, {a: {b: 1}}]}
- {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true,
   example: [{apiVersion: v1, kind: K, metadata: {name: a, odd: 1}}, {kind: K}]}
"#;

struct Generator {
    random: StdRng,
    leaves: Vec<Value>,
}

impl Generator {
    fn schema(&mut self, depth: u8) -> Value {
        if depth == 0 || self.random.random_ratio(1, 3) {
            return self.leaves.choose(&mut self.random).expect("a leaf").clone();
        }
        let (a, b) = (self.schema(depth - 1), self.schema(depth - 1));
        let key = json!({"type": "string", "example": ["a", "b", "c", "d"]});
        let choices = [
            json!({"type": "array", "maxItems": 2, "items": a}),
            json!({"type": "array", "maxItems": 3, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["key"],
                "items": {"type": "object", "required": ["key"], "properties": {"key": key, "a": a}}}),
            json!({"type": "object", "maxProperties": 2, "additionalProperties": a}),
            json!({"type": "object", "properties": {"a": a, "b": b}, "required": ["a"]}),
            json!({"type": "object", "properties": {"a": a, "b": b}, "x-kubernetes-map-type": "atomic"}),
            json!({"type": "object", "properties": {"a": a, "b": b}, PRESERVE: true}),
        ];
        choices.choose(&mut self.random).expect("a schema").clone()
    }

    /// A value that mostly has the shape of `schema`.
    fn value(&mut self, schema: &Value) -> Value {
        if self.random.random_ratio(1, 15) {
            return [Value::Null, json!(7), json!("z")].choose(&mut self.random).expect("a value").clone();
        }
        let count = self.random.random_range(0..4);
        if let Some(examples) = schema["example"].as_array() {
            examples.choose(&mut self.random).expect("an example").clone()
        } else if let Some(properties) = schema["properties"].as_object() {
            let mut fields: Map<_, _> =
                properties.iter().map(|(name, inner)| (name.clone(), self.value(inner))).collect();
            fields.retain(|_, _| self.random.random_ratio(9, 10));
            fields.extend(self.random.random_ratio(1, 8).then(|| ("odd".to_owned(), json!(1))));
            fields.into()
        } else if schema["type"] == "array" {
            (0..count).map(|_| self.value(&schema["items"])).collect()
        } else {
            ["a", "b", "c"][..count].iter().map(|name| (*name, self.value(&schema["additionalProperties"]))).collect()
        }
    }
}

pub fn group(seed: u64) -> Value {
    let leaves = serde_saphyr::from_str(LEAVES).expect("valid YAML");
    let mut generator = Generator { random: StdRng::seed_from_u64(seed), leaves };
    let (mut properties, mut before, mut after) = (json!({"free": {"type": "integer"}}), Vec::new(), Vec::new());
    for number in 0..FIELDS {
        let schema = generator.schema(DEPTH);
        // The known differences go by these names.
        let field = format!("{}{number}", if schema.to_string().contains(PRESERVE) { "open" } else { "closed" });
        let mut object = |name: &str| json!({"metadata": {"name": name}, "spec": {&field: generator.value(&schema)}});
        let path = format!("THINGS/{field}?dryRun=All");
        before.push(json!(["create", "THINGS", object(&field)]));
        after.extend([json!(["GET", path, null]), json!(["merge-patch", path, {"spec": {"free": 1}}])]);
        for _ in 0..ROUNDS {
            after.push(json!(["create", "THINGS?dryRun=All", object("new")]));
            after.push(json!(["merge-patch", path, object(&field)]));
            after.push(json!(["apply", format!("{path}&force=true"), object(&field)]));
        }
        properties[&field] = schema;
    }
    let change = vec![
        json!(["schema", "THINGS", {"type": "object", "properties": properties}]),
        json!(["create", "THINGS?dryRun=All", {"metadata": {"name": "new"}, "spec": {"free": "text"}}]),
    ];
    let steps = [before, change, after].concat();
    json!({"name": "generated", "schema": {"type": "object", PRESERVE: true}, "steps": steps})
}
