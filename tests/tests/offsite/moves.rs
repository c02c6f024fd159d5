//! `kubus volume move` between hosts.

use super::site::{CLAIM, Site};
use super::{assert_fails, attributes};

#[test]
fn a_claim_moves_between_hosts_and_an_interrupted_move_gives_it_back() {
    let site = Site::start(&[]).unwrap();
    let line = |node: &str| format!("volume move {CLAIM} -n app1 --to-node={node}");
    let has_pod_on = |node: &str| Ok(site.kubus("get pod db-0 -n app1 -o wide")?.contains(node) && site.is_ready(1)?);
    site.write(1, 1).unwrap();
    let original = site.volume(site.control(), 1).unwrap();
    let metadata = attributes("write", &original);

    site.kubus("create poddisruptionbudget db -n app1 --selector=app=db --min-available=1").unwrap();
    assert_fails(site.kubus(&line(site.control_node())), "disruption budget");
    site.kubus("delete poddisruptionbudget db -n app1").unwrap();
    assert_fails(site.kubus(&format!("{} --as=nobody", line(site.control_node()))), "Forbidden");
    site.kubus(&format!("{} --dry-run", line(site.control_node()))).unwrap();
    assert_eq!(site.volume(site.control(), 1).unwrap(), original);

    // What a command leaves that is killed during its last pass.
    let volume = site.kubus(&format!("get pvc {CLAIM} -n app1 -o jsonpath={{.spec.volumeName}}")).unwrap();
    site.kubus(&format!("annotate pv {volume} kubus.io/moving-to=elsewhere")).unwrap();
    site.kubus("delete pod db-0 -n app1").unwrap();
    site.wait("the hold", || Ok(site.kubus("get events -n app1")?.contains("being moved"))).unwrap();
    site.wait("the end of the hold", || has_pod_on(&site.worker().name)).unwrap();

    for (version, node) in [(2, site.control_node()), (3, site.control_node()), (4, &site.worker().name)] {
        site.write(1, version).unwrap();
        site.kubus(&line(node)).unwrap();
        site.wait("the pod", || has_pod_on(node)).unwrap();
        assert_eq!(site.read(site.control(), 1).unwrap(), Some(version));
        assert_eq!(attributes("list", &site.volume(site.control(), 1).unwrap()), metadata);
        assert_eq!(original.exists(), node != site.control_node());
    }
    assert_eq!(original.with_file_name(".replaced").read_dir().unwrap().count(), 1);
}
