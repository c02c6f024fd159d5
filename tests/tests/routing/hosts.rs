//! A site beside a tenant and behind a CDN: reserved hosts, a move to a new Secret, and the settings for all routes.

use super::{SOON, Site, service};
use kubus_tests::cluster::text;

impl Site {
    fn wait_for_why(&self, object: &str, part: &str, is_present: bool) {
        self.cluster.wait(&format!("{part:?} in why {object}: {is_present}"), SOON, || {
            let output = self.cluster.kubus(&Vec::from_iter(["why"].into_iter().chain(object.split(' '))));
            (text(&output.stdout).contains(part) == is_present).then_some(())
        });
    }
}

#[test]
fn site_keeps_its_host_and_certificate_behind_a_trusted_proxy() {
    let site = Site::start(&["--acme-domain-owners=shop.test=default", "--ingress-https-redirect"]);
    let cluster = &site.cluster;
    cluster.run("kubus create namespace guest");
    site.apply(service("guest", "b", &[9002]));
    cluster.run("kubus -n guest create ingress old --rule=www.shop.test/login=b:80 --rule=blog.test/=b:80");
    cluster.run("kubus create ingress shop --rule=www.shop.test/*=a:80,tls=shop");
    for (name, annotation) in [
        ("plain", "nginx.ingress.kubernetes.io/ssl-redirect=false"),
        ("office", "nginx.ingress.kubernetes.io/allowlist-source-range=192.0.2.1"),
        ("admin", "traefik.ingress.kubernetes.io/router.middlewares=auth@file"),
    ] {
        cluster.run(&format!("kubus create ingress {name} --rule=www.shop.test/{name}=a:80 --annotation={annotation}"));
    }
    site.check(
        "https://www.shop.test/admin => 503
        https://www.shop.test/login => server=a
        http://www.shop.test/x?y => 308 | location: https://www.shop.test | /x?y
        http://www.shop.test/.well-known/acme-challenge/t => 200
        http://www.shop.test/plain => 200
        http://blog.test/ => server=b",
    );
    site.wait_for_why("ingress/old -n guest", "www.shop.test is reserved", true);
    site.wait_for_why("ingress/shop", "guest/old was refused", true);

    let patch = r#"{"spec": {"tls": [{"hosts": ["www.shop.test"], "secretName": "new"}]}}"#;
    site.kubectl(&["patch", "ingress", "shop", "--type=merge", "-p", patch]);
    site.wait_for_why("ingress/shop", "keeps its previous certificate", true);
    cluster.run("kubus delete secret shop");
    // The new setting restarts the controller.
    cluster.run("kubus up --ingress-trusted-proxies=127.0.0.2/32");
    let cdn = "--interface 127.0.0.2 -H X-Forwarded-Proto:https -H X-Forwarded-For";
    site.check(&format!(
        "{cdn}:192.0.2.9,192.0.2.1 http://www.shop.test/office => 200 | 192.0.2.1 | !192.0.2.9
        {cdn}:192.0.2.1,192.0.2.9 http://www.shop.test/office => 403
        -H X-Forwarded-For:192.0.2.1 https://www.shop.test/office => 403
        -H X-Forwarded-Proto:https http://www.shop.test/ => 308"
    ));
    site.wait_for_certificate("www.shop.test", "first");
    site.put_certificate("default", "new", "second");
    site.wait_for_certificate("www.shop.test", "second");

    cluster.run("kubus up --acme-domain-owners=");
    site.check("https://www.shop.test/login => server=b");
    site.wait_for_why("ingress/old -n guest", "www.shop.test is reserved", false);
}
