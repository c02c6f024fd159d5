//! `kubus notify`: sets, tests and silences the receivers of problems.

use super::problems::{self, columns, local};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use k8s_openapi::api::core::v1::Secret;
use kubus_api::problems::*;
use kubus_client::{Api, Unless};
use kubus_formats::parse_duration;
use kubus_proto::Reason;
use kubus_proto::json::text;
use kubus_proto::time_span::{self, TimeSpan};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How often the settings are edited if another client changes them meanwhile.
const ATTEMPTS_LIMIT: usize = 5;
const FILE_LIMIT_BYTES: u64 = 16 << 10;
/// Allows for a request that is in flight, and then for the test's own.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const TEST_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Add a receiver, or change the given settings of one
    Set(Box<SetArgs>),
    /// List the receivers with their status, and the silences
    List,
    /// Have the cluster send a test message, and wait for the result
    Test {
        /// The receiver
        name: String,
    },
    /// Remove a receiver
    Remove {
        /// The receiver
        name: String,
    },
    /// Hold back the notifications about an object, a namespace (-n) or everything (-A) for a time
    Silence(SilenceArgs),
    /// End a silence early
    Unsilence {
        /// The silence, as in `kubus notify list`
        id: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    /// A name for the receiver
    name: String,
    /// Its protocol
    #[arg(long = "type", value_name = "TYPE")]
    #[arg(value_parser = one_of::<Format>(&["alertmanager", "slack", "webhook", "ntfy", "heartbeat"]))]
    format: Option<Format>,
    /// Its URL, which may have a user and a password; - reads it from standard input
    #[arg(long)]
    url: Option<String>,
    /// File with a bearer token; an empty value removes the token
    #[arg(long, value_name = "FILE")]
    token_file: Option<String>,
    /// File with the CA certificates that verify it; an empty value selects the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// Send only the problems of these namespaces; an empty value selects the whole cluster
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    namespaces: Option<Vec<String>>,
    /// The lowest severity to send [default: warning]
    #[arg(long, value_parser = one_of::<Severity>(&["info", "warning", "critical"]))]
    severity: Option<Severity>,
    /// What messages call this cluster [default: its ID]
    #[arg(long = "cluster-name", value_name = "NAME")]
    shown_name: Option<String>,
    /// Where its readers open the dashboard; an empty value removes the links [default: the kubeconfig's server]
    #[arg(long, value_name = "URL")]
    dashboard_url: Option<String>,
    /// Send a problem again this often while it stays open, such as 4h; 0 turns that off [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = time_span::unsigned)]
    remind: Option<Duration>,
}

#[derive(Args, Debug)]
pub(crate) struct SilenceArgs {
    /// The object of a problem, as in `kubus problems`
    #[arg(value_name = "TYPE/NAME")]
    object: Option<String>,
    /// How long the silence lasts, such as 2h or 7d
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    duration: Duration,
    /// Only problems with this reason, such as OOMKilled
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
    /// In the whole cluster
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// A note for other administrators
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

fn one_of<T: DeserializeOwned + Clone + Send + Sync + 'static>(
    names: &'static [&'static str],
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(names).try_map(|name| serde_json::from_value::<T>(json!(name)))
}

impl From<SettingsError> for CliError {
    fn from(error: SettingsError) -> Self {
        Self::message(error.to_string())
    }
}

pub(crate) async fn run(command: Command, context: &Context) -> Result<()> {
    if context.explicit_namespace.is_some() && !matches!(command, Command::Silence(_)) {
        fail!(
            "receivers belong to the cluster, so -n does not apply; to route problems, use: kubus notify set NAME --namespaces"
        );
    }
    let result = match command {
        Command::Set(args) => set(&args, context).await?,
        Command::List => list(context).await?,
        Command::Test { name } => test(&name, context).await?,
        Command::Silence(args) => silence(args, context).await?,
        Command::Remove { name } => {
            edit(context, &|settings| {
                settings.receivers.remove(&name).map(drop).ok_or_else(|| unknown("receiver", &name))
            })
            .await?;
            format!("Removed receiver {name}")
        }
        Command::Unsilence { id } => {
            edit(context, &|settings| settings.silences.remove(&id).map(drop).ok_or_else(|| unknown("silence", &id)))
                .await?;
            format!("Ended silence {id}")
        }
    };
    context.console.line(result.trim_end());
    Ok(())
}

fn unknown(what: &str, name: &str) -> CliError {
    CliError::message(format!("there is no {what} {name:?}; see: kubus notify list"))
}

fn secrets(context: &Context) -> Api<Value> {
    context.api::<Secret>(NAMESPACE).cast()
}

/// Null if there is none.
async fn stored_settings(context: &Context) -> Result<Value> {
    Ok(secrets(context).get_opt(SETTINGS_NAME).await?.unwrap_or_default())
}

async fn statuses(context: &Context) -> Result<BTreeMap<String, ReceiverStatus>> {
    let receivers = context.api::<ProblemReceiver>("").list().await?;
    Ok(receivers.into_iter().map(|receiver| (receiver.name().to_owned(), receiver.status)).collect())
}

async fn edit(context: &Context, change: &(dyn Fn(&mut Settings) -> Result<()> + Sync)) -> Result<()> {
    for _ in 0..ATTEMPTS_LIMIT {
        let stored = stored_settings(context).await?;
        let mut settings = Settings::from_secret(&stored)?;
        settings.silences.retain(|_, silence| silence.until > context.now());
        change(&mut settings)?;
        settings.check()?;
        let object = settings.to_secret(&stored);
        let api = secrets(context);
        let written =
            if stored.is_null() { api.create(&object).await } else { api.replace(SETTINGS_NAME, &object).await };
        if written.unless(Reason::Conflict).unless(Reason::AlreadyExists)?.flatten().is_some() {
            return Ok(());
        }
    }
    fail!("the notification settings keep changing; run this again")
}

/// The text of a file or of standard input; empty for an empty name.
fn read(flag: &str, file: &str, context: &Context) -> Result<String> {
    let result = match file {
        "" => return Ok(String::new()),
        "-" => context.console.read_text(FILE_LIMIT_BYTES),
        _ => kubus_manifest::read_text(file, FILE_LIMIT_BYTES),
    };
    match result {
        Err(error) => fail!("{flag}: cannot read {file}: {error}"),
        Ok(text) if text.trim().is_empty() => fail!("{flag}: {file} is empty"),
        Ok(text) => Ok(text.trim().to_owned()),
    }
}

async fn set(args: &SetArgs, context: &Context) -> Result<String> {
    let name = &args.name;
    let url = if args.url.as_deref() == Some("-") { Some(read("--url", "-", context)?) } else { args.url.clone() };
    let token = args.token_file.as_ref().map(|file| read("--token-file", file, context)).transpose()?;
    let ca = args.ca_file.as_ref().map(|file| read("--ca-file", file, context)).transpose()?;
    if ca.as_ref().is_some_and(|ca| !ca.is_empty() && CertificateDer::from_pem_slice(ca.as_bytes()).is_err()) {
        fail!("--ca-file: the file has no certificate in PEM format");
    }
    let cluster = context.server.connection()?.and_then(|connection| connection.cluster.as_ref());
    let gateway = cluster.map(|cluster| cluster.server.clone()).filter(|url| Receiver::is_dashboard_url(url));
    let change = |settings: &mut Settings| {
        if !settings.receivers.contains_key(name) && (args.format.is_none() || url.is_none()) {
            fail!("the new receiver {name:?} needs --type and --url");
        }
        let receiver = settings.receivers.entry(name.clone()).or_default();
        receiver.owner.take_if(|_| url.is_some());
        receiver.format = args.format.unwrap_or(receiver.format);
        receiver.severity = args.severity.unwrap_or(receiver.severity);
        for (given, saved) in [
            (&url, &mut receiver.url),
            (&token, &mut receiver.token),
            (&ca, &mut receiver.ca),
            (&args.shown_name, &mut receiver.cluster_name),
        ] {
            given.iter().for_each(|given| saved.clone_from(given));
        }
        if let Some(interval) = args.remind {
            receiver.remind_seconds = (!interval.is_zero()).then_some(interval.as_secs());
        }
        let implied = receiver.dashboard_url.take().or_else(|| gateway.clone());
        receiver.dashboard_url =
            args.dashboard_url.clone().or(implied.filter(|_| receiver.format != Format::Heartbeat));
        if let Some(namespaces) = &args.namespaces {
            receiver.namespaces = namespaces.iter().filter(|namespace| !namespace.is_empty()).cloned().collect();
        }
        Ok(())
    };
    // An earlier release would store the receiver and never use it.
    problems::list(NAMESPACE, "", context).await?;
    edit(context, &change).await?;
    Ok(format!("Saved receiver {name}\nNext: kubus notify test {name}"))
}

async fn list(context: &Context) -> Result<String> {
    let mut settings = Settings::from_secret(&stored_settings(context).await?)?;
    settings.silences.retain(|_, silence| silence.until > context.now());
    let statuses = statuses(context).await?;
    let receivers = settings.receivers.iter().map(|(name, receiver)| {
        let status = match statuses.get(name).filter(|_| receiver.owner.is_some()) {
            None => "Pending".to_owned(),
            Some(ReceiverStatus { is_inherited: true, .. }) => {
                "Off: restored from another cluster; set its --url again".to_owned()
            }
            Some(ReceiverStatus { error: Some(error), .. }) => format!("Failing: {error}"),
            Some(ReceiverStatus { test_error: Some(error), .. }) => format!("Failing: the last test failed: {error}"),
            Some(_) => "Active".to_owned(),
        };
        let format = text(&json!(receiver.format)).to_owned();
        let severity = if receiver.format == Format::Heartbeat { "" } else { receiver.severity.as_str() };
        [
            name.clone(),
            format,
            receiver.origin().unwrap_or_default(),
            receiver.namespaces.join(","),
            severity.to_owned(),
            receiver
                .remind_seconds
                .map(|seconds| TimeSpan::from(Duration::from_secs(seconds)).to_string())
                .unwrap_or_default(),
            receiver.dashboard_url.clone().unwrap_or_default(),
            status,
        ]
    });
    let receivers = match settings.receivers.is_empty() {
        true => "No receivers. Add one with: kubus notify set NAME --type TYPE --url URL\n".to_owned(),
        false => columns(
            ["RECEIVER", "TYPE", "SERVER", "NAMESPACES", "SEVERITY", "REMIND", "DASHBOARD", "STATUS"],
            receivers,
        ),
    };
    if settings.silences.is_empty() {
        return Ok(receivers);
    }
    let silences = settings.silences.into_iter().map(|(id, Silence { namespace, object, reason, until, comment })| {
        [id, namespace, object, reason, local(until, context), comment]
    });
    Ok(format!("{receivers}\n{}", columns(["SILENCE", "NAMESPACE", "OBJECT", "REASON", "UNTIL", "COMMENT"], silences)))
}

fn new_id() -> String {
    format!("{:08x}", rand::random::<u32>())
}

/// The controller manager sends the message, since it is its connection to the receiver that counts.
async fn test(name: &str, context: &Context) -> Result<String> {
    let test = Some(new_id());
    let request = |settings: &mut Settings| {
        settings.receivers.get_mut(name).ok_or_else(|| unknown("receiver", name))?.test.clone_from(&test);
        Ok(())
    };
    edit(context, &request).await?;
    let started = Instant::now();
    while started.elapsed() < TEST_TIMEOUT {
        match statuses(context).await?.remove(name).filter(|status| status.test == test) {
            Some(ReceiverStatus { test_error: Some(error), .. }) => {
                fail!("receiver {name} did not get the test: {error}")
            }
            Some(_) => return Ok(format!("Receiver {name} accepted the test")),
            None => tokio::time::sleep(TEST_POLL_INTERVAL).await,
        }
    }
    fail!("the controller manager has not sent the test within {} s; see: kubus status", TEST_TIMEOUT.as_secs())
}

async fn silence(args: SilenceArgs, context: &Context) -> Result<String> {
    if args.all_namespaces
        && let Some(namespace) = &context.explicit_namespace
    {
        fail!("-A silences all namespaces, and -n only {namespace}; pass one of them");
    }
    let (namespace, object) = match args.object.as_deref().map(|object| object.split_once('/')) {
        None if context.explicit_namespace.is_none() && !args.all_namespaces => {
            fail!("name what to silence: TYPE/NAME, -n NAMESPACE, or -A for the whole cluster")
        }
        None => (context.namespace().to_owned(), String::new()),
        Some(None | Some((_, ""))) => fail!("name the object as TYPE/NAME, such as deployment/web"),
        Some(Some((kind @ ("check" | "receiver"), name))) => {
            (context.explicit_namespace.clone().unwrap_or_default(), format!("{kind}/{name}"))
        }
        Some(Some((kind, name))) => match context.kinds.by_name(kind, context).await? {
            Some(row) => (context.namespace_of(row), format!("{}/{name}", row.kind.to_lowercase())),
            None => fail!("the server doesn't have a resource type {kind:?}"),
        },
    };
    let Some(until) = context.now().checked_add(args.duration).ok().filter(|_| !args.duration.is_zero()) else {
        fail!("--for must be a positive duration, such as 2h or 7d");
    };
    let silence = Silence {
        namespace: if args.all_namespaces { String::new() } else { namespace },
        object,
        reason: args.reason.unwrap_or_default(),
        until,
        comment: args.comment.unwrap_or_default(),
    };
    let open = problems::list(&silence.namespace, "", context).await?.items;
    let covered = open.iter().filter(|problem| silence.applies_to(problem)).count();
    let id = new_id();
    let add = |settings: &mut Settings| {
        settings.silences.insert(id.clone(), silence.clone());
        Ok(())
    };
    edit(context, &add).await?;
    Ok(format!("Added silence {id} until {}; it covers {covered} of the open problems", local(until, context)))
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;

    #[tokio::test]
    async fn silence_refuses_one_namespace_together_with_all() {
        for line in ["notify silence -A -n shop --for 1h", "-n shop notify silence deploy/web -A --for 1h"] {
            let server = FakeServer::with(&[]);
            assert!(server.run(line).await.err.contains("pass one of them"), "{line}");
            assert!(server.requests().is_empty());
        }
    }
}
