//! Runs a command in a federation's members: in all of them for `--all-clusters`, or where a placed workload is. The
//! members see the user's own credentials, never the hub's.

use crate::connection::{self, ConnectionFlags, Environment};
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::grammar::Operation;
use crate::invocation::Invocation;
use crate::{fail, resource_args};
use kubus_federation::api::{HUB, MEMBERS_PATH, Member, MemberSpec};
use kubus_federation::health::State;
use kubus_federation::locations;
use kubus_federation::objects::decode;
use kubus_host::home_of_context;
use kubus_proto::json::{items, text};
use kubus_proto::kinds::namespace;
use kubus_proto::{KindRow, Reason};
use serde_json::Value;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;
use tokio::process::Command;

/// How this program reaches a cluster.
#[derive(Clone, Default)]
struct Route {
    flags: Vec<OsString>,
    /// Whether it is a named cluster of this machine, which `KUBECONFIG` would hide.
    is_local: bool,
}

impl Route {
    /// This program with `words`, and the route's flags after theirs, since the last of a repeated flag wins.
    fn command(&self, words: &[OsString], more: &[&str]) -> Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        let (own, remote) = words.split_at(words.iter().position(|word| word == "--").unwrap_or(words.len()));
        command.args(own).args(more).args(&self.flags).args(remote);
        if self.is_local {
            command.env_remove("KUBECONFIG");
        }
        Ok(command)
    }

    /// The connection that [`Self::command`] would have.
    fn connect(&self, hub: &Context) -> Result<Context> {
        let mut words: Vec<OsString> = vec!["kubus".into(), "api-versions".into()];
        words.extend_from_slice(&self.flags);
        let invocation =
            crate::run::parse(&words, &hub.console).map_err(|error| CliError::Verbatim(error.to_string()))?;
        let mut environment = Environment::of_process();
        if self.is_local {
            environment.kubeconfig.clear();
        }
        Ok(connection::context(&invocation.cli, &invocation.flags, &environment, hub.console.clone()))
    }

    /// Fails unless it leads to the member. Contexts of different clusters often have the same name.
    async fn check(&self, spec: &MemberSpec, hub: &Context) -> Result<()> {
        let member = self.connect(hub)?;
        let is_member = match member.get(&namespace::ROW, "", "kube-system").await {
            Ok(system) => text(&system["metadata"]["uid"]) == spec.id,
            // Few users may read the ID. The hub checks it at the member's address.
            Err(error) if error.is(Reason::Forbidden) => {
                let cluster = member.server.connection()?.and_then(|connection| connection.cluster.as_ref());
                cluster.is_some_and(|cluster| cluster.server == spec.server.trim_end_matches('/'))
            }
            Err(error) => return Err(error),
        };
        if !is_member {
            fail!(
                "your context {} is not this member, or cannot read its namespace kube-system to show that; give \
                the member's context a name of its own, and pass that to: kubus federation join --member-context",
                spec.context
            );
        }
        Ok(())
    }

    /// Whether the member has no copy of the workload, or one without replicas.
    async fn lacks_pods(&self, row: &KindRow, workload: &Value, hub: &Context) -> Result<bool> {
        let member = self.connect(hub)?;
        Ok(match member.get(row, hub.namespace(), text(&workload["metadata"]["name"])).await {
            Ok(copy) => copy["spec"]["replicas"] == 0 || copy["status"]["desiredNumberScheduled"] == 0,
            Err(error) => error.is(Reason::NotFound),
        })
    }
}

/// The first of the user's contexts with the member's context name that leads to it.
async fn route(spec: &MemberSpec, flags: &ConnectionFlags, words: &[OsString], hub: &Context) -> Result<Route> {
    let context = OsString::from(format!("--context={}", spec.context));
    let named =
        words.iter().enumerate().rev().find_map(|(index, word)| match word.to_str()?.strip_prefix("--kubeconfig")? {
            "" => words.get(index + 1).cloned(),
            rest => rest.strip_prefix('=').map(OsString::from),
        });
    let home = home_of_context(&spec.context).filter(|_| named.is_none());
    let local = home.map(|home| Route { flags: vec![context.clone(), "--home".into(), home.into()], is_local: true });
    let personal = PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".kube/config");
    let file = named.or((!flags.names_kubeconfig()).then(|| personal.into()));
    let mut configured = Route { flags: vec![context], is_local: false };
    configured.flags.extend(file.into_iter().flat_map(|file| ["--kubeconfig".into(), file]));
    let (first, second) = match local {
        Some(local) if !flags.names_kubeconfig() => (local, Some(configured)),
        local => (configured, local),
    };
    let Err(error) = first.check(spec, hub).await else { return Ok(first) };
    match second {
        Some(second) if second.check(spec, hub).await.is_ok() => Ok(second),
        _ => Err(error),
    }
}

async fn members(context: &Context) -> Result<Vec<(String, Member)>> {
    let list = context.get_path(MEMBERS_PATH, Query::new(), "").await;
    let list = list.map_err(|error| CliError::message(format!("cannot list the federation's members: {error}")))?;
    Ok(items(&list["items"])
        .map(|member| (text(&member["metadata"]["name"]).to_owned(), decode::<Member>(member)))
        .collect())
}

/// `--all-clusters`. `words` is the whole command line.
pub(crate) async fn run(invocation: &Invocation, words: &[OsString], context: &Context) -> Result<()> {
    let Invocation { cli, flags, .. } = invocation;
    if let Some(flag) = flags.first_of_one_cluster(&cli.global) {
        fail!("{flag} is for one cluster; with --all-clusters, each one's context in your kubeconfig is used");
    }
    let is_table = match &cli.command {
        Operation::Get(args) if args.watch || args.watch_only => fail!("--all-clusters cannot watch"),
        Operation::Get(args) => {
            args.output.output.as_deref().is_none_or(|format| ["", "wide", "name"].contains(&format))
        }
        _ => false,
    };
    let clusters: Vec<_> =
        std::iter::once((HUB.to_owned(), Member::default())).chain(members(context).await?).collect();
    let width = clusters.iter().map(|(name, _)| name.len()).max().filter(|_| is_table);
    let mut has_failed = false;
    for (name, member) in &clusters {
        let route = if name == HUB { Ok(Route::default()) } else { route(&member.spec, flags, words, context).await };
        has_failed |= !print_output(name, route, width, words, context).await?;
    }
    if has_failed { Err(CliError::Exit(1)) } else { Ok(()) }
}

/// Runs `get` or `why` in a cluster. With a `width`, each line begins with the cluster's name. Returns whether it succeeded.
async fn print_output(
    name: &str,
    route: Result<Route>,
    width: Option<usize>,
    words: &[OsString],
    context: &Context,
) -> Result<bool> {
    let route = match route {
        Ok(route) => route,
        Err(error) => {
            context.console.error_line(&format!("{name}: {error}"));
            return Ok(false);
        }
    };
    let mut command = route.command(&words[1..], &["--all-clusters=false", "--namespace", context.namespace()])?;
    let output = command.stdin(Stdio::null()).output().await?;
    if let Some(width) = width {
        let lines = String::from_utf8_lossy(&output.stdout);
        lines.lines().for_each(|line| context.console.line(&format!("{name:<width$}   {line}")));
    } else {
        context.console.error_line(&format!("# {name}"));
        context.console.write(&output.stdout);
    }
    String::from_utf8_lossy(&output.stderr)
        .lines()
        .for_each(|line| context.console.error_line(&format!("{name}: {line}")));
    Ok(output.status.success())
}

/// The workload that the command line names as TYPE/NAME.
async fn named_workload(words: &[OsString], context: &Context) -> Option<(&'static KindRow, Value)> {
    let arguments =
        words[1..].iter().take_while(|word| *word != "--").filter_map(|word| word.to_str()?.split_once('/'));
    for (kind, name) in
        arguments.filter(|(kind, name)| !kind.is_empty() && !kind.starts_with('-') && !name.contains('/'))
    {
        let Ok(row) = resource_args::row(kind, context).await else { continue };
        if !["apps", "batch"].contains(&row.group) {
            return None;
        }
        let workload = context.get(row, context.namespace(), name).await.ok()?;
        return Some((row, workload));
    }
    None
}

fn condition<'a>(workload: &'a Value, name: &str) -> Option<&'a Value> {
    items(&workload["status"]["conditions"]).find(|condition| condition["type"] == name)
}

/// Continues a command that has ended with `done` on a hub. One that needs a pod runs in the first member that has
/// one, and `why` also explains an unhealthy workload in each of its members.
pub(crate) async fn follow_placement(
    done: Result<()>,
    is_why: bool,
    flags: &ConnectionFlags,
    words: &[OsString],
    context: &Context,
) -> Result<()> {
    let needs_pod = matches!(done, Err(CliError::InMembers(_)));
    let has_flag = |prefixes: &[&str]| {
        let mut own = words.iter().take_while(|word| *word != "--").filter_map(|word| word.to_str());
        own.any(|word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
    };
    let explains =
        is_why && matches!(done, Ok(()) | Err(CliError::Exit(_))) && !has_flag(&["-o", "--output", "--all-clusters"]);
    // The hub's credentials and address must not be used for a member.
    let is_bound_to_hub =
        has_flag(&["-s", "--server", "--token", "--credentials", "--user", "--cluster", "--client-", "--password"]);
    if !(needs_pod || explains) || is_bound_to_hub {
        return done;
    }
    let Some((row, workload)) = named_workload(words, context).await else { return done };
    let Some(placed) = condition(&workload, "Placed") else { return done };
    let has_failed = condition(&workload, "Failed").is_some_and(|failed| failed["status"] == "True");
    if explains && placed["status"] == "True" && !has_failed {
        return done;
    }
    let Ok(members) = members(context).await else { return done };
    let locations = locations(|name| condition(&workload, name).map(|condition| text(&condition["message"])));
    let holders = locations.into_iter().filter_map(|holder| members.iter().find(|(name, _)| name == holder));
    for (name, member) in holders.filter(|(_, member)| member.status.state == State::Ready) {
        match route(&member.spec, flags, words, context).await {
            Ok(route) if needs_pod => {
                if route.lacks_pods(row, &workload, context).await? {
                    continue;
                }
                context.console.error_line(&format!("Using the member {name}"));
                let status = route.command(&words[1..], &["--namespace", context.namespace()])?.status().await?;
                return if status.success() { Ok(()) } else { Err(CliError::Exit(status.code().unwrap_or(1))) };
            }
            route => _ = print_output(name, route, None, words, context).await?,
        }
    }
    done
}
