//! A user's way through contexts, with what kubectl says to the same words.

use crate::fake::FakeServer;
use std::path::Path;

const CONFIG: &str = "\
apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: Y2E=
    server: https://127.0.0.1:6443
  name: kubus
contexts:
- context:
    cluster: kubus
    user: kubernetes-admin
  name: kubus
current-context: kubus
kind: Config
users:
- name: kubernetes-admin
  user:
    client-certificate-data: Y2E=
    client-key-data: Y2E=
";

async fn run(home: &Path, line: &str) -> (String, String) {
    let home = home.display().to_string();
    let mut words = vec!["config"];
    words.extend(line.split(' '));
    words.extend(["--home", &home]);
    let outcome = FakeServer::with(&[]).run_with_input(&words, "").await;
    assert_eq!(outcome.code, i32::from(!outcome.err.is_empty() && !outcome.err.starts_with("warning")), "{outcome:?}");
    (outcome.out.replace(&home, "HOME"), outcome.err.replace(&home, "HOME"))
}

#[tokio::test]
async fn contexts_change_as_in_kubectl() {
    let home = tempfile::tempdir().expect("a directory");
    std::fs::write(home.path().join("kubeconfig"), CONFIG).expect("file");
    let headers = "CURRENT   NAME    CLUSTER   AUTHINFO           NAMESPACE\n";
    let contexts = format!(
        "{headers}*         kubus   kubus     kubernetes-admin   custom-namespace\n          x                 jane               \n"
    );
    for (line, out, err) in [
        ("current-context", "kubus\n", ""),
        ("get-contexts", &format!("{headers}*         kubus   kubus     kubernetes-admin   \n"), ""),
        ("set-context --current --namespace=custom-namespace", "Context \"kubus\" modified.\n", ""),
        ("set-context x --user=jane", "Context \"x\" created.\n", ""),
        ("set-context", "", "error: you must specify a non-empty context name or --current\n"),
        ("set-context a --current", "", "error: you cannot specify both a context name and --current\n"),
        ("get-contexts", &contexts, ""),
        ("get-contexts -o name", "kubus\nx\n", ""),
        ("get-contexts nope --no-headers", "", "error: context nope not found\n"),
        ("use-context x", "Switched to context \"x\".\n", ""),
        ("use-context nope", "", "error: no context exists with the name: \"nope\"\n"),
        ("view --minify", "", "error: cannot locate cluster \n"),
        ("set-credentials docker-for-desktop --token=abc", "User \"docker-for-desktop\" set.\n", ""),
        ("get-users", "NAME\ndocker-for-desktop\nkubernetes-admin\n", ""),
        ("get-clusters", "NAME\nkubus\n", ""),
        ("view -o jsonpath={.users[0].user.token}", "REDACTED", ""),
        ("view --raw -o jsonpath={.users[0].user.token}", "abc", ""),
        ("delete-user docker-for-desktop", "deleted user docker-for-desktop from HOME/kubeconfig\n", ""),
        ("delete-user nope", "", "error: cannot delete user nope, not in HOME/kubeconfig\n"),
        ("rename-context x y", "Context \"x\" renamed to \"y\".\n", ""),
        ("rename-context x z", "", "error: cannot rename the context \"x\", it's not in HOME/kubeconfig\n"),
        (
            "rename-context y kubus",
            "",
            "error: cannot rename the context \"y\", the context \"kubus\" already exists in HOME/kubeconfig\n",
        ),
        (
            "delete-context y",
            "deleted context y from HOME/kubeconfig\n",
            "warning: this removed your active context, use \"kubus config use-context\" to select a different one\n",
        ),
        ("use-context kubus", "Switched to context \"kubus\".\n", ""),
        ("set-context --current --namespace=", "Context \"kubus\" modified.\n", ""),
        ("view", &CONFIG.replace("Y2E=", "DATA+OMITTED"), ""),
        ("view --minify --raw", CONFIG, ""),
    ] {
        assert_eq!(run(home.path(), line).await, (out.to_owned(), err.to_owned()), "{line}");
    }
}

#[tokio::test]
async fn clusters_users_and_fields_change_as_in_kubectl() {
    let home = tempfile::tempdir().expect("a directory");
    std::fs::write(home.path().join("kubeconfig"), CONFIG).expect("file");
    std::fs::write(home.path().join("ca.crt"), "ca").expect("file");
    let whole = "\
apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: Y2E=
    proxy-url: http://p
    server: https://1.2.3.4
  name: e2e
contexts:
- context:
    cluster: \"\"
    namespace: dev
    user: \"\"
  name: a.b
current-context: \"\"
kind: Config
users:
- name: jane
  user:
    client-key-data: Y2E=
";
    for (line, out, err) in [
        ("set-cluster e2e --insecure-skip-tls-verify --tls-server-name=n", "Cluster \"e2e\" set.\n", ""),
        ("set-cluster e2e --server=https://1.2.3.4 --certificate-authority=HOME/ca.crt", "Cluster \"e2e\" set.\n", ""),
        ("set-cluster e2e --proxy-url=http://p", "Cluster \"e2e\" set.\n", ""),
        ("set-cluster e2e --embed-certs", "", "error: you must specify a --certificate-authority to embed\n"),
        (
            "set-cluster e2e --embed-certs --certificate-authority=HOME/no",
            "",
            "error: could not stat certificate-authority file HOME/no: stat HOME/no: no such file or directory\n",
        ),
        (
            "set-cluster e2e --insecure-skip-tls-verify=true --certificate-authority=HOME/ca.crt",
            "",
            "error: you cannot specify a certificate authority and insecure mode at the same time\n",
        ),
        ("set-credentials jane --username=jane --password=x", "User \"jane\" set.\n", ""),
        ("set-credentials jane --token=x", "User \"jane\" set.\n", ""),
        ("set-credentials jane --client-key=HOME/ca.crt --embed-certs", "User \"jane\" set.\n", ""),
        (
            "set-credentials jane --token=x --username=jane",
            "",
            "error: you cannot specify more than one authentication method at the same time: --token, \
             --username/--password\n",
        ),
        ("unset users.jane.token", "Property \"users.jane.token\" unset.\n", ""),
        ("set contexts.a.b.namespace dev", "Property \"contexts.a.b.namespace\" set.\n", ""),
        ("set current-context a.b", "Property \"current-context\" set.\n", ""),
        (
            "set clusters.e2e.insecure-skip-tls-verify perhaps",
            "",
            "error: strconv.ParseBool: parsing \"perhaps\": invalid syntax\n",
        ),
        (
            "set clusters.kubus.certificate-authority-data c --set-raw-bytes",
            "Property \"clusters.kubus.certificate-authority-data\" set.\n",
            "",
        ),
        ("set contexts.a.nope dev", "", "error: can't set a map to a value: contexts.a.nope has fields of its own\n"),
        ("set nope dev", "", "error: unable to parse nope after [] at api.Config\n"),
        ("unset clusters.none.server", "", "error: current map key `none` is invalid\n"),
        ("unset contexts.kubus", "Property \"contexts.kubus\" unset.\n", ""),
        ("delete-cluster kubus", "deleted cluster kubus from HOME/kubeconfig\n", ""),
        ("delete-cluster kubus", "", "error: cannot delete cluster kubus, not in HOME/kubeconfig\n"),
        ("delete-user kubernetes-admin", "deleted user kubernetes-admin from HOME/kubeconfig\n", ""),
        ("unset current-context", "Property \"current-context\" unset.\n", ""),
        ("view --flatten", whole, ""),
        ("unset clusters", "Property \"clusters\" unset.\n", ""),
        ("get-clusters", "NAME\n", ""),
    ] {
        let words = line.replace("HOME", &home.path().display().to_string());
        assert_eq!(run(home.path(), &words).await, (out.to_owned(), err.to_owned()), "{line}");
    }
}
