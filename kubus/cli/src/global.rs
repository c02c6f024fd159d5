//! Resolves the global flags to a home directory, credentials and a user.

use crate::connection::{ConnectionFlags, Environment, Selector, Transport};
use crate::error::{CliError, Result};
use crate::fail;
use crate::grammar::GlobalArgs;
use crate::kubeconfig::{ADMIN, Kubeconfig};
use crate::server::Caller;
use kubus_client::Credentials;
use kubus_host::Home;
use kubus_proto::user::UserInfo;
use std::path::PathBuf;

impl GlobalArgs {
    /// The cluster's home directory: `--home`, `$KUBUS_HOME`, `~/.kubus`, or the service's if only that has a cluster.
    pub fn home(&self) -> Result<PathBuf> {
        match self.home.clone().or_else(|| Environment::of_process().default_home) {
            Some(home) => Ok(home),
            None => fail!("HOME is not set; specify the cluster's directory with --home or KUBUS_HOME"),
        }
    }

    /// Whether the flags select a different cluster than the home directory's, whose discovery cache and kubeconfig
    /// then do not apply.
    pub fn targets_other_cluster(&self) -> bool {
        self.credentials.is_some() || !self.server.is_empty()
    }

    /// Path of the credentials file.
    pub fn credentials_path(&self) -> Result<PathBuf> {
        match &self.credentials {
            Some(path) => Ok(path.clone()),
            None => Ok(self.home()?.join("credentials").join("admin.json")),
        }
    }

    /// Loads the credentials; `--server` overrides their server list.
    pub fn credentials(&self) -> Result<Credentials> {
        let mut credentials =
            Credentials::load(&self.credentials_path()?).map_err(|error| CliError::message(error.to_string()))?;
        if !self.server.is_empty() {
            credentials.servers.clone_from(&self.server);
        }
        Ok(credentials)
    }

    /// Loads the kubeconfig in the home directory.
    pub fn kubeconfig(&self) -> Result<Kubeconfig> {
        Kubeconfig::load(&Home::at(self.home()?).kubeconfig())
    }

    /// Namespace of the current context. Errors in the kubeconfig are reported later, by the first request.
    pub fn configured_namespace(&self) -> Option<String> {
        if self.targets_other_cluster() {
            return None;
        }
        let config = self.kubeconfig().ok()?;
        let namespace = config.context(self.context.as_deref()).ok()??["namespace"].as_str()?;
        (!namespace.is_empty()).then(|| namespace.to_owned())
    }

    /// The NATS credentials to connect with, and the user to authenticate as or impersonate. Fails if the selected
    /// context needs HTTPS. Commands use their context's server instead, which also knows `--kubeconfig` and `--user`.
    pub fn caller(&self) -> Result<Caller> {
        match Selector::new(self, &ConnectionFlags::default(), &Environment::of_process()).select()?.transport {
            Transport::Nats(caller) => Ok(caller),
            Transport::Https(endpoint) => {
                fail!("the selected user can reach {} only over HTTPS, not over NATS", endpoint.cluster.server)
            }
        }
    }

    /// The user to impersonate, from `--as` and the `--as-*` flags.
    pub(crate) fn impersonated_user(&self) -> Result<Option<UserInfo>> {
        let mut user = UserInfo {
            name: self.as_user.clone().unwrap_or_default(),
            uid: self.as_uid.clone().unwrap_or_default(),
            groups: self.as_group.clone(),
            ..UserInfo::default()
        };
        for pair in &self.as_user_extra {
            let Some((key, value)) = pair.split_once('=') else {
                fail!("invalid --as-user-extra {pair:?}: it must be KEY=VALUE");
            };
            user.extra.entry(key.to_owned()).or_default().push(value.to_owned());
        }
        if user == UserInfo::default() {
            return Ok(None);
        }
        if user.name.is_empty() {
            fail!("requesting uid, groups or user-extra for {ADMIN} without impersonating a user");
        }
        Ok(Some(user))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grammar::{self, Grammar};
    use clap::FromArgMatches;

    fn impersonated_user(line: &str) -> Result<Option<UserInfo>> {
        let matches = grammar::command().try_get_matches_from(line.split(' ')).expect(line);
        Grammar::from_arg_matches(&matches).expect(line).global.impersonated_user()
    }

    #[test]
    fn flags_name_the_user_to_act_as() {
        assert_eq!(impersonated_user("kubus get po").expect("nobody"), None);
        let line = "kubus get po --as=jane --as-group=a --as-group b --as-uid=7 --as-user-extra=scopes=x";
        let user = impersonated_user(line).expect(line).expect("a user");
        assert_eq!((user.name.as_str(), user.uid.as_str(), user.groups.join(",")), ("jane", "7", "a,b".to_owned()));
        assert_eq!(user.extra["scopes"], ["x"]);
        assert!(impersonated_user("kubus get po --as-group=a").is_err());
        assert!(impersonated_user("kubus get po --as=jane --as-user-extra=a").is_err());
    }
}
