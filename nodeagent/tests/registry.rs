//! Images from a real registry that wants a password: Debian's `docker-registry`.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use crate::support::host::{Host, NODE, first};
use base64::Engine;
use bollard::query_parameters::{RemoveImageOptions, TagImageOptions};
use kubus_nodeagent::image::collection::Policy;
use kubus_nodeagent::image::collector;
use kubus_nodeagent::image::login::Logins;
use kubus_nodeagent::runtime::Runtime;
use serde_json::{Value, json};
use std::process::{Child, Command, Stdio};

/// `user` with this password, hashed as htpasswd does. Its base64 is not URL-safe at any offset.
const PASSWORD: &str = "s3~~~???>>>";
const HTPASSWD: &str = "user:$2b$04$i1Zq5KSgaS0H9iKLiMMpueBXrunBVh71nUXQROxbltdqUzBWoLDNS\n";

/// A registry that ends with the test.
struct Registry {
    process: Child,
    port: u16,
    files: tempfile::TempDir,
}

impl Registry {
    async fn start() -> Self {
        let files = tempfile::tempdir().unwrap();
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let (config, passwords) = (files.path().join("config.yml"), files.path().join("htpasswd"));
        std::fs::write(&passwords, HTPASSWD).unwrap();
        let settings = json!({"version": "0.1", "storage": {"filesystem": {"rootdirectory": files.path().join("data")}},
            "http": {"addr": format!("127.0.0.1:{port}")},
            "auth": {"htpasswd": {"realm": "test", "path": passwords}}});
        std::fs::write(&config, settings.to_string()).unwrap();
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(&config).stdout(Stdio::null()).stderr(Stdio::null());
        let process = command.spawn().expect("this test needs docker-registry; run it with `cargo xtask test`");
        let up = async { while tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_err() {} };
        tokio::time::timeout(crate::support::PATIENCE, up).await.expect("the registry listens");
        Self { process, port, files }
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_image_is_pulled_with_a_secret_and_refused_without() {
    let host = Host::new("registry").await;
    let registry = Registry::start().await;
    let repository = format!("localhost:{}/team/app", registry.port);
    let image = format!("{repository}:1");
    let tag = TagImageOptions { repo: Some(repository.clone()), tag: Some("1".to_owned()) };
    host.docker.tag_image(&host.image, Some(tag)).await.unwrap();
    let docker = |arguments: &[&str]| {
        let output =
            Command::new("docker").arg("--config").arg(registry.files.path()).args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    // With an entry in the file, `docker login` does not look for the desktop's credential store.
    std::fs::write(registry.files.path().join("config.json"), r#"{"auths": {"other.example": {}}}"#).unwrap();
    docker(&["login", "--username", "user", "--password", PASSWORD, &format!("localhost:{}", registry.port)]);
    docker(&["push", &image]);
    let second_name = format!("{repository}:2");
    docker(&["tag", &image, &second_name]);
    docker(&["push", &second_name]);
    docker(&["rmi", &second_name]);
    let force = RemoveImageOptions { force: true, ..RemoveImageOptions::default() };
    let untag = async || host.docker.remove_image(&image, Some(force.clone()), None).await.unwrap();
    untag().await;

    let auth = base64::engine::general_purpose::STANDARD;
    let config =
        json!({"auths": {format!("localhost:{}", registry.port): {"auth": auth.encode(format!("user:{PASSWORD}"))}}});
    let secret = json!({"data": {".dockerconfigjson": auth.encode(config.to_string())}});
    host.cluster.objects().secrets.insert("login".to_owned(), secret);
    let agent = host.agent().await;
    let pod = |image: &str, policy: &str, secrets: Value| {
        let mut container = host.shell("c", "exec sleep 1000");
        (container["image"], container["imagePullPolicy"]) = (json!(image), json!(policy));
        json!({"terminationGracePeriodSeconds": 0, "imagePullSecrets": secrets, "containers": [container]})
    };
    for (name, image, policy, reason, message) in [
        ("anonymous", image.as_str(), "Always", "ErrImagePull", "no basic auth credentials"),
        ("never", image.as_str(), "Never", "ErrImageNeverPull", "is not present with pull policy of Never"),
        ("wrong", "Not/A:Name:1", "Always", "InvalidImageName", "couldn't parse image name"),
    ] {
        host.cluster.create_pod(NODE, name, pod(image, policy, json!([])));
        let waiting = host.cluster.wait_pod(name, reason, |p| {
            let waiting = &first(p)["state"]["waiting"];
            (waiting["reason"] == reason).then(|| waiting["message"].as_str().unwrap_or_default().to_owned())
        });
        let told = waiting.await;
        assert!(told.contains(message), "{name}: {told}");
    }
    let backed_off = |p: &Value| (first(p)["state"]["waiting"]["reason"] == "ImagePullBackOff").then_some(());
    host.cluster.wait_pod("anonymous", "ImagePullBackOff", backed_off).await;

    host.cluster.create_pod(NODE, "known", pod(&image, "IfNotPresent", json!([{"name": "login"}, {"name": "gone"}])));
    let running = host.cluster.running("known").await;
    let id = first(&running)["imageID"].as_str().unwrap();
    assert!(id.starts_with(&format!("docker-pullable://{repository}@sha256:")), "{id}");
    assert_eq!(host.cluster.events("known", "Pulling"), [format!("Pulling image {image:?}")]);
    assert_eq!(host.cluster.events("known", "FailedToRetrieveImagePullSecret").len(), 1);

    // The image is on the node now, but only for pods with its credentials. Docker would serve a digest from its cache.
    let digest = id.split_once('@').unwrap().1;
    let server = format!("localhost:{}", registry.port);
    let logins = |password: &str| {
        let entry = json!({"username": "user", "password": password});
        let config = json!({"auths": {server.as_str(): entry}});
        let secret = json!({"data": {".dockerconfigjson": auth.encode(config.to_string())}});
        let mut logins = Logins::default();
        assert!(logins.add(&serde_json::from_value(secret).unwrap()));
        logins
    };
    let images = &agent.context().images;
    let by_digest = format!("{repository}@{digest}");
    let image_id = host.runtime.image(&image).await.unwrap().unwrap().id;
    for policy in ["IfNotPresent", "Always", "Never"] {
        for name in [&by_digest, &format!("{image}@{digest}"), &image] {
            for refused in [Logins::default(), logins("wrong")] {
                assert!(
                    images.fetch(name, policy, None, &refused, || ()).await.is_err(),
                    "{name} {policy} {refused:?}"
                );
            }
            images.fetch(name, policy, None, &logins(PASSWORD), || ()).await.unwrap();
        }
    }
    assert!(images.fetch(&image_id, "Never", None, &Logins::default(), || ()).await.is_err());
    let typo = format!("{repository}:typo");
    let unknown_tag = if host.has_containerd_images().await { ":typo: not found" } else { "manifest unknown" };
    for (name, image, secrets, message) in [
        ("other", &image, json!([]), "no basic auth credentials"),
        ("typo", &typo, json!([{"name": "login"}]), unknown_tag),
    ] {
        host.cluster.create_pod(NODE, name, pod(image, "IfNotPresent", secrets));
        let fails = |p: &Value| first(p)["state"]["waiting"]["message"].as_str()?.contains(message).then_some(());
        host.cluster.wait_pod(name, message, fails).await;
    }
    for name in ["anonymous", "never", "other"] {
        host.cluster.delete(name, 0);
        host.cluster.gone(name).await;
    }
    // The credentials that `docker login` left on the host serve every pod.
    std::fs::copy(registry.files.path().join("config.json"), agent.context().node.data_dir.join("config.json"))
        .unwrap();
    host.cluster.create_pod(NODE, "with-host-login", pod(&image, "IfNotPresent", json!([])));
    host.cluster.running("with-host-login").await;
    host.cluster.delete("with-host-login", 0);
    host.cluster.gone("with-host-login").await;

    // What the node pulled goes when no container has it; the name that the image had before is not the node's.
    let pulled = images.fetch(&second_name, "Always", None, &logins(PASSWORD), || ()).await.unwrap().image;
    // Without its registry, a container restarts, but no new one starts with what may be an old build.
    drop(registry);
    for previous in [Some(&pulled), None] {
        let result = images.fetch(&second_name, "Always", previous, &logins(PASSWORD), || ()).await;
        assert_eq!(result.is_ok(), previous.is_some(), "{result:?}");
    }
    let at_once = Policy { min_age_s: 0, ..Policy::default() };
    let is_there = async |name: &str| host.runtime.image(name).await.unwrap().is_some();
    collector::free_all(agent.context(), at_once).await.unwrap();
    assert!(is_there(&image).await);
    host.cluster.delete("known", 0);
    host.cluster.gone("known").await;
    collector::free_all(agent.context(), at_once).await.unwrap();
    assert!(!is_there(&image).await && !is_there(&second_name).await && is_there(&host.image).await);
}
