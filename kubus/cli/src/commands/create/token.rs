//! `kubus create token NAME`: requests a ServiceAccount token.

use crate::context::{Context, Target};
use crate::error::Result;
use crate::fail;
use crate::printer::OutputArgs;
use crate::watching::parse_duration;
use clap::Args;
use kubus_proto::kinds::service_account::ROW;
use serde_json::{Value, json};
use std::time::Duration;

/// Objects that a token can be bound to, with their API versions.
const BOUND_KINDS: [(&str, &str); 3] = [("Node", "v1"), ("Pod", "v1"), ("Secret", "v1")];

/// Flags of `create token`.
#[derive(Args, Clone, Debug)]
pub(super) struct TokenArgs {
    /// Name of the ServiceAccount
    name: String,
    /// Audience of the token; may be repeated [default: the API server]
    #[arg(long, value_name = "NAME")]
    audience: Vec<String>,
    /// Requested lifetime, e.g. 10m; the API server may adjust it
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Kind of the object to bind the token to: Node, Pod or Secret. Deleting the object invalidates the token
    #[arg(long, value_name = "KIND")]
    bound_object_kind: Option<String>,
    /// Name of the bound object
    #[arg(long, value_name = "NAME")]
    bound_object_name: Option<String>,
    /// UID of the bound object
    #[arg(long, value_name = "UID")]
    bound_object_uid: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Asks for the token and prints it.
pub(super) async fn run(args: &TokenArgs, context: &Context) -> Result<()> {
    let output = args.output.parse()?;
    let target = Target::of(&ROW, context.namespace(), &args.name).subresource("token");
    let response = context.create_subresource(&target, &token_request(args)?).await;
    let response = response.map_err(|error| error.about("failed to create token"))?;
    if !output.is_table() {
        context.console.print(&output.render(&response)?);
        return Ok(());
    }
    match response["status"]["token"].as_str().filter(|token| !token.is_empty()) {
        Some(token) => context.console.line(token),
        None => fail!("failed to create token: no token in server response"),
    }
    Ok(())
}

fn token_request(args: &TokenArgs) -> Result<Value> {
    let mut spec = json!({"audiences": args.audience});
    if let Some(duration) = args.duration.filter(|duration| !duration.is_zero()) {
        if duration.subsec_nanos() != 0 {
            fail!("--duration cannot be expressed in units less than seconds");
        }
        spec["expirationSeconds"] = json!(duration.as_secs());
    }
    match (&args.bound_object_kind, &args.bound_object_name, &args.bound_object_uid) {
        (Some(kind), Some(name), uid) => {
            let Some((_, version)) = BOUND_KINDS.iter().find(|(known, _)| known == kind) else {
                let known = BOUND_KINDS.map(|(kind, _)| kind).join(", ");
                fail!("supported --bound-object-kind values are {known}");
            };
            spec["boundObjectRef"] = json!({"kind": kind, "apiVersion": version, "name": name});
            if let Some(uid) = uid {
                spec["boundObjectRef"]["uid"] = json!(uid);
            }
        }
        (Some(_), None, _) => fail!("--bound-object-name is required if --bound-object-kind is provided"),
        (None, Some(_), _) => fail!("--bound-object-name can only be set if --bound-object-kind is provided"),
        (None, None, Some(_)) => fail!("--bound-object-uid can only be set if --bound-object-kind is provided"),
        (None, None, None) => {}
    }
    Ok(json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "metadata": {}, "spec": spec}))
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn the_token_is_printed_alone() {
        let server = FakeServer::with(&[]);
        let path = "/api/v1/namespaces/default/serviceaccounts/robot/token".to_owned();
        server.responses.lock().expect("responses").insert(("POST", path), json!({"status": {"token": "abc"}}));
        for (line, out, err) in [
            ("robot --duration=10m --audience=x --bound-object-kind=Pod --bound-object-name=p", "abc\n", ""),
            ("robot -o jsonpath={.status.token}", "abc", ""),
            (
                "robot --bound-object-kind=Job --bound-object-name=p",
                "",
                "error: supported --bound-object-kind values are Node, Pod, Secret\n",
            ),
            (
                "robot --bound-object-kind=Pod",
                "",
                "error: --bound-object-name is required if --bound-object-kind is provided\n",
            ),
        ] {
            let outcome = server.run(&format!("create token {line}")).await;
            assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (out, err), "{line}");
        }
        let sent = &server.requests()[0];
        for part in ["\"expirationSeconds\":600", "\"audiences\":[\"x\"]", "\"boundObjectRef\":{"] {
            assert!(sent.contains(part), "{part} in {sent}");
        }
    }
}
