//! The documents' jobs, word for word on real containers: once, several times, side by side, with a deadline, and by the
//! clock; and what services see of pods.

use kubus_tests::transcript::assert_reads_like;
use kubus_tests::{Cluster, images};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);

/// A job as the documents have it, with a shorter sleep. `spec` stands before the template.
fn job_yml(name: &str, spec: &str, sleep_seconds: u32) -> String {
    format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata:\n  name: {name}\nspec:\n{spec}  template:\n    metadata:\n      labels:\n        \
         app: {name}\n    spec:\n      restartPolicy: OnFailure\n      terminationGracePeriodSeconds: 1\n      containers:\n      - name: main\n        image: busybox\n        \
         imagePullPolicy: IfNotPresent\n        command: [sh, -c, 'echo Batch job starting; sleep {sleep_seconds}; \
         echo Finished succesfully']\n"
    )
}

#[test]
fn the_documents_jobs_run_word_for_word() {
    images::ensure();
    let cluster = Cluster::up(&[]);
    // It runs by the clock while the others run by themselves.
    let cron = cluster.manifest("cronjob.yaml", &cron_yml());
    assert_reads_like("cronjob.batch/corn-batch-job created", &cluster.run(&format!("kubectl create -f {cron}")));
    one_pod(&cluster);
    several_pods(&cluster);
    a_deadline(&cluster);
    evictions_within_a_budget(&cluster);
    by_the_clock(&cluster);
}

/// The third document's CronJob, in the old version that it names.
fn cron_yml() -> String {
    let job = job_yml("corn-batch-job", "", 1);
    let template = job.lines().skip_while(|line| !line.starts_with("  template")).map(|line| format!("    {line}\n"));
    format!(
        "apiVersion: batch/v1beta1\nkind: CronJob\nmetadata:\n  name: corn-batch-job\nspec:\n  schedule: \"0-59 * * * *\"\n  \
         jobTemplate:\n    spec:\n{}",
        template.collect::<String>()
    )
}

fn one_pod(cluster: &Cluster) {
    let file = cluster.manifest("exporter.yaml", &job_yml("batch-job", "", 2));
    assert_reads_like("job.batch/batch-job created", &cluster.run(&format!("kubectl create -f {file}")));
    cluster.run("kubectl wait --for=condition=Complete job/batch-job --timeout=90s");
    assert_reads_like(
        "NAME STATUS COMPLETIONS DURATION AGE\nbatch-job Complete 1/1 {age} {age}",
        &cluster.run("kubectl get job batch-job"),
    );
    assert_reads_like(
        "NAME READY STATUS RESTARTS AGE\nbatch-job-{suffix} 0/1 Completed 0 {age}",
        &cluster.run("kubectl get po -a -l job-name=batch-job"),
    );
    assert_reads_like("Batch job starting\nFinished succesfully", &cluster.run("kubectl logs job/batch-job"));
    let described = cluster.run("kubectl describe job batch-job");
    for part in ["1 Succeeded / 0 Failed", "SuccessfulCreate", "Created pod: batch-job-", "Completed", "Job completed"]
    {
        assert!(described.contains(part), "{part}\nin\n{described}");
    }
    cluster.run("kubectl delete job batch-job");
    cluster.wait_for("kubectl get pod -l job-name=batch-job --no-headers", SOON, str::is_empty);
}

fn several_pods(cluster: &Cluster) {
    let name = "multi-completion-parallel-batch-job";
    let file = cluster.manifest("parallel.yaml", &job_yml(name, "  completions: 3\n  parallelism: 2\n", 2));
    cluster.run(&format!("kubectl create -f {file}"));
    let pods = format!("kubectl get pod -l job-name={name} --no-headers");
    let at_once = cluster.wait_for(&pods, SOON, |out| out.lines().count() >= 2);
    assert!(at_once.lines().filter(|line| !line.contains("Completed")).count() <= 2, "{at_once}");
    // What has ended counts though its pod is deleted.
    let done = cluster.wait_for(&pods, SOON, |out| out.contains("Completed"));
    let done = done.lines().find(|line| line.contains("Completed")).and_then(|line| line.split_whitespace().next());
    cluster.run(&format!("kubectl delete pod {}", done.expect("one has ended")));
    cluster.run(&format!("kubectl wait --for=condition=Complete job/{name} --timeout=90s"));
    let status = cluster.json(&format!("kubectl get job {name}"))["status"].clone();
    assert_eq!(
        (&status["succeeded"], &status["failed"]),
        (&serde_json::json!(3), &serde_json::Value::Null),
        "{status}"
    );
    assert_eq!(cluster.run(&pods).lines().count(), 2, "the third was deleted, and nobody took its place");
}

fn a_deadline(cluster: &Cluster) {
    let name = "time-limited-batch-job";
    let file = cluster.manifest("limited.yaml", &job_yml(name, "  activeDeadlineSeconds: 3\n", 120));
    cluster.run(&format!("kubectl create -f {file}"));
    cluster.run(&format!("kubectl wait --for=condition=Failed job/{name} --timeout=90s"));
    cluster.wait_for(&format!("kubectl get pod -l job-name={name} --no-headers"), SOON, str::is_empty);
    assert_reads_like(
        &format!("{name} Failed 0/1 {{age}} {{age}}"),
        &cluster.run(&format!("kubectl get job {name} --no-headers")),
    );
    assert!(
        cluster.run(&format!("kubectl describe job {name}")).contains("Job was active longer than specified deadline")
    );
}

/// Two servers behind a service, of which one may go.
fn evictions_within_a_budget(cluster: &Cluster) {
    cluster.run("kubectl create deployment web --image=nginx:1.14.2 --replicas=2");
    cluster.run("kubectl expose deployment web --port=80");
    cluster.run("kubectl create poddisruptionbudget web --selector=app=web --min-available=2");
    cluster.wait_for("kubectl get endpoints web --no-headers", SOON, |out| out.matches(":80").count() == 2);
    cluster.wait_for("kubectl get endpointslices -l kubernetes.io/service-name=web --no-headers", SOON, |out| {
        out.contains(" 80 ") && out.matches(',').count() == 1
    });
    let allowed = "kubectl get pdb web -o jsonpath={.status.currentHealthy}/{.status.disruptionsAllowed}";
    cluster.wait_for(allowed, SOON, |out| out.trim() == "2/0");
    let refused = cluster.fails("kubectl drain kubus --ignore-daemonsets --pod-selector=app=web --timeout=3s");
    assert!(refused.contains("Cannot evict pod as it would violate the pod's disruption budget."), "{refused}");
    cluster.run("kubectl uncordon kubus");
    cluster.run("kubectl scale deployment web --replicas=3");
    cluster.wait_for(allowed, SOON, |out| out.trim() == "3/1");
    cluster.run("kubectl delete deployment,service,pdb web");
    cluster.wait_for("kubectl get endpoints web --ignore-not-found --no-headers", SOON, str::is_empty);
}

fn by_the_clock(cluster: &Cluster) {
    cluster.wait_for("kubectl get job --no-headers", SOON, |out| {
        out.lines().any(|line| line.starts_with("corn-batch-job-") && line.contains("Complete"))
    });
    assert_reads_like(
        "NAME SCHEDULE TIMEZONE SUSPEND ACTIVE LAST SCHEDULE AGE\ncorn-batch-job 0-59 * * * * <none> False {any} {age} {age}",
        &cluster.run("kubectl get cronjob"),
    );
    assert_reads_like(
        "cronjob.batch \"corn-batch-job\" deleted from default namespace",
        &cluster.run("kubectl delete CronJob corn-batch-job"),
    );
    cluster.wait_for("kubectl get job,pod --no-headers", SOON, |out| !out.contains("corn-batch-job"));
}
