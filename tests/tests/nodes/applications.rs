//! Applications that need nodes with addresses of their own, and storage that outlasts a node's outage.

use super::*;
use kubus_tests::testbed::command::run;
use kubus_tests::tools;

#[test]
fn each_node_of_one_machine_has_its_own_ports() {
    let cluster = cluster(&["--nodes=3", "--auto-restart=true"]);
    let nodes = cluster.run("kubus get nodes -o jsonpath={.items[*].metadata.name}");
    let nodes: Vec<&str> = nodes.split(' ').collect();
    let serve = |port: u16, text: &str| {
        format!("echo {text} >/www/index.html; trap 'exit 0' TERM; httpd -f -p {port} -h /www & wait")
    };
    for node in &nodes {
        let more = json!({"nodeName": node, "restartPolicy": "Always", "hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"});
        create(&cluster, &pod(&format!("host-{node}"), &[container("c", &serve(9100, node), json!({}))], more));
        let ports = json!({"ports": [{"containerPort": 80, "hostPort": 8080},
            {"containerPort": 80, "hostPort": 8081, "hostIP": "127.0.0.1"}]});
        let mut behind_port =
            pod(&format!("port-{node}"), &[container("c", &serve(80, node), ports)], json!({"nodeName": node}));
        behind_port["metadata"]["labels"] = json!({"app": "web"});
        create(&cluster, &behind_port);
    }
    cluster.run("kubus create service nodeport web --tcp=80 --node-port=30080");
    let responds = |node: &str, port: u16, wanted: &str| {
        cluster.wait(&format!("{node}:{port}"), LIMIT, || {
            let address = cluster.run(&format!("kubus get node {node} -o jsonpath={{.status.addresses[0].address}}"));
            run(&format!("curl -sfm 2 http://{address}:{port}"))
                .ok()
                .filter(|page| wanted.is_empty() || page.trim() == wanted)
        })
    };
    for node in &nodes {
        responds(node, 9100, node);
        responds(node, 8080, node);
        responds(node, 30080, "");
        let address = cluster.run(&format!("kubus get node {node} -o jsonpath={{.status.addresses[0].address}}"));
        for target in ["127.0.0.1:8080", "127.0.0.1:8081", &format!("{address}:8080")] {
            let fetch = format!("kubus exec host-{node} -- busybox timeout 3 busybox wget -qO- http://{target}");
            cluster.wait_for(&fetch, LIMIT, |page| page.trim() == *node);
        }
        assert!(run(&format!("curl -sfm 2 http://{address}:8081")).is_err());
    }
    let second = nodes[1];
    cluster.wait_for(
        &format!("kubus exec host-{second} -- busybox timeout 3 busybox wget -qO- http://web"),
        LIMIT,
        |page| page.contains("first"),
    );

    let holder = run(&format!("docker ps --quiet --filter name=kubus_node_{second}_")).unwrap();
    run(&format!("docker kill {}", holder.trim())).unwrap();
    cluster.wait("a new address", LIMIT, || {
        run(&format!("docker ps --quiet --filter name=kubus_node_{second}_")).ok().filter(|id| !id.trim().is_empty())
    });
    responds(second, 9100, second);
    responds(second, 8080, second);
}

#[test]
fn mongodb_keeps_its_data_through_the_loss_of_its_primary() {
    images::of_binaries("mongo:4.2", &[("mongod", &tools::require("mongod")), ("mongo", &tools::require("mongo"))]);
    let cluster = cluster(&["--nodes=3"]);
    cluster.run(&format!("kubus apply -f {}", cluster.manifest("mongo.yaml", include_str!("mongo.yaml"))));
    shows(&cluster, "statefulset/mongo", ".status.readyReplicas", "3");
    let evaluates = |member: usize, script: &str, wanted: &str| {
        let output =
            cluster.kubus(&["exec", &format!("mongo-{member}"), "--", "mongo", "--quiet", "--norc", "--eval", script]);
        kubus_tests::cluster::text(&output.stdout).lines().last() == Some(wanted)
    };
    let members: Vec<Value> =
        (0..3).map(|id| json!({"_id": id, "host": format!("mongo-{id}.mongo.default.svc.cluster.local")})).collect();
    let config = json!({"_id": "rs0", "members": members, "settings": {"electionTimeoutMillis": 4000}});
    cluster.wait("a replica set", LIMIT, || {
        evaluates(0, &format!("rs.initiate({config}); rs.status().members.length"), "3").then_some(())
    });
    let write = |id: u32, among: &[usize]| {
        let script = format!(
            "db.c.save({{_id: {id}}}, {{writeConcern: {{w: 'majority', wtimeout: 10000}}}}).hasWriteConcernError()"
        );
        cluster.wait("a write to the primary", LIMIT, || {
            among.iter().copied().find(|member| {
                evaluates(*member, "db.isMaster().ismaster", "true") && evaluates(*member, &script, "false")
            })
        })
    };
    let primary = write(1, &[0, 1, 2]);
    let node = cluster.run(&format!("kubus get pod mongo-{primary} -o jsonpath={{.spec.nodeName}}"));
    cluster.run(&format!("kubus node stop {node}"));
    write(2, &[(primary + 1) % 3, (primary + 2) % 3]);
    cluster.run(&format!("kubus node start {node}"));
    cluster.wait("both writes on the old primary", LIMIT, || {
        evaluates(primary, "db.getMongo().setSlaveOk(); db.c.find().itcount()", "2").then_some(())
    });
}
