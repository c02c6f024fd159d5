//! Pods of different hosts speak with one another as if they were on one network. Needs root.
#![allow(clippy::unwrap_used)]

use kubus_tests::cluster::program;
use kubus_tests::testbed::command::output;
use kubus_tests::testbed::{Host, Size, Testbed};
use kubus_tests::traffic::source_address;
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::process::Command;

/// Tells every client the address it has for it, and repeats on another port what it hears.
const SERVER: &str = r#"busybox mkdir -p /tmp/www/cgi-bin
printf '#!/bin/sh\nprintf "\\r\\n%%s sees %%s\\n" "$(hostname)" "$(echo "$REMOTE_ADDR" | sed "s/::ffff://;s/[][]//g")"\n' \
  >/tmp/www/cgi-bin/who
busybox chmod +x /tmp/www/cgi-bin/who
nc -ll -p 9000 -e cat &
trap 'exit 0' TERM
httpd -f -p [::]:8080 -h /tmp/www & wait"#;
/// One that remembers its clients, and one for those outside whose hosts answer by their own pods.
const MORE_SERVICES: &str = "
apiVersion: v1
kind: Service
metadata: {name: faithful}
# An agent that restarts slowly makes its pods unready for a moment, which rightly ends their affinity.
spec: {selector: {app: web}, sessionAffinity: ClientIP, publishNotReadyAddresses: true, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: outside}
spec: {type: NodePort, externalTrafficPolicy: Local, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
";
const POOL_ADDRESS: &str = "2001:db8::1:c8";
const OUTSIDE_CLIENT: &str = "2001:db8::fe";
/// Says one word at once and another when it is told to, over one connection.
const PATIENT_CLIENT: &str = "(echo before; until [ -f /tmp/go ]; do sleep 1; done; echo after; sleep 5) | \
    nc SERVER 9000 >/tmp/heard 2>&1 & sleep 0";

fn manifest(testbed: &Testbed) -> String {
    let indented = SERVER.replace('\n', "\n        ");
    let pod = |(letter, host): (char, &Host)| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: pod-{letter}, labels: {{app: web}}}}\nspec:\n  nodeName: {}\n  \
             containers:\n  - name: web\n    image: busybox\n    ports: [{{containerPort: 8080}}]\n    command:\n    - sh\n    \
             - -c\n    - |\n        {indented}\n---\n",
            host.name
        )
    };
    let service = |(name, policy)| {
        format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{selector: {{app: web}}, ipFamilyPolicy: {policy}, \
             ports: [{{port: 80, targetPort: 8080}}]}}\n---\n"
        )
    };
    let services = [("web", "SingleStack"), ("both", "PreferDualStack")].map(service);
    ('a'..).zip(&testbed.hosts).map(pod).chain(services).chain([MORE_SERVICES.to_owned()]).collect()
}

fn shell(testbed: &Testbed, pod: &str, script: &str) -> anyhow::Result<String> {
    testbed.kubus(&["exec", pod, "--", "sh", "-c", script])
}

/// Asks from a pod who it is to whoever answers at an address or a name.
fn ask(testbed: &Testbed, pod: &str, host: &str, port: u16) -> anyhow::Result<String> {
    let request = format!("printf 'GET /cgi-bin/who HTTP/1.0\r\n\r\n' | nc -w 3 {host} {port}");
    Ok(shell(testbed, pod, &request)?.lines().last().unwrap_or_default().to_owned())
}

/// Every pod reaches every other, itself included, by address and through every name and address of a service, and is seen as
/// itself.
fn all_speak(testbed: &Testbed, pods: &[(String, String)], fronts: &[&str]) {
    for (client, own) in pods {
        for (server, address) in pods {
            let expected = format!("{server} sees {own}");
            testbed.wait(&expected, || Ok(ask(testbed, client, address, 8080)? == expected)).unwrap();
            for front in fronts.iter().filter(|_| server != client) {
                let what = format!("{expected} through {front}");
                testbed.wait(&what, || Ok(ask(testbed, client, front, 80)? == expected)).unwrap();
            }
        }
    }
}

/// Somebody outside the cluster asks a host's port, and is answered by a pod of that host, which sees him as himself.
fn outsider_is_seen(testbed: &Testbed, host: &Host, pod: &str, port: &str) {
    let door = format!("{}:{port}", host.address);
    let expected = format!("{pod} sees {}", source_address(&door));
    let ask = || output(Command::new("curl").args(["-s", "-m", "3", &format!("http://{door}/cgi-bin/who")]));
    testbed.wait(&expected, || Ok(ask()?.trim() == expected)).unwrap();
}

/// An IPv6 client on the hosts' network finds a pool address by neighbor discovery, also after its holder is unplugged.
fn ipv6_pool_address_is_served(testbed: &Testbed) {
    let shell = |script: String| output(Command::new("sh").args(["-ec", &script]));
    let near = &testbed.hosts[..2];
    let bridge = shell(format!("basename $(readlink /sys/class/net/{}/master)", near[0].name)).unwrap();
    shell(format!("ip address add {OUTSIDE_CLIENT}/64 dev {} nodad", bridge.trim())).unwrap();
    for (number, host) in (1..).zip(near) {
        shell(format!("ip -n {} address add 2001:db8::{number}/64 dev eth0 nodad", host.name)).unwrap();
    }
    let file = near[0].folder.join("balanced.yaml");
    let apply = |more: &str| {
        let spec =
            "type: LoadBalancer, ipFamilies: [IPv6], selector: {app: web}, ports: [{port: 80, targetPort: 8080}]";
        let service = format!("apiVersion: v1\nkind: Service\nmetadata: {{name: balanced}}\nspec: {{{spec}, {more}}}");
        std::fs::write(&file, service).unwrap();
        testbed.kubus(&["apply", "-f", file.to_str().unwrap()]).unwrap();
    };
    let request = || shell(format!("curl -sgm 1 --noproxy '*' 'http://[{POOL_ADDRESS}]/cgi-bin/who'"));
    apply("externalTrafficPolicy: Cluster");
    for pod in ["pod-a", "pod-b", "pod-c"] {
        testbed.wait(&format!("{pod} at the pool address"), || Ok(request()?.starts_with(pod))).unwrap();
    }
    testbed.wait("a pod as the client", || Ok(ask(testbed, "pod-c", POOL_ADDRESS, 80)?.contains(" sees "))).unwrap();

    apply(&format!("externalTrafficPolicy: Local, loadBalancerSourceRanges: ['{OUTSIDE_CLIENT}/128']"));
    let mut response = String::new();
    let keeps_source = || request().map(|new| response = new).map(|()| response.trim().ends_with(OUTSIDE_CLIENT));
    testbed.wait("the client's own address", keeps_source).unwrap();
    let (holder, other) = if response.starts_with("pod-a") { (&near[0], "pod-b") } else { (&near[1], "pod-a") };
    holder.unplug(true).unwrap();
    let unplugged = std::time::Instant::now();
    testbed.wait("the other host", || Ok(request()?.starts_with(other))).unwrap();
    println!("the IPv6 address moved in {:.1?}", unplugged.elapsed());
    holder.unplug(false).unwrap();
    testbed.wait("the API", || testbed.kubus(&["get", "namespaces"]).map(|_| true)).unwrap();

    apply("loadBalancerSourceRanges: [192.0.2.0/24]");
    testbed.wait("a client outside the ranges", || Ok((0..3).all(|_| request().is_err()))).unwrap();
    testbed.wait("every node", || Ok(testbed.ready_nodes()?.len() == testbed.hosts.len())).unwrap();
}

/// Who answers a pod that asks a service again and again.
fn answering(testbed: &Testbed, pod: &str, service: &str) -> BTreeSet<String> {
    (0..12).map(|_| ask(testbed, pod, service, 80).unwrap()).collect()
}

#[test]
fn pods_reach_pods_of_other_hosts_under_their_own_addresses() {
    let programs = program("kubus").parent().unwrap().to_owned();
    let testbed = Testbed::up_with(
        Size {
            control_planes: 1,
            workers: 1,
            far_workers: 1,
            has_engines: true,
            is_dual_stack: true,
            ..Size::default()
        },
        &programs,
        &["--network-backend", "host-gw", "--load-balancer-pool", &format!("{POOL_ADDRESS}/128")],
    )
    .unwrap();
    let file = testbed.hosts[0].folder.join("web.yaml");
    std::fs::write(&file, manifest(&testbed)).unwrap();
    testbed.kubus(&["apply", "-f", file.to_str().unwrap()]).unwrap();
    let names = ["pod-a", "pod-b", "pod-c"];
    let field =
        |kind: &str, name: &str, path: &str| testbed.kubus(&["get", kind, name, "-o", &format!("jsonpath={path}")]);
    for name in names {
        testbed.wait(name, || Ok(field("pod", name, "{.status.phase}")? == "Running")).unwrap();
    }
    let pods = names.map(|name| (name.to_owned(), field("pod", name, "{.status.podIP}").unwrap()));
    let second = names.map(|name| (name.to_owned(), field("pod", name, "{.status.podIPs[1].ip}").unwrap()));
    for ((name, address), host) in pods.iter().zip(&testbed.hosts) {
        let range = field("node", &host.name, "{.spec.podCIDR}").unwrap();
        let begin = range.strip_suffix("0/24").unwrap();
        assert!(address.starts_with(begin), "{name} has {address} on a node with {range}");
    }
    let service = field("service", "web", "{.spec.clusterIP}").unwrap();
    all_speak(&testbed, &pods, &[&service, "web", "web.default.svc.cluster.local"]);
    assert_eq!(field("service", "both", "{.spec.ipFamilies}").unwrap(), r#"["IPv4","IPv6"]"#);
    let ipv6 = field("service", "both", "{.spec.clusterIPs[1]}").unwrap();
    all_speak(&testbed, &second, &[&ipv6]);
    let asked = shell(&testbed, "pod-c", "nslookup -type=aaaa both.default.svc.cluster.local").unwrap();
    assert!(asked.contains(&ipv6), "{asked}");

    let port = field("service", "outside", "{.spec.ports[0].nodePort}").unwrap();
    for (name, host) in names.iter().zip(&testbed.hosts).take(2) {
        outsider_is_seen(&testbed, host, name, &port);
    }
    ipv6_pool_address_is_served(&testbed);
    let chosen = answering(&testbed, "pod-a", "faithful");
    assert!(chosen.len() == 1 && chosen.iter().all(|answer| answer.contains(" sees ")), "{chosen:?}");

    // An agent dies and another takes its place: connections stay, and new ones begin as before.
    shell(&testbed, "pod-a", &PATIENT_CLIENT.replace("SERVER", &pods[1].1)).unwrap();
    let heard = |word: &str| testbed.wait(word, || Ok(shell(&testbed, "pod-a", "cat /tmp/heard")?.contains(word)));
    heard("before").unwrap();
    for host in &testbed.hosts {
        let agent = format!("nodeagent-{}", host.name);
        let before = host.process(&agent).unwrap();
        host.signal(&agent, Signal::SIGKILL).unwrap();
        testbed.wait("another agent", || Ok(host.process(&agent).is_ok_and(|now| now != before))).unwrap();
    }
    testbed.wait("exec works again", || shell(&testbed, "pod-a", "touch /tmp/go").map(|_| true)).unwrap();
    heard("after").unwrap();
    all_speak(&testbed, &pods, &[&service]);
    all_speak(&testbed, &second, &[&ipv6]);
    assert_eq!(answering(&testbed, "pod-a", "faithful"), chosen, "a client stays with its backend");

    let [first, second, far] = &testbed.hosts[..] else { panic!("three hosts") };
    let run = |host: &Host, program: &str, words: &[&str]| output(host.command(program).args(words));
    let ip = |host: &Host, words: &[&str]| run(host, "ip", words);

    // A host without power loses its engine's memory, its rules and its routes too: they are made anew, as its pods are.
    second.power_off().unwrap();
    run(second, "nft", &["flush", "ruleset"]).unwrap();
    ip(second, &["route", "flush", "proto", "75"]).unwrap();
    second.power_on().unwrap();
    let again = "{.status.containerStatuses[0].restartCount}/{.status.containerStatuses[0].ready}";
    testbed.wait("its pod runs again", || Ok(field("pod", "pod-b", again)? == "1/true")).unwrap();
    let pods = names.map(|name| (name.to_owned(), field("pod", name, "{.status.podIP}").unwrap()));
    all_speak(&testbed, &pods, &[&service]);

    // Whoever leaves gives everything back.
    let ways = || ip(first, &["route", "show", "proto", "75"]);
    let known = ways().unwrap();
    assert!(known.contains(&format!("via {}", second.address)), "{known}");
    assert!(known.contains(&format!("dst {}", far.address)), "what is beyond a router is reached by a tunnel: {known}");
    for host in [second, far] {
        host.kubus(&["leave"]).unwrap();
        testbed.kubus(&["delete", "node", &host.name, "--ignore-not-found"]).unwrap();
        assert_eq!(ip(host, &["route", "show", "proto", "75"]).unwrap(), "");
    }
    testbed.wait("no way to nodes that are gone", || Ok(ways()?.is_empty())).unwrap();
    for host in &testbed.hosts {
        testbed.wait("no tunnel", || Ok(!ip(host, &["link", "show"])?.contains("vxlan"))).unwrap();
    }
}
