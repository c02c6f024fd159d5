//! Services and names as pods and people use them: by address, by name, from outside, through every change of what is behind.

use kubus_tests::{Cluster, images};
use std::net::UdpSocket;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Two servers that say which they are, a client, and a service for the servers.
const MANIFEST: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: old, labels: {app: web}}
spec: {containers: [{name: nginx, image: "nginx:1.14.2", ports: [{name: http, containerPort: 80}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: new, labels: {app: web}}
spec: {containers: [{name: nginx, image: "nginx:1.16.1", ports: [{name: http, containerPort: 80}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec: {containers: [{name: sh, image: busybox, command: [sh, -c, "trap 'exit 0' TERM; sleep 100000 & wait"]}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 8080, targetPort: http}]}
---
apiVersion: v1
kind: Service
metadata: {name: each}
spec: {clusterIP: None, selector: {app: web}, ports: [{port: 80}]}
"#;

/// What a pod gets from an address by HTTP.
fn get(cluster: &Cluster, pod: &str, host: &str, port: &str) -> String {
    let request = format!("printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 2 {host} {port}");
    let output = cluster.command(&["exec", pod, "--", "sh", "-c", &request]).output().expect("kubus runs");
    kubus_tests::cluster::text(&output.stdout).lines().last().unwrap_or_default().to_owned()
}

#[test]
fn pods_reach_services_by_address_and_name() {
    images::ensure();
    let cluster = Cluster::up(&["--nodes", "2"]);
    let file = cluster.manifest("web.yaml", MANIFEST);
    cluster.run(&format!("kubus apply -f {file}"));
    cluster.wait_for("kubus get pods --no-headers", SOON, |out| out.matches("Running").count() == 3);
    let address = cluster.run("kubus get service web -o jsonpath={.spec.clusterIP}");
    let node_port = cluster.run("kubus get service web -o jsonpath={.spec.ports[0].nodePort}");

    // Both answer, and each of them reaches both, itself included.
    for client in ["client", "old", "new"] {
        for expected in ["nginx 1.14.2", "nginx 1.16.1"] {
            cluster.wait(&format!("{client} reaches {expected}"), SOON, || {
                (get(&cluster, client, &address, "8080") == expected).then_some(())
            });
        }
    }
    let lookup = |name: &str| {
        let output = cluster.command(&["exec", "client", "--", "busybox", "nslookup", name]).output();
        kubus_tests::cluster::text(&output.expect("kubus runs").stdout)
    };
    for name in ["web", "web.default.svc.cluster.local"] {
        cluster.wait(&format!("{name} has its address"), SOON, || lookup(name).contains(&address).then_some(()));
    }
    let pods = cluster.run("kubus get pods -l app=web -o jsonpath={.items[*].status.podIP}");
    cluster.wait("a headless service names its pods", SOON, || {
        let found = lookup("each.default.svc.cluster.local");
        pods.split_whitespace().all(|pod| found.contains(pod)).then_some(())
    });
    // It speaks TLS, and says so to whoever does not.
    assert_ne!(get(&cluster, "client", "10.96.0.1", "443"), "", "a gateway answers behind the service `kubernetes`");

    // From outside.
    let outside = || {
        let url = format!("http://127.0.0.1:{node_port}/");
        let output = std::process::Command::new("curl").args(["-s", "-m", "2", &url]).output().expect("curl runs");
        kubus_tests::cluster::text(&output.stdout)
    };
    cluster.wait("the node's port leads to a pod", SOON, || outside().starts_with("nginx").then_some(()));

    // Without pods a service refuses at once.
    cluster.run("kubus delete pods -l app=web");
    cluster.wait("nobody answers", SOON, || {
        let begun = std::time::Instant::now();
        (get(&cluster, "client", &address, "8080").is_empty() && begun.elapsed() < Duration::from_secs(2)).then_some(())
    });
}

/// Two services for those outside, and one without pods whose backend is said by hand.
const OUTSIDE: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec: {containers: [{name: nginx, image: "nginx:1.14.2", ports: [{name: http, containerPort: 80}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec: {containers: [{name: sh, image: busybox, command: [sh, -c, "trap 'exit 0' TERM; sleep 100000 & wait"]}]}
---
apiVersion: v1
kind: Service
metadata: {name: balanced}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, selector: {app: web}, ports: [{port: 18090, targetPort: http}]}
---
apiVersion: v1
kind: Service
metadata: {name: routed}
spec: {externalIPs: [198.51.100.7], selector: {app: web}, ports: [{port: 8091, targetPort: http}]}
---
apiVersion: v1
kind: Service
metadata: {name: datagrams}
spec: {ports: [{port: 9999, protocol: UDP}]}
"#;

/// Answers every datagram with a word, as long as the test runs; gives its port.
fn answer_datagrams(word: &'static str) -> u16 {
    let socket = UdpSocket::bind("0.0.0.0:0").expect("a port");
    let port = socket.local_addr().expect("known").port();
    std::thread::spawn(move || {
        while let Ok((_, client)) = socket.recv_from(&mut [0; 64]) {
            let _ = socket.send_to(word.as_bytes(), client);
        }
    });
    port
}

#[test]
fn services_are_reached_from_outside() {
    images::ensure();
    let cluster = Cluster::up(&["--nodes", "1"]);
    let file = cluster.manifest("outside.yaml", OUTSIDE);
    cluster.run(&format!("kubus apply -f {file}"));
    cluster.wait_for("kubus get pods --no-headers", SOON, |out| out.matches("Running").count() == 2);
    let curl = |url: String| {
        let output = std::process::Command::new("curl").args(["-s", "-m", "2", &url]).output().expect("curl runs");
        kubus_tests::cluster::text(&output.stdout)
    };

    // The load balancer is the node itself.
    let node = cluster.run("kubus get nodes -o jsonpath={.items[0].status.addresses[0].address}");
    cluster.wait_for("kubus get service balanced --no-headers", SOON, |out| out.contains(&format!(" {node} ")));
    for (address, port) in [(node.as_str(), 18_090), ("198.51.100.7", 8_091)] {
        cluster.wait(&format!("{address} answers the host"), SOON, || {
            curl(format!("http://{address}:{port}/")).starts_with("nginx").then_some(())
        });
        cluster.wait(&format!("{address} answers pods"), SOON, || {
            get(&cluster, "client", address, &port.to_string()).starts_with("nginx").then_some(())
        });
    }
    let pod = cluster.run("kubus get pod client -o jsonpath={.status.podIP}");
    for (range, is_let_in) in [("203.0.113.0/24", false), (&*format!("{pod}/32"), true)] {
        let patch = format!(r#"{{"spec":{{"loadBalancerSourceRanges":["{range}"]}}}}"#);
        cluster.run(&format!("kubus patch service balanced -p '{patch}'"));
        cluster.wait(&format!("a client is let in: {is_let_in}"), SOON, || {
            let answer = get(&cluster, "client", &node, "18090");
            (answer.starts_with("nginx") == is_let_in).then_some(())
        });
    }
    let health = cluster.run("kubus get service balanced -o jsonpath={.spec.healthCheckNodePort}");
    let told = |count: usize| {
        let answer = curl(format!("http://127.0.0.1:{health}/"));
        answer.contains(&format!("\"localEndpoints\":{count}")).then_some(())
    };
    cluster.wait("the node says that it has a pod", SOON, || told(1));
    cluster.run("kubus delete pod web");
    cluster.wait("the node says that it has none", SOON, || told(0));

    // One client sends from one port all the time, and is led to another backend as soon as there is one.
    let address = cluster.run("kubus get service datagrams -o jsonpath={.spec.clusterIP}");
    let client = UdpSocket::bind("0.0.0.0:0").expect("a port");
    client.set_read_timeout(Some(Duration::from_millis(200))).expect("set");
    for word in ["first", "second"] {
        let port = answer_datagrams(word);
        let slice = format!(
            "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata: {{name: datagrams-1, labels: \
             {{kubernetes.io/service-name: datagrams}}}}\naddressType: IPv4\nports: [{{name: \"\", port: {port}, protocol: \
             UDP}}]\nendpoints: [{{addresses: [{node}]}}]\n"
        );
        let file = cluster.manifest("slice.yaml", &slice);
        cluster.run(&format!("kubus apply -f {file}"));
        cluster.wait(&format!("the {word} backend answers"), SOON, || {
            // Without rules the way there leads nowhere.
            let _ = client.send_to(b"?", format!("{address}:9999"));
            let mut answer = [0; 64];
            let length = client.recv(&mut answer).unwrap_or(0);
            (&answer[..length] == word.as_bytes()).then_some(())
        });
    }
}
