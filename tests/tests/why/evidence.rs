//! Breakages that objects do not show: they need sockets, history or stored logs.

use super::case::{Case, spec};

pub fn cases() -> Vec<Case> {
    let anti_affinity = "affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: \
        [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]}}";
    let task = |policy: &str, containers: &str| {
        format!(
            "template: {{spec: {{restartPolicy: {policy}, terminationGracePeriodSeconds: 1, containers: [{containers}]}}}}"
        )
    };
    let container =
        |name: &str, script: &str| format!("{{name: {name}, image: 'nginx:1.14.2', command: [sh, -c, '{script}']}}");
    vec![
        Case::new("loopback")
            .deployment("ports: [{containerPort: 80}], command: [httpd, -f, -p, '<<127.0.0.1|0.0.0.0>>:80']", "")
            .service("web", "web", "80")
            .expect("service/web", "deployment/web ListensOnLoopback", "127.0.0.1:80"),
        Case::new("stale")
            .first("v1 ConfigMap settings", "data: {MODE: old, unused: old}")
            .deployment("env: [{name: MODE, valueFrom: {configMapKeyRef: {name: settings, key: MODE}}}]", "")
            .then("rollout status deployment/web --timeout=300s")
            // A container's start has only whole seconds.
            .then("exec deployment/web -n $NS -- sh -c 'sleep 1'")
            .then(r#"patch configmap settings -p '{"data":{"<<MODE|unused>>":"new"}}'"#)
            .expect("deployment/web", "configmap/settings StaleConfiguration", "old values of MODE")
            .repaired_by_next(),
        Case::new("deadlock")
            .workload(
                "Deployment",
                "web",
                "strategy: {rollingUpdate: {maxUnavailable: <<0|1>>}}",
                &spec("", anti_affinity),
            )
            .then("rollout status deployment/web --timeout=300s")
            .then("rollout restart deployment/web")
            .expect("deployment/web", "deployment/web RolloutDeadlock", "maxUnavailable")
            .repaired_by_next(),
        Case::new("gpu")
            .workload(
                "DaemonSet",
                "web",
                "",
                &spec("", "nodeSelector: {<<kubernetes.io/oss: linux|nvidia.com/gpu: 'true'>>}"),
            )
            .expect("daemonset/web", "daemonset/web NoMatchingNode", "kubernetes.io/os=linux"),
        Case::new("tasks")
            .object(
                "batch/v1 Job held",
                &format!(
                    "spec: {{{}}}",
                    task("Never", &[container("work", "true"), container("proxy", "sleep <<999|0>>")].join(","))
                ),
            )
            .expect("job/held", "pod/held-* ContainerStillRunning", "proxy keeps running")
            .object(
                "batch/v1 Job gone",
                &format!(
                    "spec: {{backoffLimit: 0, {}}}",
                    task("OnFailure", &container("c", "echo no such table; exit <<1|0>>"))
                ),
            )
            .expect("job/gone", "job/gone BackoffLimitExceeded", "  no such table"),
    ]
}
