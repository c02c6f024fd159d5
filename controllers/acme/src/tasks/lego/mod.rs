//! DNS-01 through a provider's API. lego has no command that only writes a record, so it runs the whole order, with the
//! cluster's account. Versions 4 and 5 differ in their command lines, files and logs.

mod files;
mod log;

use super::Attempt;
use super::delegation::Solver;
use super::dns01::{KEY_ENTRY, KEY_SECRET, failed};
use super::order::Issued;
use files::Directory;
use kubus_api::acme::Report;
use std::collections::BTreeMap;
use std::io;
use std::process::Stdio;
use tokio::process::Command;

/// In either case. The host's other variables, such as the credentials of a backup bucket, are not meant for lego.
const INHERITED: [&str; 6] = ["PATH", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"];
/// These would change what runs, or override Kubus' settings.
const RESERVED_PREFIXES: [&str; 3] = ["LD_", "LEGO_", "PATH"];

type Variables = BTreeMap<String, String>;

/// The installed binary and the provider's credentials.
pub struct Lego {
    is_version_4: bool,
    variables: Variables,
}

fn command() -> Command {
    let mut command = Command::new("lego");
    let inherited =
        std::env::vars_os().filter(|(name, _)| INHERITED.iter().any(|kept| name.eq_ignore_ascii_case(kept)));
    command.env_clear().envs(inherited).stdin(Stdio::null()).kill_on_drop(true);
    command
}

fn cannot_run(error: io::Error) -> Report {
    failed(format!("cannot run lego: {error}; acme-dns-provider needs it in the PATH of every control plane"))
}

fn cannot_use_files(error: io::Error) -> Report {
    failed(format!("cannot use lego's files in {}: {error}", files::PARENT))
}

impl Attempt<'_> {
    pub async fn lego(&self) -> Result<Lego, Report> {
        // Debian 12's build does not know its version.
        let help = command().args(["run", "--help"]).output().await.map_err(cannot_run)?;
        let is_version_4 = !String::from_utf8_lossy(&help.stdout).contains("--accept-tos");
        let invalid = |fault: &str| failed(format!("the Secret kube-system/{KEY_SECRET} {fault}"));
        let secret = self.system_secret(KEY_SECRET).await?;
        let secret =
            secret.ok_or_else(|| invalid("is missing; `lego dnshelp -c CODE` lists the entries that it needs"))?;
        let mut variables = Variables::new();
        for (name, value) in secret.data.into_iter().flatten().filter(|(name, _)| name != KEY_ENTRY) {
            if RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
                return Err(invalid(&format!("may have only the provider's variables; remove {name}")));
            }
            let text = str::from_utf8(&value.0).ok().filter(|text| !text.contains('\0'));
            let text = text.ok_or_else(|| invalid(&format!("has binary data in {name}; store it as UTF-8")))?;
            variables.insert(name, text.trim_end_matches(['\r', '\n']).to_owned());
        }
        Ok(Lego { is_version_4, variables })
    }

    pub async fn order_with_lego(&mut self) -> Result<Issued, Report> {
        let lego = self.lego().await?;
        let account = self.account().await?;
        let key = self.saved_key().await?.and_then(|(_, der)| files::key_pem(der.secret_pkcs8_der()));
        let key = key.ok_or_else(|| self.unusable_key("it has no P-256 key"))?;
        let directory = Directory::with_account(self.settings, account.id(), &key).map_err(cannot_use_files)?;
        let mut names = Vec::from_iter(self.task.names.keys().map(String::as_str));
        // Version 4 makes the first name the common name, which has at most 64 bytes.
        let shortest = (0..names.len()).min_by_key(|position| names[*position].len()).unwrap_or_default();
        names.swap(0, shortest);
        let mut command = self.lego_command(&lego, &names, &directory).map_err(cannot_use_files)?;
        self.may_be_issued = true;
        let status = command.status().await.map_err(cannot_run)?;
        if status.success() {
            return directory.certificate(names[0]).map_err(cannot_use_files);
        }
        self.may_be_issued = status.code().is_none();
        let error = log::last_error(&directory.read_log().map_err(cannot_use_files)?);
        self.problems = log::problems_by_name(&error, &names, &lego.variables);
        let report = log::report(&format!("{error} ({status})"), &lego.variables);
        if self.problems.is_empty() && error.contains("rejectedIdentifier") {
            self.blame_mentioned(&error, &report);
        }
        if self.problems.is_empty() {
            self.blame_lego(&report);
        }
        Err(report)
    }

    /// The names that use HTTP-01 can still be ordered.
    pub fn blame_lego(&mut self, report: &Report) {
        let solvers = self.solvers.iter().filter(|(_, solver)| matches!(solver, Solver::Lego { .. }));
        self.problems.extend(solvers.map(|(name, _)| (name.clone(), report.clone())));
    }

    fn lego_command(&self, lego: &Lego, names: &[&str], directory: &Directory) -> io::Result<Command> {
        let mut command = command();
        command.args((!lego.is_version_4).then_some("run"));
        command.args(["--accept-tos", "--key-type=ec256", "--server", self.settings.directory()]);
        command.args(self.settings.email.iter().map(|email| format!("--email={email}")));
        command.args(self.settings.dns_provider.iter().map(|provider| format!("--dns={provider}")));
        command.args(self.resolver.servers.iter().map(|server| format!("--dns.resolvers={server}")));
        command.args(names.iter().map(|name| format!("--domains={name}")));
        // lego insists on this flag if the CA requires a binding, but reads its key only to register.
        command.arg("--eab");
        command.arg("--path").arg(directory.path());
        // By default, version 5 also waits for the resolvers, which have cached the record's absence.
        command.arg(if lego.is_version_4 { "run" } else { "--dns.propagation.disable-rns" });
        command.envs(&lego.variables).env("HOME", directory.path()).env("LEGO_LOG_FORMAT", "json");
        if let Some(file) = &self.context.config.ca_file {
            command.env("LEGO_CA_CERTIFICATES", std::path::absolute(file)?);
        }
        // lego would also follow a wildcard CNAME, which is meant for the site's visitors.
        if !self.solvers.values().any(|solver| *solver == Solver::Lego { has_alias: true }) {
            command.env("LEGO_DISABLE_CNAME_SUPPORT", "true");
        }
        let log = directory.create_log()?;
        command.current_dir(directory.path()).stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }
}
