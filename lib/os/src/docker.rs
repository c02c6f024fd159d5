//! Finds the Docker daemon that the `docker` command would use.
//! <https://docs.docker.com/engine/manage-resources/contexts/>

use serde_json::Value;
use sha2::{Digest, Sha256};
use std::io;
use std::path::{Path, PathBuf};

/// The context that stands for `$DOCKER_HOST`, or else the system's socket.
const DEFAULT: &str = "default";

/// The selected Docker context names no daemon that a node can use.
#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    /// Its file is missing or damaged.
    #[error("cannot read the Docker context {name:?}: {error}")]
    Unreadable {
        /// The context.
        name: String,
        /// The cause.
        error: io::Error,
    },
    /// Its daemon is not on a Unix socket.
    #[error("the Docker context {name:?} is at {host:?}, but a node needs a Unix socket on its own host")]
    Remote {
        /// The context.
        name: String,
        /// Its address.
        host: String,
    },
}

/// The socket of the selected context; `None` for the default context.
pub fn context_socket() -> Result<Option<PathBuf>, ContextError> {
    select(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
}

/// The socket of the default context; `None` if `$DOCKER_HOST` names a remote daemon.
pub fn default_socket() -> Option<PathBuf> {
    match std::env::var("DOCKER_HOST") {
        Ok(host) if !host.is_empty() => host.strip_prefix("unix://").map(PathBuf::from),
        _ => Some(PathBuf::from("/var/run/docker.sock")),
    }
}

fn select(variable: impl Fn(&str) -> Option<String>) -> Result<Option<PathBuf>, ContextError> {
    if variable("DOCKER_HOST").is_some() {
        return Ok(None);
    }
    let directory = variable("DOCKER_CONFIG").map(PathBuf::from);
    let directory = directory.unwrap_or_else(|| std::env::home_dir().unwrap_or_else(|| "/".into()).join(".docker"));
    // Docker, too, goes on without a configuration that it cannot read.
    let current = || Some(read(&directory.join("config.json")).ok()?["currentContext"].as_str()?.to_owned());
    let name = variable("DOCKER_CONTEXT").or_else(current).filter(|name| !name.is_empty() && name != DEFAULT);
    let Some(name) = name else { return Ok(None) };
    let context = match read(&directory.join(format!("contexts/meta/{}/meta.json", hex::encode(Sha256::digest(&name)))))
    {
        Ok(context) => context,
        Err(error) => return Err(ContextError::Unreadable { name, error }),
    };
    let host = context["Endpoints"]["docker"]["Host"].as_str().unwrap_or_default();
    match host.strip_prefix("unix://") {
        Some(socket) => Ok(Some(socket.into())),
        None => Err(ContextError::Remote { name, host: host.to_owned() }),
    }
}

fn read(path: &Path) -> io::Result<Value> {
    Ok(serde_json::from_slice(&std::fs::read(path)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn docker_host_overrides_docker_context_which_overrides_the_configuration() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |path: String, content: Value| {
            let path = directory.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            std::fs::write(path, content.to_string()).expect("written");
        };
        // The IDs that `docker context create` gives to "aa" and "bb".
        for (id, host) in [
            ("961b6dd3ede3cb8ecbaacbd68de040cd78eb2ed5889130cceb4c49268ea4d506", "unix:///run/a.sock"),
            ("3b64db95cb55c763391c707108489ae18b4112d783300de38e033b4c98c3deaf", "ssh://example.test"),
        ] {
            write(format!("contexts/meta/{id}/meta.json"), json!({"Endpoints": {"docker": {"Host": host}}}));
        }
        let selected = |variables: &[(&str, &str)]| {
            let variable = |name: &str| match name {
                "DOCKER_CONFIG" => Some(directory.path().display().to_string()),
                _ => variables.iter().find(|(own, _)| *own == name).map(|(_, value)| (*value).to_owned()),
            };
            select(variable).map_or_else(|error| error.to_string(), |socket| format!("{socket:?}"))
        };
        assert_eq!(selected(&[]), "None");
        write("config.json".to_owned(), json!({"currentContext": "aa"}));
        for (variables, expected) in [
            (&[][..], "/run/a.sock"),
            (&[("DOCKER_CONTEXT", "default")][..], "None"),
            (&[("DOCKER_CONTEXT", "bb")][..], "needs a Unix socket"),
            (&[("DOCKER_CONTEXT", "cc")][..], "cannot read the Docker context \"cc\""),
            (&[("DOCKER_CONTEXT", "aa"), ("DOCKER_HOST", "unix:///run/b.sock")][..], "None"),
        ] {
            assert!(selected(variables).contains(expected), "{variables:?}: {}", selected(variables));
        }
    }
}
