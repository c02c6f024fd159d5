//! Whole kustomizations, with what `kubectl kustomize` makes of them.

use super::{build, build_with_file_names};
use serde_json::{Value, json};
use std::path::Path;

fn write(directory: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        std::fs::write(path, text).expect("a file");
    }
}

fn built(files: &[(&str, &str)]) -> Result<Vec<Value>, String> {
    let directory = tempfile::tempdir().expect("a directory");
    write(directory.path(), files);
    build(&directory.path().join("top")).map(|built| built.objects).map_err(|error| error.to_string())
}

/// The value at `path` of the object of a kind.
fn at<'a>(objects: &'a [Value], kind: &str, path: &str) -> &'a Value {
    let object = objects.iter().find(|object| object["kind"] == kind).unwrap_or_else(|| panic!("no {kind}"));
    object.pointer(path).unwrap_or(&Value::Null)
}

const APPLICATION: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  template:
    spec:
      serviceAccountName: robot
      containers:
      - name: one
        image: nginx
        envFrom: [{configMapRef: {name: settings}}]
        env: [{name: P, valueFrom: {secretKeyRef: {name: pass, key: p}}}]
      volumes: [{name: v, configMap: {name: settings}}]
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 80}]}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: readers}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: robot}, {kind: ServiceAccount, name: default}, {kind: ServiceAccount, name: robot, namespace: other}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: in}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}, tls: [{secretName: pass}]}
---
{apiVersion: v1, kind: Namespace, metadata: {name: some}}
";

#[test]
fn names_change_and_are_followed() {
    let objects = built(&[
        ("top/application.yaml", APPLICATION),
        (
            "top/kustomization.yaml",
            "resources: [application.yaml]\nnamespace: team\nnamePrefix: p-\nnameSuffix: -s\n\
             configMapGenerator: [{name: settings, literals: [A=1, B=two words]}]\n\
             secretGenerator: [{name: pass, literals: ['p=\"s3cr3t\"']}]\n",
        ),
    ])
    .expect("objects");
    let settings = "p-settings-s-5gttg69dkf";
    let pod = |path: &str| at(&objects, "Deployment", &format!("/spec/template/spec{path}"));
    let pass = at(&objects, "Secret", "/metadata/name");
    assert!(pass.as_str().is_some_and(|name| name.starts_with("p-pass-s-")), "{pass}");
    assert_eq!(at(&objects, "Secret", "/data/p"), "czNjcjN0");
    for (found, expected) in [
        (at(&objects, "ConfigMap", "/metadata/name"), &json!(settings)),
        (at(&objects, "ConfigMap", "/metadata/namespace"), &json!("team")),
        (at(&objects, "Namespace", "/metadata/name"), &json!("team")),
        (pod("/containers/0/envFrom/0/configMapRef/name"), &json!(settings)),
        (pod("/containers/0/env/0/valueFrom/secretKeyRef/name"), pass),
        (pod("/volumes/0/configMap/name"), &json!(settings)),
        (pod("/serviceAccountName"), &json!("p-robot-s")),
        (at(&objects, "Ingress", "/spec/defaultBackend/service/name"), &json!("p-web-s")),
        (at(&objects, "Ingress", "/spec/tls/0/secretName"), pass),
        (at(&objects, "RoleBinding", "/roleRef/name"), &json!("view")),
        (
            at(&objects, "RoleBinding", "/subjects"),
            &json!([
                {"kind": "ServiceAccount", "name": "p-robot-s", "namespace": "team"},
                {"kind": "ServiceAccount", "name": "default", "namespace": "team"},
                {"kind": "ServiceAccount", "name": "robot", "namespace": "other"},
            ]),
        ),
    ] {
        assert_eq!(found, expected);
    }
    let kinds: Vec<&str> = objects.iter().filter_map(|object| object["kind"].as_str()).collect();
    let expected =
        ["Namespace", "ServiceAccount", "RoleBinding", "ConfigMap", "Secret", "Service", "Deployment", "Ingress"];
    assert_eq!(kinds, expected);
}

#[test]
fn layers_patch_merge_and_take_away() {
    let objects = built(&[
        ("base/application.yaml", APPLICATION),
        (
            "base/kustomization.yml",
            "namePrefix: b-\nresources: [application.yaml]\n\
             configMapGenerator: [{name: settings, literals: [A=1, B=2]}]\n",
        ),
        (
            "component/kustomization.yaml",
            "kind: Component\napiVersion: kustomize.config.k8s.io/v1alpha1\n\
             labels: [{pairs: {tier: web}, includeSelectors: true}]\n\
             configMapGenerator: [{name: settings, behavior: merge, literals: [C=3]}]\n\
             patches:\n- target: {kind: Service}\n  patch: '[{op: add, path: /spec/ports/-, value: {port: 99}}]'\n",
        ),
        (
            "top/kustomization.yaml",
            "resources: [../base]\ncomponents: [../component]\nnameSuffix: -o\nreplicas: [{name: web, count: 4}]\n\
             images: [{name: nginx, newTag: '1.29'}]\n\
             configMapGenerator: [{name: settings, behavior: merge, literals: [B=3]}]\n\
             patches:\n- path: patch.yaml\n\
             - patch: '{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}, $patch: delete}'\n\
             - target: {kind: Dep.*, name: b-w.b}\n  \
             patch: '{kind: Deployment, apiVersion: apps/v1, metadata: {name: any, annotations: {note: hi}}}'\n",
        ),
        (
            "top/patch.yaml",
            "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\nspec: {template: {spec: {containers: [\
             {name: sidecar, image: side, envFrom: [{configMapRef: {name: settings}}]}, {name: one, env: null}]}}}\n",
        ),
    ])
    .expect("objects");
    // The hash is the one that kubectl gives to this content.
    let settings = "b-settings-o-dgtgk85d7h";
    let from = json!([{"configMapRef": {"name": settings}}]);
    for (kind, path, expected) in [
        ("ConfigMap", "/data", json!({"A": "1", "B": "3", "C": "3"})),
        ("ConfigMap", "/metadata/name", json!(settings)),
        ("Service", "/spec", json!({"ports": [{"port": 80}, {"port": 99}], "selector": {"tier": "web"}})),
        (
            "Deployment",
            "/metadata",
            json!({"name": "b-web-o", "labels": {"tier": "web"}, "annotations": {"note": "hi"}}),
        ),
        ("Deployment", "/spec/replicas", json!(4)),
        ("Deployment", "/spec/selector", json!({"matchLabels": {"tier": "web"}})),
        ("Deployment", "/spec/template/metadata", json!({"labels": {"tier": "web"}})),
        (
            "Deployment",
            "/spec/template/spec/containers",
            json!([
                {"name": "sidecar", "image": "side", "envFrom": from},
                {"name": "one", "image": "nginx:1.29", "envFrom": from},
            ]),
        ),
    ] {
        assert_eq!(at(&objects, kind, path), &expected, "{kind}{path}");
    }
    assert!(objects.iter().all(|object| object["kind"] != "ServiceAccount"), "deleted by a patch");
}

#[test]
fn generated_objects_hold_files_and_texts() {
    let objects = built(&[
        ("top/x.txt", "hello\n"),
        ("top/e.env", "# comment\nX=1\n\nY=a b\nHOME\n"),
        (
            "top/kustomization.yaml",
            "generatorOptions: {disableNameSuffixHash: true, labels: {all: gen}}\n\
             configMapGenerator:\n- {name: m, files: [x.txt, key=x.txt], envs: [e.env], options: {immutable: true}}\n\
             secretGenerator:\n- name: s\n  type: custom/x\n  literals: [long=aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa]\n",
        ),
    ])
    .expect("objects");
    let metadata = |name: &str| json!({"name": name, "labels": {"all": "gen"}});
    let long = "YWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYW\nFhYWFhYWFh\n";
    assert_eq!(
        objects,
        [
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata("m"), "immutable": true,
                "data": {"HOME": "", "X": "1", "Y": "a b", "key": "hello\n", "x.txt": "hello\n"}}),
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata("s"), "type": "custom/x", "data": {"long": long}}),
        ]
    );
}

#[test]
fn what_cannot_be_built_is_explained() {
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}}";
    for (text, part) in [
        ("resources: [missing.yaml]", "accumulating resources: \"missing.yaml\": No such file"),
        ("resources: ['file:///no/such/repository?ref=--all']", "the ref \"--all\" is not a branch, tag or commit"),
        ("resources: ['file:///no/such/repository?ref=a:b']", "is not a branch, tag or commit"),
        ("resources: ['file:///no/such/repository?timeout=2h']", "the timeout can be at most 3600 seconds"),
        ("helmCharts: [{name: a}]", "does not support the field \"helmCharts\""),
        (
            "generators: ['{apiVersion: example.com/v1, kind: Vault, metadata: {name: keys}}']",
            "Vault \"keys\": kubus does not run Helm, exec or container plugins",
        ),
        ("resources: [../outside.yaml]", "security; the file is not in or below"),
        (
            "resources: [pod.yaml, pod.yaml]",
            "may not add resource with an already registered id: Pod.v1.[noGrp]/a.[noNs]",
        ),
        ("resources: [../top]", "cycle detected"),
        ("resources: [empty]", "unable to find one of 'kustomization.yaml', 'kustomization.yml' or 'Kustomization'"),
        ("resources: [pod.yaml]\nreplicas: [{name: a, count: 1}]", "resource with name a does not match a config"),
        (
            "resources: [pod.yaml]\npatches: [{patch: '{apiVersion: v1, kind: Pod, metadata: {name: b}}'}]",
            "0 matches for Id Pod.v1.[noGrp]/b.[noNs]; failed to find unique target for patch",
        ),
        ("configMapGenerator: [{name: a, literals: [a]}]", "invalid literal source a, expected key=value"),
        ("configMapGenerator: [{name: a, behavior: merge}]", "does not exist; cannot merge or replace"),
    ] {
        let files =
            [("top/pod.yaml", pod), ("outside.yaml", pod), ("top/empty/x", ""), ("top/kustomization.yaml", text)];
        let error = built(&files).expect_err(text);
        assert!(error.contains(part), "{text}: {error}");
    }
    let error = build(Path::new("/no/such/folder")).expect_err("no folder").to_string();
    assert!(error.starts_with("must build at directory: not a valid directory"), "{error}");
}

#[test]
fn files_outside_are_read_for_who_trusts_them() {
    let directory = tempfile::tempdir().expect("a directory");
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}}";
    write(directory.path(), &[("outside.yaml", pod), ("top/kustomization.yaml", "resources: [../outside.yaml]")]);
    let (built, _) = build_with_file_names(&directory.path().join("top"), true).expect("a pod");
    assert_eq!(built.objects[0]["metadata"]["name"], "a");
}

#[test]
fn settings_without_effect_are_reported() {
    let plugin = "{apiVersion: builtin, kind: LabelTransformer, metadata: {name: l}, lables: {a: b}}";
    for (text, part) in [
        (format!("transformers: ['{plugin}']"), "LabelTransformer \"l\": ignored unknown field \"lables\""),
        ("buildMetadata: [origins]".to_owned(), "buildMetadata \"origins\" has no effect"),
        ("configMapGenerator: [{name: a, behavior: add}]".to_owned(), "behavior \"add\" is not create"),
        ("namespace: a\nnamespace: b".to_owned(), "duplicate field \"namespace\""),
        ("namespace: a\n---\nnamespace: b".to_owned(), "only the first document is read"),
        ("apiVersion: v1\nnamespace: a".to_owned(), "kubectl refuses the apiVersion"),
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        write(directory.path(), &[("kustomization.yaml", &text)]);
        let warnings = build(directory.path()).expect(&text).warnings;
        assert!(matches!(&warnings[..], [warning] if warning.contains(part)), "{text}: {warnings:?}");
    }
}

#[test]
fn an_env_file_that_is_not_utf_8_is_refused_without_showing_its_value() {
    let directory = tempfile::tempdir().expect("a directory");
    write(directory.path(), &[("kustomization.yaml", "secretGenerator: [{name: s, envs: [e.env]}]")]);
    std::fs::write(directory.path().join("e.env"), b"A=1\nB=hidden\xe9\n").expect("a file");
    let error = build(directory.path()).expect_err("Latin-1").to_string();
    assert!(error.contains("line 2: invalid UTF-8") && !error.contains("hidden"), "{error}");
}

#[test]
fn what_would_differ_from_kubectl_is_refused() {
    let settings = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {file: \"# note\\nkey: old\"}";
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: one}]}}";
    for (text, part) in [
        (
            "replacements: [{sourceValue: new, targets: [{select: {kind: ConfigMap}, fieldPaths: [data.file.key]}]}]",
            "has comments",
        ),
        (
            "patches: [{patch: '{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{image: x}]}}'}]",
            "lacks the merge key \"name\"",
        ),
        (
            "patches: [{patch: '{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {volumes: [$patch: replace]}}'}]",
            "volumes: the object has no such list",
        ),
    ] {
        let text = format!("resources: [settings.yaml, pod.yaml]\n{text}");
        let files = [("top/settings.yaml", settings), ("top/pod.yaml", pod), ("top/kustomization.yaml", &text)];
        let error = built(&files).expect_err(&text);
        assert!(error.contains(part), "{text}: {error}");
    }
}

#[test]
fn nesting_is_limited() {
    let directory = tempfile::tempdir().expect("a directory");
    for level in 0..100 {
        let text = format!("resources: [../{}]", level + 1);
        write(directory.path(), &[(&format!("{level}/kustomization.yaml"), &text)]);
    }
    let error = build(&directory.path().join("0")).expect_err("too deep").to_string();
    assert!(error.contains("nested 64 deep"), "{error}");
}
