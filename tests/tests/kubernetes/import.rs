//! `kubus import` from the real Kubernetes: through its API, and from an export with the volume's directory.

use super::TIMEOUT;
use super::node::{Dns, Kubernetes};
use kubus_tests::{Cluster, images};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::process::{Command, Stdio};

const WRITE: &str =
    "mkdir -m 700 private; head -c 20000000 /dev/urandom >private/rows; ln -s /a link; chown -R 70:71 private";
const READ: &str = r#"exec db-0 -- sh -c 'stat -c "%N %a %u %g" * private/*; sha256sum private/rows'"#;

#[tokio::test]
async fn imported_application_has_its_data_and_the_source_can_restart() {
    images::ensure();
    let cluster = Cluster::up(&["--node-name", "first"]);
    let reference = Kubernetes::start(&cluster, Dns::None).await;
    let kubeconfig = reference.kubeconfig.display();
    let source = format!("kubus --kubeconfig {kubeconfig} -n shop");
    let storage = std::env::temp_dir().join("storage").display().to_string();
    let manifest = include_str!("import.yaml").replace("DIRECTORY", &format!("{storage}/old"));
    let read = |client: &str| cluster.wait_for(&format!("{client} {READ}"), TIMEOUT, |_| true);
    cluster.run(&format!("{source} apply -f {}", cluster.manifest("shop.yaml", &manifest)));
    cluster.wait_for(&format!("{source} exec db-0 -- sh -c '{WRITE}'"), TIMEOUT, |_| true);
    let data = read(&source);

    let export = cluster.run(&format!("{source} get ns,pv,pvc,sts -o yaml"));
    let offline = |text: &str| {
        format!("kubus import shop --data-directory {storage} -f {}", cluster.manifest("export.yaml", text))
    };
    let live = format!("kubus import shop --from {kubeconfig}");
    assert!(cluster.fails(&live).contains("pass --stop-source"));
    assert!(cluster.fails(&offline(&export)).contains("a container still uses"));
    assert!(cluster.fails(&offline(&export.replace("Never", "Sometimes"))).contains("statefulset/db in shop: "));
    cluster.run(&format!("{live} --stop-source --dry-run"));
    cluster.fails("kubus get namespace shop");

    let import = format!("{live} --stop-source --copy-image busybox");
    cluster.run(&import);
    assert_eq!(read("kubus -n shop"), data);
    assert!(cluster.run("kubus volume list -n shop").contains("data-db-0"));
    assert!(cluster.run("kubus get pv -o yaml").contains("kubus.io/format: btrfs"));
    cluster.run("kubus exec db-0 -n shop -- touch newer");
    cluster.run(&import);
    assert!(read("kubus -n shop").contains("newer"));

    cluster.run("kubus delete namespace shop");
    cluster.wait_for(&format!("{source} get pods -o name"), TIMEOUT, |pods| pods.trim().is_empty());
    cluster.run(&offline(&export));
    assert_eq!(read("kubus -n shop"), data);
    cluster.run(&format!("{live} --restart-source"));
    assert_eq!(read(&source), data);
}

#[tokio::test]
async fn import_checks_the_images_first_and_copies_a_host_path_after_an_interruption() {
    images::ensure();
    let cluster = Cluster::up(&["--node-name", "first"]);
    let reference = Kubernetes::start(&cluster, Dns::None).await;
    let kubeconfig = reference.kubeconfig.display();
    let source = format!("kubus --kubeconfig {kubeconfig} -n shop");
    cluster.run(&format!("{source} apply -f {}", cluster.manifest("shop.yaml", include_str!("import_host_path.yaml"))));
    let exec = "exec deployment/album -- sh -c";
    let write = "echo cat >a; chmod 640 a; chown 70:71 a; touch /hold";
    cluster.wait_for(&format!("{source} {exec} '{write}'"), TIMEOUT, |_| true);
    let pod = cluster.run(&format!("{source} get pods -o name"));
    let replicas = format!("{source} get deployment album -o jsonpath={{.spec.replicas}}");
    let import = format!(
        "kubus import shop --from {kubeconfig} --stop-source --copy-image busybox --copy-host-path /dev/shm/photos"
    );

    let docker = |words: &[&str]| assert!(Command::new("docker").args(words).output().expect("runs").status.success());
    docker(&["rmi", "busybox:1.37"]);
    let error = cluster.fails(&import);
    assert!(error.contains("nothing was changed") && error.contains("--allow image:busybox:1.37"), "{error}");
    assert_eq!(cluster.run(&replicas).trim(), "1");
    cluster.fails("kubus get namespace shop");
    docker(&["tag", "busybox", "busybox:1.37"]);

    let words = Vec::from_iter(import.split(' ').skip(1));
    let running = cluster.command(&words).stderr(Stdio::piped()).spawn().expect("kubus runs");
    cluster.wait_for(&replicas, TIMEOUT, |count| count.trim() == "0");
    kill(Pid::from_raw(running.id().cast_signed()), Signal::SIGINT).expect("it still runs");
    let output = running.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        said.contains("Stopped in the source: deployment/album in shop") && said.contains("--restart-source"),
        "{said}"
    );
    assert_eq!(output.status.code(), Some(130));

    // The container may end before the command does.
    cluster.kubus(&Vec::from_iter(format!("{source} exec {pod} -- rm /hold").split_whitespace().skip(1)));
    cluster.wait_for(&format!("{source} get pods -o name"), TIMEOUT, |pods| pods.trim().is_empty());
    cluster.run(&import);
    let read = format!(r#"kubus -n shop {exec} 'stat -c "%a %u %g" a; cat a'"#);
    assert_eq!(cluster.wait_for(&read, TIMEOUT, |_| true), "640 70 71\ncat\n");
    cluster.wait_for("kubus get namespaces -o name", TIMEOUT, |names| !names.contains("kubus-import"));
}

#[test]
fn default_namespace_is_imported_and_its_autoscaler_wakes_a_workload_from_zero() {
    let cluster = Cluster::up(&["--runtime", "sim"]);
    cluster.wait_for("kubus get endpointslice kubernetes", TIMEOUT, |_| true);
    let export = cluster.manifest("export.yaml", include_str!("import_default.yaml"));
    cluster.run(&format!("kubus import default -f {export}"));
    assert!(!cluster.run("kubus get endpointslices -o yaml").contains("192.0.2.9"));
    let replicas = "kubus get deployment worker -o jsonpath={.spec.replicas}";
    cluster.wait_for(replicas, TIMEOUT, |count| count.trim() == "1");
}
