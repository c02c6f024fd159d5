//! Tests of CRD defaulting, validation and status.

use super::*;
use jiff::Timestamp;
use kubus_schema::causes::Causes;

fn render_farm() -> Value {
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "renderfarms.studio.example.com"},
        "spec": {"group": "studio.example.com", "scope": "Namespaced",
            "names": {"plural": "renderfarms", "kind": "RenderFarm", "shortNames": ["rf"]},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object",
                "properties": {"spec": {"type": "object", "properties": {
                    "resolution": {"type": "string"}, "replicas": {"type": "integer"}}}}}}}]}})
}

fn with(pointer: &str, value: Value) -> Value {
    let mut definition = render_farm();
    default(&mut definition);
    let (holder, key) = pointer.rsplit_once('/').expect("pointer");
    match definition.pointer_mut(holder).expect(pointer) {
        Value::Array(items) => items[key.parse::<usize>().expect("index")] = value,
        holder => holder[key] = value,
    }
    definition
}

fn said(definition: &Value) -> Vec<String> {
    let mut causes = Causes::default();
    check(definition, &mut causes);
    causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
}

#[test]
fn defaults_are_those_of_kubernetes() {
    let mut definition = render_farm();
    default(&mut definition);
    assert_eq!(definition["spec"]["names"]["singular"], "renderfarm");
    assert_eq!(definition["spec"]["names"]["listKind"], "RenderFarmList");
    assert_eq!(definition["spec"]["conversion"], json!({"strategy": "None"}));
    assert_eq!(said(&definition), Vec::<String>::new());
}

#[test]
fn invalid_crds_are_rejected() {
    let no_schema = json!([{"name": "v1", "served": true, "storage": true}]);
    let column = |column: Value| {
        let mut version = render_farm()["spec"]["versions"][0].clone();
        version["additionalPrinterColumns"] = json!([column]);
        json!([version])
    };
    let scale = |scale: Value| {
        let mut version = render_farm()["spec"]["versions"][0].clone();
        version["subresources"] = json!({"scale": scale});
        json!([version])
    };
    for (pointer, value, expected) in [
        (
            "/metadata/name",
            json!("renderfarm.studio.example.com"),
            "metadata.name: Invalid value: \"renderfarm.studio.example.com\": must be spec.names.plural+\".\"+spec.group",
        ),
        (
            "/spec/group",
            json!("stable"),
            "spec.group: Invalid value: \"stable\": should be a domain with at least one dot",
        ),
        (
            "/spec/scope",
            json!("Everywhere"),
            "spec.scope: Unsupported value: \"Everywhere\": supported values: \"Cluster\", \"Namespaced\"",
        ),
        ("/spec/names/kind", json!(""), "spec.names.kind: Required value"),
        (
            "/spec/names/plural",
            json!("Render Farms"),
            "spec.names.plural: Invalid value: \"Render Farms\": a DNS-1035 label must consist",
        ),
        (
            "/spec/names/listKind",
            json!("RenderFarm"),
            "spec.names.listKind: Invalid value: \"RenderFarm\": kind and listKind may not be the same",
        ),
        (
            "/spec/names/shortNames/0",
            json!("C_T"),
            "spec.names.shortNames[0]: Invalid value: \"C_T\": a DNS-1035 label",
        ),
        (
            "/spec/versions",
            json!([]),
            "spec.versions: Invalid value: []: must have exactly one version marked as storage version",
        ),
        ("/spec/versions", no_schema, "spec.versions[0].schema.openAPIV3Schema: Required value: schemas are required"),
        (
            "/spec/versions/0/schema/openAPIV3Schema",
            json!({"properties": {}}),
            "spec.versions[0].schema.openAPIV3Schema.type: Required value: must not be empty at the root",
        ),
        (
            "/spec/versions/0/schema/openAPIV3Schema/x-kubernetes-validations",
            json!([{"rule": "self.spec.nothing == 1"}]),
            "spec.versions[0].schema.openAPIV3Schema.x-kubernetes-validations[0].rule: Invalid value: \
             \"self.spec.nothing == 1\": compilation failed: ERROR: <input>:1:10: undefined field 'nothing'",
        ),
        (
            "/spec/versions",
            column(json!({"name": "A", "type": "text", "jsonPath": ".a"})),
            "spec.versions[0].additionalPrinterColumns[0].type: Invalid value: \"text\": must be one of \
             boolean,date,integer,number,string",
        ),
        (
            "/spec/versions",
            column(json!({"name": "A", "type": "string", "jsonPath": "a"})),
            "spec.versions[0].additionalPrinterColumns[0].jsonPath: Invalid value: \"a\": must be a simple json path",
        ),
        (
            "/spec/versions",
            scale(json!({"specReplicasPath": ".status.n", "statusReplicasPath": ".status.n"})),
            "spec.versions[0].subresources.scale.specReplicasPath: Invalid value: \".status.n\": should be a json path \
             under .spec",
        ),
        (
            "/spec/conversion",
            json!({"strategy": "Webhook"}),
            "spec.conversion.webhook.clientConfig: Required value: required when strategy is set to Webhook",
        ),
        (
            "/spec/conversion",
            json!({"strategy": "Webhook", "webhook": {"clientConfig": {"url": "http://x"}}}),
            "spec.conversion.webhook.conversionReviewVersions: Required value",
        ),
        (
            "/spec/preserveUnknownFields",
            json!(true),
            "spec.preserveUnknownFields: Invalid value: true: cannot set to true",
        ),
    ] {
        let found = said(&with(pointer, value));
        assert!(found.iter().any(|told| told.starts_with(expected)), "{expected}: {found:?}");
    }
    let mut protected = with("/spec/group", json!("studio.k8s.io"));
    protected["metadata"]["name"] = json!("renderfarms.studio.k8s.io");
    assert!(said(&protected)[0].starts_with("metadata.annotations[api-approved.kubernetes.io]: Required value"));
    protected["metadata"]["annotations"] = json!({"api-approved.kubernetes.io": "unapproved, an experiment"});
    assert_eq!(said(&protected), Vec::<String>::new());
}

#[test]
fn unparsable_column_path_is_a_warning() {
    let columns = json!([{"name": "A", "type": "string", "jsonPath": ".a[("}]);
    let definition = with("/spec/versions/0/additionalPrinterColumns", columns);
    assert_eq!(said(&definition), Vec::<String>::new());
    assert!(warnings(&definition)[0].contains("jsonPath is invalid"));
}

#[test]
fn stored_errors_are_excused_and_hide_no_new_ones() {
    let strategy = crate::strategy::of(&kubus_proto::kinds::custom_resource_definition::ROW);
    for stored in [
        json!({"type": "object", "additionalProperties": true}),
        json!({"type": "object", "$schema": "draft"}),
        json!({"type": "object", "properties": {"metadata": {"type": "object", "description": "Names."}}}),
        json!({"type": "object", "properties": {"a": {"type": "string", "pattern": "a++"}}}),
        json!({"type": "object", "x-kubernetes-validations": [{"rule": "true", "reason": "Other"}]}),
        json!({"type": "object", "properties": {"a": {"type": "object", "default": {}, "required": ["b"],
            "properties": {"b": {"type": "integer", "default": 1}}}}}),
    ] {
        let old = with("/spec/versions/0/schema/openAPIV3Schema", stored.clone());
        assert_eq!(strategy.validate(&old).len(), 1, "{stored}");
        let broken_rule = json!({"type": "string", "x-kubernetes-validations": [{"rule": "self >"}]});
        for (added, count) in [(json!({"type": "string"}), 0), (json!({}), 1), (broken_rule, 1)] {
            let mut version = json!({"name": "v2", "served": true, "schema": {"openAPIV3Schema": stored}});
            version["schema"]["openAPIV3Schema"]["properties"]["added"] = added;
            let new = with("/spec/versions", json!([version, old["spec"]["versions"][0]]));
            let causes = strategy.validate_update(&new, &old);
            assert_eq!(causes.len(), count, "{version}: {causes:?}");
        }
    }
}

#[test]
fn established_crds_have_immutable_fields() {
    let mut old = with("/spec/scope", json!("Namespaced"));
    update_status(&mut old, Vec::new(), Timestamp::UNIX_EPOCH);
    for (pointer, value, expected) in [
        (
            "/spec/group",
            json!("other.example.com"),
            Some("spec.group: Invalid value: \"other.example.com\": field is immutable"),
        ),
        ("/spec/scope", json!("Cluster"), Some("spec.scope: Invalid value: \"Cluster\": field is immutable")),
        ("/spec/names/kind", json!("Other"), Some("spec.names.kind: Invalid value: \"Other\": field is immutable")),
        ("/spec/names/shortNames", json!(["cr"]), None),
        (
            "/spec/versions/0/name",
            json!("v2"),
            Some("status.storedVersions[0]: Invalid value: \"v1\": missing from spec.versions"),
        ),
    ] {
        let mut new = old.clone();
        *new.pointer_mut(pointer).expect(pointer) = value;
        let mut causes = Causes::default();
        check_update(&new, &old, &mut causes);
        let found: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        match expected {
            Some(expected) => assert!(found.iter().any(|told| told.starts_with(expected)), "{expected}: {found:?}"),
            None => assert_eq!(found, Vec::<String>::new(), "{pointer}"),
        }
    }
}

#[test]
fn names_are_accepted_at_once() {
    let mut definition = with("/spec/scope", json!("Namespaced"));
    update_status(&mut definition, Vec::new(), Timestamp::UNIX_EPOCH);
    assert_eq!(definition["status"]["storedVersions"], json!(["v1"]));
    assert_eq!(definition["status"]["acceptedNames"], definition["spec"]["names"]);
    let types: Vec<&str> =
        definition["status"]["conditions"].as_array().expect("list").iter().map(|c| text(&c["type"])).collect();
    assert_eq!(types, ["NamesAccepted", "Established"]);
    let once = definition.clone();
    update_status(&mut definition, Vec::new(), Timestamp::MAX);
    assert_eq!(definition, once, "settling again changes nothing");
}

#[test]
fn an_invalid_ca_bundle_delays_establishment() {
    let conversion = |bundle: &str| {
        let client = json!({"url": "https://x.example.com/convert", "caBundle": bundle});
        json!({"strategy": "Webhook", "webhook": {"clientConfig": client, "conversionReviewVersions": ["v1"]}})
    };
    let established = |definition: &Value| {
        let mut conditions = definition["status"]["conditions"].as_array().expect("list").iter();
        let found = conditions.find(|condition| condition["type"] == "Established").expect("condition");
        (text(&found["status"]).to_owned(), text(&found["reason"]).to_owned())
    };
    let mut definition = with("/spec/conversion", conversion("Cg=="));
    assert_eq!(said(&definition), Vec::<String>::new());
    update_status(&mut definition, Vec::new(), Timestamp::UNIX_EPOCH);
    assert_eq!(established(&definition), ("False".to_owned(), "InvalidCABundle".to_owned()));

    let mut good = definition.clone();
    good["spec"]["conversion"] = conversion("");
    let changed = |new: &Value, old: &Value| {
        let mut causes = Causes::default();
        check_update(new, old, &mut causes);
        causes.into_iter().map(|cause| cause.field).collect::<Vec<_>>()
    };
    assert_eq!(changed(&good, &definition), Vec::<String>::new());
    assert_eq!(changed(&definition, &definition), Vec::<String>::new());
    update_status(&mut good, Vec::new(), Timestamp::UNIX_EPOCH);
    assert_eq!(established(&good), ("True".to_owned(), "InitialNamesAccepted".to_owned()));
    assert_eq!(changed(&definition, &good), ["spec.conversion.webhook.clientConfig.caBundle"]);
}
