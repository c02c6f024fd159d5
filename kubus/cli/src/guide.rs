//! What a new user sees: the output of a bare `kubus`, and the equivalents of minikube's and kind's commands.

use std::ffi::OsString;

pub(crate) const GUIDE: &str = "\
Kubus is a Kubernetes that starts in seconds. Its resource commands are those of kubectl.

  kubus up                  Start a cluster on this machine; --name NAME starts another
  kubus apply -f FILE       Run an application
  kubus get pods            See what is running
  kubus why NAME            Find out why something is not
  kubus dashboard           Open the web dashboard
  kubus down                Stop the cluster; --purge deletes it

All commands: kubus --help
";

/// The first words of a command of minikube or kind, and what to do instead.
const EQUIVALENTS: [(&str, &str); 18] = [
    ("start", "run: kubus up [--name NAME]"),
    ("create cluster", "run: kubus up [--name NAME]"),
    ("stop", "run: kubus down"),
    ("pause", "run: kubus down"),
    ("delete cluster", "run: kubus down --purge [--name NAME]"),
    ("profile", "run: kubus cluster list; select one with --name NAME or --context kubus-NAME"),
    ("get clusters", "run: kubus cluster list"),
    ("get kubeconfig", "kubus up prints the path of the kubeconfig"),
    ("export kubeconfig", "run: kubus up --merge-kubeconfig"),
    ("update-context", "run: kubus up --merge-kubeconfig"),
    ("load", "run: kubus image load IMAGE"),
    ("docker-env", "nodes on this machine already use its Docker daemon's images"),
    ("service", "run: kubus port-forward service/NAME PORT, or see the addresses in: kubus get services"),
    ("tunnel", "LoadBalancer Services get addresses without one; see: kubus get services"),
    ("addons", "DNS, Ingress, metrics, storage and the dashboard are built in; see --disable in: kubus up --help"),
    ("ip", "run: kubus get nodes -o wide"),
    ("ssh", "run: kubus debug node/NAME -it --image=busybox"),
    ("kubectl", "leave out that word; for example: kubus get pods"),
];

/// The hint for a command line that failed, if it is one of minikube or kind.
pub(crate) fn equivalent(words: &[OsString]) -> Option<String> {
    let line: String = words.iter().skip(1).take(2).map(|word| format!("{} ", word.to_string_lossy())).collect();
    let (command, hint) = EQUIVALENTS.iter().find(|(command, _)| line.starts_with(&format!("{command} ")))?;
    Some(format!("Instead of \"{command}\" as in minikube or kind, {hint}"))
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;

    #[tokio::test]
    async fn new_users_are_pointed_to_the_right_command() {
        let server = FakeServer::with(&[]);
        assert_eq!(server.run("").await.out, super::GUIDE);
        for (line, hint) in
            [("start --cpus 2", "kubus up"), ("create cluster", "kubus up"), ("get clusters", "cluster list")]
        {
            let errors = server.run(line).await.err;
            assert!(errors.contains(hint), "{line}: {errors}");
        }
    }
}
