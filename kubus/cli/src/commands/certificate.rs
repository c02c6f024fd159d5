//! `kubus certificate approve|deny`: decides CertificateSigningRequests.
//! <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_certificate/>

use crate::context::{Context, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::{self, FileArgs};
use crate::printer::{OutputArgs, full_name};
use clap::{Args, Subcommand};
use kubus_proto::Reason;
use kubus_proto::kinds::certificate_signing_request::ROW;
use kubus_proto::time::timestamp;
use serde_json::{Value, json};

/// Maximum attempts to update a request that is modified concurrently.
const ATTEMPT_LIMIT: usize = 10;

/// Approve or deny certificate signing requests
#[derive(Args, Clone, Debug)]
pub struct CertificateArgs {
    #[command(subcommand)]
    what: CertificateCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum CertificateCommand {
    /// Approve certificate signing requests, so that the signer issues the certificates
    Approve(DecisionArgs),
    /// Deny certificate signing requests
    Deny(DecisionArgs),
}

/// Flags of `approve` and `deny`.
#[derive(Args, Clone, Debug)]
struct DecisionArgs {
    /// Names of the CertificateSigningRequests
    names: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Update a request even if it already has this decision
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Approval or denial, and the condition that records it.
struct Decision {
    condition: &'static str,
    opposite: &'static str,
    reason: &'static str,
    message: &'static str,
    done: &'static str,
}

const APPROVE: Decision = Decision {
    condition: "Approved",
    opposite: "Denied",
    reason: "KubectlApprove",
    message: "This CSR was approved by kubectl certificate approve.",
    done: "approved",
};
const DENY: Decision = Decision {
    condition: "Denied",
    opposite: "Approved",
    reason: "KubectlDeny",
    message: "This CSR was denied by kubectl certificate deny.",
    done: "denied",
};

/// Runs the command.
pub async fn run(args: CertificateArgs, context: &Context) -> Result<()> {
    let (args, decision) = match args.what {
        CertificateCommand::Approve(args) => (args, APPROVE),
        CertificateCommand::Deny(args) => (args, DENY),
    };
    let (mut names, mut errors) = (args.names.clone(), Vec::new());
    if !args.files.is_empty() {
        let (manifests, wrong) = manifest::read(&args.files, context).await?;
        errors.extend(wrong);
        for manifest in manifests {
            if std::ptr::eq(manifest.row, &ROW) {
                names.push(manifest.name().to_owned());
            } else {
                let got = kubus_proto::status::qualified(manifest.row.kind, manifest.row.group);
                errors.push(CliError::message(format!(
                    "can only handle CertificateSigningRequest.certificates.k8s.io objects, got {got}"
                )));
            }
        }
    } else if names.is_empty() {
        fail!("one or more CSRs must be specified as <name> or -f <filename>");
    }
    let output = args.output.parse()?;
    for name in names {
        match decide(&name, &decision, args.force, context).await {
            Ok(_) if output.is_table() => {
                context.console.line(&format!("{} {}", full_name(&ROW, &name), decision.done));
            }
            Ok(request) => context.console.print(&output.render(&args.output.shown(request))?),
            Err(error) => errors.push(error),
        }
    }
    CliError::all(errors)
}

async fn decide(name: &str, decision: &Decision, force: bool, context: &Context) -> Result<Value> {
    let mut last = None;
    for _ in 0..ATTEMPT_LIMIT {
        let mut request = context.get(&ROW, "", name).await?;
        let conditions = request["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let has = |kind: &str| conditions.iter().any(|condition| condition["type"] == kind);
        if has(decision.opposite) {
            fail!("certificate signing request {name:?} is already {}", decision.opposite);
        }
        if has(decision.condition) && !force {
            return Ok(request);
        }
        if !has(decision.condition) {
            let new = json!({
                "type": decision.condition, "status": "True", "reason": decision.reason, "message": decision.message,
                "lastUpdateTime": timestamp(context.now()),
            });
            request["status"]["conditions"] = json!([conditions, vec![new]].concat());
        }
        match context.replace(&Target::of(&ROW, "", name).subresource("approval"), &request).await {
            Err(error) if error.is(Reason::Conflict) => last = Some(error),
            result => return result,
        }
    }
    Err(last.unwrap_or_else(|| {
        CliError::message("the certificate signing request kept changing during the update; try again")
    }))
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn requests_are_approved_or_denied() {
        let request = |name: &str, condition: &str| {
            json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
                "metadata": {"name": name}, "status": {"conditions": [{"type": condition}]}})
        };
        let mut fresh = request("a", "");
        fresh["status"] = json!({});
        let server = FakeServer::with(&[fresh, request("b", "Denied"), request("c", "Approved")]);
        for (line, out, err) in [
            (
                "approve a c",
                "certificatesigningrequest.certificates.k8s.io/a approved\ncertificatesigningrequest.certificates.k8s.io/c approved\n",
                "",
            ),
            ("approve b", "", "error: certificate signing request \"b\" is already Denied\n"),
            ("deny b", "certificatesigningrequest.certificates.k8s.io/b denied\n", ""),
            (
                "deny x",
                "",
                "Error from server (NotFound): certificatesigningrequests.certificates.k8s.io \"x\" not found\n",
            ),
            ("approve", "", "error: one or more CSRs must be specified as <name> or -f <filename>\n"),
        ] {
            let outcome = server.run(&format!("certificate {line}")).await;
            assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (out, err), "{line}");
        }
        let written: Vec<String> = server.requests().into_iter().filter(|request| request.starts_with("PUT")).collect();
        let [written] = written.as_slice() else { panic!("{written:?}") };
        for part in ["/certificatesigningrequests/a/approval", "\"reason\":\"KubectlApprove\"", "2022-09-28T09:17:09Z"]
        {
            assert!(written.contains(part), "{part} in {written}");
        }
    }
}
