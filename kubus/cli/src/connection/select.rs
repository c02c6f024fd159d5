//! The rules that select a kubeconfig, a cluster, a user and a transport. They read files but connect to nothing.

use super::entries::{Cluster, Endpoint, User};
use super::files::KubeconfigFiles;
use super::flags::{ConnectionFlags, given, is_http};
use super::local::LocalCluster;
use crate::error::{CliError, Result};
use crate::fail;
use crate::grammar::{GlobalArgs, Operation};
use crate::kubeconfig::{Kubeconfig, Section};
use crate::server::Caller;
use kubus_host::{Home, SYSTEM_HOME, default_home};
use kubus_proto::user::{Credential, OnBehalf};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::io::ErrorKind::PermissionDenied;
use std::path::PathBuf;

/// The variables that take part in the selection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment {
    /// The files in `KUBECONFIG`.
    pub kubeconfig: Vec<PathBuf>,
    /// `HOME`.
    pub user_home: Option<PathBuf>,
    /// The cluster's home directory, unless a flag names one.
    pub default_home: Option<PathBuf>,
}

impl Environment {
    /// The variables of this process.
    pub(crate) fn of_process() -> Self {
        let mut kubeconfig = Vec::new();
        for path in std::env::split_paths(&std::env::var_os("KUBECONFIG").unwrap_or_default()) {
            if !path.as_os_str().is_empty() && !kubeconfig.contains(&path) {
                kubeconfig.push(path);
            }
        }
        let user_home = std::env::var_os("HOME").map(PathBuf::from);
        Self { kubeconfig, default_home: default_home(user_home.as_deref(), SYSTEM_HOME.as_ref()), user_home }
    }
}

/// How requests travel.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)]
pub(crate) enum Transport {
    Nats(Caller),
    Https(Endpoint),
}

/// The outcome of the selection.
#[derive(Debug)]
pub(crate) struct Selection {
    pub transport: Transport,
    /// The kubeconfig's entry for the cluster, if one was used.
    pub cluster: Option<Cluster>,
    /// The context's namespace.
    pub namespace: Option<String>,
    /// File of the discovery cache.
    pub cache: Option<PathBuf>,
    /// Tells the user about a choice that neither a flag nor a variable made.
    pub notice: Option<String>,
}

/// Where a kubeconfig came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Flag,
    Variable,
    Home,
    /// `~/.kube/config`.
    Kubectl,
}

/// The inputs of the selection.
pub(crate) struct Selector<'a> {
    global: &'a GlobalArgs,
    flags: &'a ConnectionFlags,
    environment: &'a Environment,
    home: Option<Home>,
    local: Option<LocalCluster>,
    /// Whether the home's cluster wins over another one in `KUBECONFIG`.
    prefers_home: bool,
}

impl<'a> Selector<'a> {
    pub(crate) fn new(global: &'a GlobalArgs, flags: &'a ConnectionFlags, environment: &'a Environment) -> Self {
        let home = global.home.as_ref().or(environment.default_home.as_ref()).cloned().map(Home::at);
        let local = home.clone().and_then(LocalCluster::of);
        Self { global, flags, environment, local, home, prefers_home: flags.has_home_flag }
    }

    /// On a cluster's host, `kubus backup` and `kubus image` mean that cluster unless a flag names another.
    /// Released scripts rely on it.
    pub(crate) fn for_command(mut self, command: &Operation) -> Self {
        self.prefers_home |= matches!(command, Operation::Backup(_) | Operation::Image(_))
            && self.local.is_some()
            && self.flags.first_of_connection(self.global).is_none();
        self
    }

    /// The kubeconfig files that commands read and `kubus config` edits.
    pub(crate) fn files(&self) -> Result<KubeconfigFiles> {
        Ok(self.source()?.1)
    }

    fn source(&self) -> Result<(Source, KubeconfigFiles)> {
        if let Some(path) = given(&self.flags.kubectl.kubeconfig) {
            return Ok((Source::Flag, KubeconfigFiles::load(&[path.into()])?));
        }
        if !self.environment.kubeconfig.is_empty() {
            let files = KubeconfigFiles::load(&self.environment.kubeconfig);
            // `--home` decides between two clusters, but does not make the user of this one its administrator.
            let names_home = |files: &KubeconfigFiles| {
                self.cluster(&files.resolved()).is_ok_and(|cluster| self.local.iter().any(|local| local.is(&cluster)))
            };
            if !self.prefers_home || files.as_ref().is_ok_and(names_home) {
                return Ok((Source::Variable, files?));
            }
        }
        let is_used = |home: &&Home| self.global.home.is_some() || self.local.is_some() || home.kubeconfig().exists();
        match (self.home.as_ref().filter(is_used), &self.environment.user_home) {
            (Some(home), _) => Ok((Source::Home, KubeconfigFiles::load(&[home.kubeconfig()])?)),
            (None, Some(user_home)) => Ok((Source::Kubectl, KubeconfigFiles::load(&[user_home.join(".kube/config")])?)),
            (None, None) => fail!("HOME is not set; name a cluster with --kubeconfig, --home or KUBUS_HOME"),
        }
    }

    /// Selects the cluster, the user and the transport.
    pub(crate) fn select(&self) -> Result<Selection> {
        if self.names_nats()? {
            return self.by_credentials(None);
        }
        let (source, files) = self.source()?;
        if source == Source::Flag && !PathBuf::from(files.names()).exists() {
            fail!("stat {}: no such file or directory", files.names());
        }
        let config = files.resolved();
        let context = self.context(&config)?;
        let has_cluster_flag = given(&self.flags.kubectl.cluster).is_some() || self.api_server()?.is_some();
        if context.is_null() && !has_cluster_flag {
            let has_flags = self.flags.first_of_kubeconfig(self.global).is_some();
            return match (source, &self.local) {
                (Source::Home, Some(local)) if !has_flags => self.by_credentials(Some(&local.home)),
                _ => Err(self.no_cluster(source, &files)),
            };
        }
        let cluster = self.cluster(&config)?;
        let is_decided = given(&self.global.context).is_some()
            || given(&self.flags.kubectl.cluster).is_some()
            || (self.flags.has_server_flag && self.api_server()?.is_some());
        if let Some(local) = self.local.as_ref().filter(|local| !local.is(&cluster))
            && source == Source::Variable
            && !is_decided
        {
            return Err(two_clusters(&files, &config, &cluster, local));
        }
        let user = self.user(&config, context)?;
        if cluster.is_plain() && (self.global.token.is_some() || given(&self.flags.kubectl.username).is_some()) {
            fail!("credentials are never sent without TLS, and {} has none; use an https:// URL", cluster.server);
        }
        let nats = self.local.as_ref().and_then(|local| Some((local, local.over_nats(&cluster, &user)?)));
        let (transport, cache) = match nats {
            Some((local, on_behalf)) => {
                let global = GlobalArgs { home: Some(local.home.root().to_owned()), ..GlobalArgs::default() };
                (nats_transport(&global, on_behalf)?, self.home_cache(&local.home))
            }
            None => (Transport::Https(Endpoint { cluster: cluster.clone(), user }), self.cache_file(&cluster.server)),
        };
        let notice = (source == Source::Kubectl && !is_decided).then(|| {
            let (name, server, file) = (&cluster.name, &cluster.server, files.names());
            format!("Using cluster {name:?} at {server} from {file}; set KUBECONFIG to choose it without this notice")
        });
        let namespace = context["namespace"].as_str().filter(|name| !name.is_empty()).map(str::to_owned);
        Ok(Selection { transport, cluster: Some(cluster), namespace, cache, notice })
    }

    /// The value of `--server`, if it is an API server's URL.
    fn api_server(&self) -> Result<Option<&str>> {
        match self.global.server.as_slice() {
            // KUBUS_SERVER does not redirect the credentials of a kubeconfig that a flag names.
            _ if !self.flags.has_server_flag && given(&self.flags.kubectl.kubeconfig).is_some() => Ok(None),
            [server] if is_http(server) => Ok(Some(server)),
            servers if servers.iter().any(|server| is_http(server)) => {
                fail!("--server takes one https:// URL, or a list of NATS servers")
            }
            _ => Ok(None),
        }
    }

    /// Whether NATS credentials or servers select the cluster, instead of a kubeconfig.
    fn names_nats(&self) -> Result<bool> {
        let has_servers = self.global.server.iter().any(|server| !server.is_empty() && !is_http(server));
        let (variable, flag, is_flag) = match (&self.global.credentials, has_servers) {
            (None, false) => return Ok(false),
            (Some(_), _) if self.flags.has_credentials_flag || !has_servers => {
                ("KUBUS_CREDENTIALS", "--credentials", self.flags.has_credentials_flag)
            }
            _ => ("KUBUS_SERVER", "--server", self.flags.has_server_flag),
        };
        let https = self.api_server()?.map(|_| "--server=https://");
        match self.flags.first_of_kubeconfig(self.global).or(https) {
            Some("--kubeconfig") if !is_flag => Ok(false),
            Some(other) => fail!(
                "{} selects a NATS connection, to which {other} does not apply; remove one of them",
                if is_flag { flag } else { variable }
            ),
            None if !is_flag && !self.flags.has_home_flag && !self.environment.kubeconfig.is_empty() => fail!(
                "both {variable} and KUBECONFIG ({}) name a cluster; choose one with {flag} or --kubeconfig",
                self.environment.kubeconfig[0].display()
            ),
            None => Ok(true),
        }
    }

    /// Connects with NATS credentials alone: those of the flags, or those in `home`.
    fn by_credentials(&self, home: Option<&Home>) -> Result<Selection> {
        let credential = self.global.token.clone().map(Credential::Bearer).unwrap_or_default();
        let on_behalf = OnBehalf { credential, impersonate: self.global.impersonated_user()?, ..OnBehalf::default() };
        let global = GlobalArgs { home: self.home.as_ref().map(|home| home.root().to_owned()), ..self.global.clone() };
        let (transport, cache) = (nats_transport(&global, on_behalf)?, home.and_then(|home| self.home_cache(home)));
        Ok(Selection { transport, cluster: None, namespace: None, cache, notice: None })
    }

    /// The selected context; null if there is none.
    fn context<'c>(&self, config: &'c Kubeconfig) -> Result<&'c Value> {
        let name = given(&self.global.context).or(Some(config.current()).filter(|name| !name.is_empty()));
        Ok(if name.is_some() { config.context(name)?.unwrap_or(&Value::Null) } else { &Value::Null })
    }

    fn cluster(&self, config: &Kubeconfig) -> Result<Cluster> {
        let (args, server) = (&self.flags.kubectl, self.api_server()?);
        let name = given(&args.cluster).or(self.context(config)?["cluster"].as_str()).unwrap_or_default();
        match config.entry(Section::Clusters, name) {
            None if server.is_none() || given(&args.cluster).is_some() => fail!("cluster {name:?} does not exist"),
            entry => Cluster::read(name, entry.unwrap_or(&Value::Null), server, args),
        }
    }

    fn user(&self, config: &Kubeconfig, context: &Value) -> Result<User> {
        let args = &self.flags.kubectl;
        let name = given(&args.user).or(context["user"].as_str()).unwrap_or_default();
        let entry = config.entry(Section::Users, name);
        let has_credential = self.global.token.is_some() || args.client_certificate.is_some();
        if entry.is_none() && !name.is_empty() && (given(&args.user).is_some() || !has_credential) {
            fail!("auth info {name:?} does not exist");
        }
        let mut user = User::read(name, entry.unwrap_or(&Value::Null), self.global.token.as_deref(), args)?;
        user.impersonate = self.global.impersonated_user()?.or(user.impersonate);
        Ok(user)
    }

    fn home_cache(&self, home: &Home) -> Option<PathBuf> {
        match &self.flags.kubectl.cache_dir {
            Some(_) => self.cache_file(&home.root().display().to_string()),
            None => Some(home.root().join("cache/kinds.json")),
        }
    }

    /// A file for one cluster in `--cache-dir`, or beside kubectl's cache.
    fn cache_file(&self, cluster: &str) -> Option<PathBuf> {
        let default = || Some(self.environment.user_home.as_ref()?.join(".kube/cache"));
        let directory = self.flags.kubectl.cache_dir.clone().or_else(default)?;
        Some(directory.join("kubus").join(format!("{}.json", hex::encode(Sha256::digest(cluster)))))
    }

    fn no_cluster(&self, source: Source, files: &KubeconfigFiles) -> CliError {
        let files = files.names();
        CliError::message(match (source, &self.local) {
            (Source::Variable, Some(local)) => format!(
                "KUBECONFIG ({files}) has no current context; select one with --context, or unset KUBECONFIG to use \
                 the cluster in {}",
                local.home.root().display()
            ),
            (Source::Variable | Source::Flag, _) | (_, Some(_)) => {
                format!("the kubeconfig {files} has no current context; select one with --context")
            }
            (Source::Kubectl, None)
                if std::fs::read_dir(SYSTEM_HOME).is_err_and(|error| error.kind() == PermissionDenied) =>
            {
                format!("only root can use the cluster in {SYSTEM_HOME}; use sudo, or name a cluster with KUBECONFIG")
            }
            (Source::Home | Source::Kubectl, None) => format!(
                "no cluster is configured in {}; run `kubus up` first, or name a cluster with --kubeconfig, \
                 KUBECONFIG or --credentials",
                self.home.as_ref().map_or(files, |home| home.root().display().to_string())
            ),
        })
    }

    /// The `KUBECONFIG` for a plugin with these arguments; `None` if it keeps the variable as it is.
    pub(crate) fn for_plugin(&self, arguments: &[std::ffi::OsString]) -> Result<Option<PathBuf>> {
        if self.environment.kubeconfig.is_empty() {
            return Ok(self.home.as_ref().map(Home::kubeconfig).filter(|file| file.exists()));
        }
        let decides = |word: &std::ffi::OsString| {
            let word = word.to_string_lossy();
            ["--kubeconfig", "--context", "--cluster", "--server"].contains(&word.split('=').next().unwrap_or_default())
        };
        let Some(local) = self.local.as_ref().filter(|_| !arguments.iter().any(decides)) else { return Ok(None) };
        let files = self.files()?;
        let config = files.resolved();
        match self.cluster(&config) {
            Ok(cluster) if !local.is(&cluster) => Err(two_clusters(&files, &config, &cluster, local)),
            _ => Ok(None),
        }
    }
}

fn nats_transport(global: &GlobalArgs, on_behalf: OnBehalf) -> Result<Transport> {
    let on_behalf = (on_behalf != OnBehalf::default()).then_some(on_behalf);
    Ok(Transport::Nats(Caller { credentials: global.credentials()?, on_behalf }))
}

fn two_clusters(files: &KubeconfigFiles, config: &Kubeconfig, cluster: &Cluster, local: &LocalCluster) -> CliError {
    let (files, home) = (files.names(), local.home.root().display());
    CliError::message(format!(
        "KUBECONFIG and the home directory name different clusters:\n  \
         KUBECONFIG ({files}): cluster {:?} at {}\n  \
         home directory ({home}): the cluster at {}\n\
         Choose the first with --context={}, or the second with --home={home}",
        cluster.name,
        cluster.server,
        local.url(),
        config.current(),
    ))
}
