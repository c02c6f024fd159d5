//! Runs a backup command in a container, and ends one whose exit was not seen.

use kubus_client::Bus;
use kubus_client::stream::{self, Received, StreamError};
use kubus_proto::ApiRequest;
use kubus_proto::request::Method;
use kubus_proto::stream::channel;
use std::time::Duration;

/// How much of the end of a command's stderr is kept for its error.
const STDERR_LIMIT_BYTES: usize = 300;
/// Stays the parent of the script in `$1`, so that the name in `$0` stays in the process list.
const NAMED_PARENT: &str = r#"sh -c "$1"; exit $?"#;
const STOP_SCRIPT: &str = include_str!("stop.sh");

pub struct Container<'a> {
    pub namespace: &'a str,
    pub pod: &'a str,
    pub name: &'a str,
}

/// What the exec stream has shown of a command.
#[derive(Debug)]
pub enum Outcome {
    Exited {
        code: i32,
        stderr: String,
    },
    /// It still runs.
    TimedOut,
    /// The stream failed, so the command may never have started, or may still run.
    Unknown(String),
}

/// The command line of `script`.
pub fn shell(script: &str) -> Vec<String> {
    ["sh", "-c", script].map(str::to_owned).into()
}

/// The same for a script that [`stop`] can find by `id`.
pub fn stoppable(script: &str, id: &str) -> Vec<String> {
    [shell(NAMED_PARENT), vec![format!("kubus-backup-before-{id}"), script.to_owned()]].concat()
}

/// The command line that kills that script and its descendants. It exits with 0 only if none of them is left.
pub fn stop(id: &str) -> Vec<String> {
    [shell(STOP_SCRIPT), vec!["sh".to_owned(), id.to_owned()]].concat()
}

pub async fn run(bus: &Bus, container: &Container<'_>, command: &[String], timeout: Duration) -> Outcome {
    match tokio::time::timeout(timeout, follow(bus, container, command)).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => Outcome::Unknown(error.to_string()),
        Err(_) => Outcome::TimedOut,
    }
}

async fn follow(bus: &Bus, container: &Container<'_>, command: &[String]) -> Result<Outcome, StreamError> {
    // Dropping the sender would end the session.
    let (_sender, mut receiver) = stream::open(bus, request(container, command)).await?;
    let mut stderr = Vec::new();
    loop {
        match receiver.next().await? {
            Received::Data { channel: channel::STDERR, data } => {
                stderr.extend_from_slice(&data);
                stderr.drain(..stderr.len().saturating_sub(STDERR_LIMIT_BYTES));
            }
            Received::Data { .. } | Received::Close { .. } => {}
            Received::End { exit_code: Some(code) } => {
                let stderr = String::from_utf8_lossy(&stderr).trim().replace(char::is_control, " ");
                return Ok(Outcome::Exited { code, stderr });
            }
            Received::End { exit_code: None } => {
                return Ok(Outcome::Unknown("its stream ended without an exit code".to_owned()));
            }
        }
    }
}

fn request(container: &Container<'_>, command: &[String]) -> ApiRequest {
    let Container { namespace, pod, name } = container;
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs([("container", *name), ("stdout", "true"), ("stderr", "true")]);
    query.extend_pairs(command.iter().map(|word| ("command", word)));
    let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}/exec");
    ApiRequest { query: query.finish(), ..ApiRequest::new(Method::Post, path) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Read};
    use std::process::{Command, Stdio};

    fn command(line: &[String]) -> Command {
        let mut command = Command::new(&line[0]);
        command.args(&line[1..]);
        command
    }

    #[test]
    fn stop_ends_the_script_and_its_descendants_before_they_act() {
        let id = uuid::Uuid::new_v4().to_string();
        let script = "(sleep 60; echo locked) & sh -c 'echo started; sleep 60; echo locked'";
        let mut first = command(&stoppable(script, &id)).stdout(Stdio::piped()).spawn().expect("starts");
        let mut output = BufReader::new(first.stdout.take().expect("a pipe"));
        output.read_line(&mut String::new()).expect("reads");
        assert!(command(&stop("another")).status().expect("runs").success());
        assert!(first.try_wait().expect("a status").is_none());

        assert!(command(&stop(&id)).status().expect("runs").success());
        let mut rest = String::new();
        output.read_to_string(&mut rest).expect("reads");
        assert_eq!(rest, "");
        assert!(!first.wait().expect("a status").success());
    }

    #[test]
    fn stoppable_script_keeps_its_exit_code() {
        assert_eq!(command(&stoppable("exit 3", "id")).status().expect("runs").code(), Some(3));
    }
}
