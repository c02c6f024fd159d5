//! `kubus dashboard`: opens the gateway's dashboard in a browser, signed in as the caller.

use crate::connection::Client;
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use crate::grammar::GlobalArgs;
use crate::kubeconfig::ADMIN;
use crate::server::Caller;
use clap::Args;
use kubus_gateway::dashboard::{PATH, Sessions, TICKET_LIFETIME_S, TICKETS_PATH};
use kubus_host::Home;
use kubus_proto::request::Method;
use kubus_proto::user::Credential;
use kubus_proto::{ApiRequest, Reason, codec};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

/// The NATS identity of the administrator.
const ADMIN_IDENTITY: &str = "admin";
/// The group of the administrator's certificate.
const MASTERS: &str = "system:masters";

/// Open the web dashboard in a browser, signed in with your own permissions
#[derive(Args, Clone, Debug)]
pub struct DashboardArgs {
    /// Print the sign-in link instead of opening a browser; it works once, within two minutes
    #[arg(long)]
    url: bool,
}

/// Runs the command.
pub async fn run(args: DashboardArgs, global: &GlobalArgs, context: &Context) -> Result<()> {
    let connection = context.server.connection()?;
    let Some((cluster, client)) = connection.and_then(|found| Some((found.cluster.as_ref()?, &found.client))) else {
        fail!("NATS credentials do not name a gateway; select a cluster with --kubeconfig or --home");
    };
    let ticket = match client {
        Client::Https(_) => request_ticket(context).await?,
        Client::Nats { caller, .. } => seal_ticket(caller, &Home::at(global.home()?), context).await?,
    };
    let namespace = context.explicit_namespace.as_ref().or(context.configured_namespace.as_ref());
    let query = Query::new().with("ticket", ticket).with("ns", namespace.map_or("", String::as_str)).into_string();
    let address = format!("{}{PATH}", cluster.server.trim_end_matches('/'));
    // Browsers do not send a fragment, so the ticket appears in no access log.
    let link = format!("{address}#/?{query}");
    if !args.url {
        let minutes = TICKET_LIFETIME_S / 60;
        context.console.error_line(&match open_browser(&link) {
            Ok(()) => {
                format!("Opening {address} in your browser. If nothing opens, use this link within {minutes} minutes:")
            }
            Err(reason) => format!("Cannot open a browser: {reason}. Open this link within {minutes} minutes:"),
        });
    }
    context.console.line(&link);
    Ok(())
}

/// Asks the gateway, which has seen the caller's certificate or token.
async fn request_ticket(context: &Context) -> Result<String> {
    let response = match context.send(ApiRequest::new(Method::Post, TICKETS_PATH)).await {
        Err(error) if error.is(Reason::NotFound) => {
            fail!("this server has no dashboard: it is not Kubus, or an older release; check it with: kubus version")
        }
        result => result?,
    };
    let body: serde_json::Value = match response.content_type.as_str() {
        "" => codec::decode(&response.body).unwrap_or_default(),
        _ => serde_json::from_slice(&response.body).unwrap_or_default(),
    };
    body["ticket"].as_str().map(str::to_owned).ok_or_else(|| CliError::message("the gateway returned no ticket"))
}

/// Requests over NATS bypass the gateway, but the administrator's home has the key that gateways seal tickets with.
async fn seal_ticket(caller: &Caller, home: &Home, context: &Context) -> Result<String> {
    if caller.credentials.identity != ADMIN_IDENTITY {
        fail!("the NATS identity {:?} cannot sign in to the dashboard; use a kubeconfig", caller.credentials.identity);
    }
    // A stopped cluster or an invalid token is reported here rather than in the browser.
    context.get_path("/version", Query::new(), codec::JSON).await?;
    let mut user = caller.on_behalf.clone().unwrap_or_default();
    if user.credential == Credential::Anonymous {
        user.credential = Credential::Certificate { name: ADMIN.to_owned(), groups: vec![MASTERS.to_owned()] };
    }
    let key = home.pki("ca.key");
    let sessions = Sessions::load(&home.pki("ca.crt"), &key)
        .map_err(|error| CliError::message(format!("cannot read {} or its certificate: {error}", key.display())))?;
    Ok(sessions.ticket(&user, None)?)
}

/// Starts `$BROWSER` or the desktop's default, without waiting for it.
fn open_browser(link: &str) -> Result<(), String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let has_display = ["DISPLAY", "WAYLAND_DISPLAY"].into_iter().any(|name| variable(name).is_some());
    let line = variable("BROWSER").or(has_display.then(|| "xdg-open".to_owned()));
    let line = line.ok_or("there is no display, and BROWSER is not set")?;
    let mut words = line.split_whitespace();
    let program = words.next().unwrap_or_default();
    let mut command = Command::new(program);
    command.args(words).arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // In its own process group, a later Ctrl-C in this terminal does not close the browser.
    command.process_group(0).spawn().map(drop).map_err(|error| format!("{program}: {error}"))
}
