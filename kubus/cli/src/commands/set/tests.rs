//! What kubectl says and does for the same words over the same files.

use crate::fake::FakeServer;
use std::path::Path;

const DEPLOYMENT: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      initContainers: [{name: i, image: i}]
      containers:
      - name: nginx
        image: a
        env:
        - {name: A, value: '1'}
        - {name: S, valueFrom: {secretKeyRef: {name: s, key: k}}}
        - {name: F, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
      - {name: side, image: b}
";
const BINDING: &str = "\
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: rb}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: r}
subjects: [{kind: User, name: u, apiGroup: rbac.authorization.k8s.io}]
";
const SERVICE: &str = "apiVersion: v1\nkind: Service\nmetadata: {name: s}\nspec: {selector: {a: b}}\n";

async fn run(directory: &Path, line: &str, input: &str) -> (String, String, i32) {
    let (what, rest) = line.split_once(' ').unwrap_or((line, ""));
    let mut words = vec!["set", what, "--local"];
    let file = |name: &str| directory.join(name).display().to_string();
    let files = [("@d", file("d.yaml")), ("@b", file("b.yaml")), ("@s", file("s.yaml"))];
    for word in rest.split(' ').filter(|word| !word.is_empty()) {
        match files.iter().find(|(name, _)| *name == word) {
            Some((_, file)) => words.extend(["-f", file.as_str()]),
            None => words.push(word),
        }
    }
    let outcome = FakeServer::with(&[]).run_with_input(&words, input).await;
    (outcome.out, outcome.err, outcome.code)
}

#[tokio::test]
async fn fields_are_set_as_in_kubectl() {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, text) in [("d.yaml", DEPLOYMENT), ("b.yaml", BINDING), ("s.yaml", SERVICE)] {
        std::fs::write(directory.path().join(name), text).expect("file");
    }
    let listed =
        "# Deployment web, container nginx\nA=1\n# S from secret s, key k\n# F from field path metadata.name\n";
    let updated = |what: &str| format!("deployment.apps/web {what} updated\n");
    let env = "-o jsonpath={.spec.template.spec.containers[*].env[*].name}";
    for (line, out, err) in [
        ("image @d nginx=b", updated("image"), ""),
        ("image @d nginx=a", String::new(), ""),
        ("image @d", String::new(), "error: at least one image update is required\n"),
        (
            "image @d bar=c foo=b",
            String::new(),
            "error: unable to find container named \"bar\"\nerror: unable to find container named \"foo\"\n",
        ),
        (
            "image @s nginx=b",
            String::new(),
            "error: service/s the object is not a pod or does not have a pod template: *v1.Service\n",
        ),
        (&format!("env @d B=2 A- {env}"), "S F B B".to_owned(), ""),
        ("env @d A=2", updated("env"), ""),
        (
            "env @d A=2 --overwrite=false",
            String::new(),
            "error: deployment.apps/web 'A' already has a value (1), and --overwrite is false\n",
        ),
        ("env @d --list", format!("{listed}# Deployment web, container side\n# Deployment web, container i\n"), ""),
        ("env @d -c nginx --prefix=P_ B=2 --list", format!("{listed}P_B=2\n"), ""),
        ("env @d -c si* -e - --list", "# Deployment web, container side\nZ=1\nY=2\n".to_owned(), ""),
        ("env @d -c zz X=1", String::new(), "Warning: Deployment/web does not have any containers matching \"zz\"\n"),
        (
            "env @d X=1 X-",
            String::new(),
            "error: can not both modify and remove the same environment variable in the same command\n",
        ),
        (
            "env A=1 deploy/x",
            String::new(),
            "error: all resources must be specified before environment changes: A=1 deploy/x\n",
        ),
        ("resources @d --limits=cpu=1", updated("resource requirements"), ""),
        ("resources @d --limits=cpu=1 -c zz", String::new(), "error: unable to find container named zz\n"),
        (
            "resources @d --limits=cpu",
            String::new(),
            "error: Invalid argument syntax cpu, expected <resource>=<value>\n",
        ),
        ("selector @s x=y -o jsonpath={.spec.selector}", "{\"x\":\"y\"}".to_owned(), ""),
        ("selector @d x=y", String::new(), "error: setting a selector is only supported for Services\n"),
        ("serviceaccount @d robot -o jsonpath={..serviceAccountName}", "robot".to_owned(), ""),
        ("serviceaccount @d", String::new(), "error: serviceaccount is required\n"),
        ("subject @b --user=v", "rolebinding.rbac.authorization.k8s.io/rb subjects updated\n".to_owned(), ""),
        ("subject @b --user=u", String::new(), ""),
        ("subject @b --serviceaccount=a", String::new(), "error: serviceaccount must be <namespace>:<name>\n"),
    ] {
        let (printed, errors, code) = run(directory.path(), line, "Z=1\n#c\nY=2\n").await;
        assert_eq!((printed, errors.as_str()), (out, err), "{line}");
        assert_eq!(code, i32::from(err.starts_with("error")), "{line}");
    }
}

#[test]
fn a_star_stands_for_anything() {
    for (pattern, name, fits) in [
        ("*", "", true),
        ("a*", "abc", true),
        ("*c", "abc", true),
        ("a*c*", "abcd", true),
        ("a", "ab", false),
        ("*x*", "ab", false),
    ] {
        assert_eq!(super::fits(pattern, name), fits, "{pattern} {name}");
    }
}
