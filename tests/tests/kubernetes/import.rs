//! `kubus import` from the real Kubernetes: through its API, and from an export with the volume's directory.

use super::TIMEOUT;
use super::node::{Dns, Kubernetes};
use kubus_tests::{Cluster, images};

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
