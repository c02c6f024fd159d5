//! `kubus wait`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_wait/>.

use super::change::ChangeArgs;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::jsonpath::{Path, text_of};
use crate::manifest::FileArgs;
use crate::printer::OutputArgs;
use crate::resource_args::{ResourceArg, ResourceArgs};
use crate::selection::{Selected, Selection, SelectorArgs, from_files, select};
use crate::watching::{parse_duration, wait_for_any, wait_until};
use clap::Args;
use kubus_proto::{KindRow, Reason};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// How long a negative timeout waits.
const A_WEEK: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Wait until resources meet a condition
#[derive(Args, Clone, Debug)]
pub struct WaitArgs {
    /// TYPE NAME... or TYPE/NAME...
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    /// delete, create, condition=NAME[=VALUE] or jsonpath={PATH}[=VALUE]; repeated conditions are awaited in order
    #[arg(long = "for", value_name = "CONDITION", required = true)]
    conditions: Vec<String>,
    /// Timeout, e.g. 1m; 0 checks once, and a negative value waits for a week
    #[arg(long, value_parser = parse_limit, value_name = "DURATION", default_value = "30s", allow_hyphen_values = true)]
    timeout: Duration,
    /// Select all objects of the given type in the namespace
    #[arg(long)]
    all: bool,
    /// Select objects from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Check the manifests of -f once, without contacting the API server
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    #[command(flatten)]
    output: OutputArgs,
}

enum Condition {
    Delete,
    Create,
    Status { name: String, value: String },
    JsonPath { path: Path, value: Option<String> },
}

impl Condition {
    fn parse(text: &str) -> Result<Self> {
        if let Some(condition) = text.strip_prefix("condition=") {
            let (name, value) = condition.split_once('=').unwrap_or((condition, "true"));
            return Ok(Condition::Status { name: name.to_owned(), value: value.to_owned() });
        }
        if let Some(expression) = text.strip_prefix("jsonpath=") {
            let end = expression.rfind('}').map_or(0, |at| at + 1);
            let (path, value) = match expression[end..].split_once('=') {
                Some((rest, value)) => (&expression[..end + rest.len()], Some(value.to_owned())),
                None => (expression, None),
            };
            return Ok(Condition::JsonPath { path: Path::parse_relaxed(path.trim_matches('\''))?, value });
        }
        match text.to_lowercase().as_str() {
            "delete" => Ok(Condition::Delete),
            "create" => Ok(Condition::Create),
            _ => fail!("unrecognized condition: {text:?}"),
        }
    }

    fn holds(&self, object: Option<&Value>) -> Result<bool> {
        let Some(object) = object else { return Ok(matches!(self, Condition::Delete)) };
        Ok(match self {
            Condition::Delete => false,
            Condition::Create => true,
            Condition::Status { name, value } => {
                object["status"]["conditions"].as_array().into_iter().flatten().any(|condition| {
                    let text = |key: &str| condition[key].as_str().unwrap_or_default().to_lowercase();
                    // A condition that was observed at an older generation does not count.
                    let observed = condition["observedGeneration"].as_i64();
                    let observed = observed.or(object["status"]["observedGeneration"].as_i64());
                    let is_late = observed < object["metadata"]["generation"].as_i64() && observed.is_some();
                    text("type") == name.to_lowercase() && text("status") == value.to_lowercase() && !is_late
                })
            }
            Condition::JsonPath { path, value } => {
                // An index that is not there yet may be there later.
                let found = path.find(object).unwrap_or_default();
                match value {
                    Some(value) => !found.is_empty() && found.iter().all(|v| text_of(v) == *value),
                    None => !found.is_empty(),
                }
            }
        })
    }
}

/// Runs the command.
pub async fn run(args: WaitArgs, context: &Context) -> Result<()> {
    let mut conditions: Vec<Condition> =
        args.conditions.iter().map(|text| Condition::parse(text)).collect::<Result<_>>()?;
    // Wait for creation first, since the other conditions need the object to exist.
    conditions.sort_by_key(|condition| !matches!(condition, Condition::Create));
    // Validate the output format before waiting.
    args.output.parse()?;
    let change = ChangeArgs { output: args.output.clone(), ..ChangeArgs::default() };
    if args.local {
        return check_manifests(&args, &conditions, &change, context).await;
    }
    let deadline = Instant::now() + args.timeout;
    let mut errors = Vec::new();
    for condition in &conditions {
        for awaited in targets(&args, condition, deadline, context, &mut errors).await? {
            let (row, namespace, name) = (awaited.row, awaited.namespace(), awaited.name());
            let met = if args.timeout.is_zero() {
                is_met(condition, (row, namespace, name), context).await
            } else {
                let text = format!("timed out waiting for the condition on {}/{name}", row.plural);
                let left = Some(deadline.saturating_duration_since(Instant::now()));
                let holds = |object: Option<&Value>| condition.holds(object);
                wait_until(context, row, namespace, name, left, &text, holds).await
            };
            // A deleted object is printed in its last known state.
            let told = met.and_then(|object| {
                change.report(row, object.as_ref().unwrap_or(&awaited.object), "condition met", context)
            });
            errors.extend(told.err());
        }
        if !errors.is_empty() {
            break;
        }
    }
    CliError::all(errors)
}

/// `--local`: a manifest does not change, so each is checked once.
async fn check_manifests(
    args: &WaitArgs,
    conditions: &[Condition],
    change: &ChangeArgs,
    context: &Context,
) -> Result<()> {
    if args.files.is_empty() || !args.resources.is_empty() {
        fail!("--local checks only manifests; name them with -f");
    }
    let (objects, mut errors) = from_files(&args.files, context).await?;
    for selected in &objects {
        if !args.selectors.selects(selected.row, &selected.object)? {
            continue;
        }
        let held: Vec<bool> = conditions.iter().map(|one| one.holds(Some(&selected.object))).collect::<Result<_>>()?;
        if held.contains(&false) {
            errors.push(CliError::message(format!(
                "condition not met for {}/{}",
                selected.row.plural,
                selected.name()
            )));
        } else {
            change.report(selected.row, &selected.object, "condition met", context)?;
        }
    }
    CliError::all(errors)
}

async fn is_met(
    condition: &Condition,
    (row, namespace, name): (&KindRow, &str, &str),
    context: &Context,
) -> Result<Option<Value>> {
    let object = match context.get(row, namespace, name).await {
        Ok(object) => Some(object),
        Err(error) if error.is(Reason::NotFound) => None,
        Err(error) => return Err(error),
    };
    if !condition.holds(object.as_ref())? {
        fail!("condition not met for {}/{name}", row.plural);
    }
    Ok(object)
}

/// The objects a condition is for.
async fn targets(
    args: &WaitArgs,
    condition: &Condition,
    deadline: Instant,
    context: &Context,
    errors: &mut Vec<CliError>,
) -> Result<Vec<Selected>> {
    let named = ResourceArgs::parse(&args.resources, context).await?;
    if matches!(condition, Condition::Create) && !named.is_empty() {
        if !named.has_kinds() {
            // The object may not exist yet.
            let expected = |arg: ResourceArg| {
                let metadata = json!({"name": arg.name?, "namespace": context.namespace_of(arg.row)});
                Some(Selected { row: arg.row, object: json!({"metadata": metadata}) })
            };
            return Ok(named.args.into_iter().filter_map(expected).collect());
        }
        for arg in &named.args {
            let namespace = if args.all_namespaces { String::new() } else { context.namespace_of(arg.row) };
            let left = deadline.saturating_duration_since(Instant::now());
            let first = wait_for_any(context, arg.row, &namespace, args.selectors.query()?);
            if tokio::time::timeout(left, first).await.is_err() {
                fail!("timed out waiting for the condition on {}", arg.row.plural);
            }
        }
    }
    let selection = Selection {
        words: &args.resources,
        files: &args.files,
        selectors: &args.selectors,
        all: args.all,
        all_namespaces: args.all_namespaces,
    };
    let (objects, mut wrong) = select(context, &selection).await?;
    if matches!(condition, Condition::Delete) {
        // What is gone already has met the condition.
        wrong.retain(|error| !error.is(Reason::NotFound));
    } else if objects.is_empty() && wrong.is_empty() {
        fail!("no matching resources found");
    }
    errors.extend(wrong);
    Ok(objects)
}

/// Parses a timeout, where 0 checks once and a negative value waits for a week.
fn parse_limit(text: &str) -> std::result::Result<Duration, String> {
    parse_duration(text).map(|limit| if text.starts_with('-') { A_WEEK } else { limit })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::FakeServer;

    #[tokio::test]
    async fn what_met_the_condition_is_printed() {
        let server = FakeServer::with(&[json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "web", "namespace": "default"}, "status": {"phase": "Running"}})]);
        for (format, expected) in [("name", "pod/web\n"), ("jsonpath={.status.phase}", "Running")] {
            for condition in ["jsonpath={.status.phase}=Running", "create"] {
                let outcome = server.run(&format!("wait pod/web --for={condition} -o {format}")).await;
                assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (expected, ""), "{condition} {format}");
            }
        }
        let outcome = server.run("wait pod/web --for=create -o xml").await;
        assert!(outcome.err.contains("unable to match a printer"), "{outcome:?}");
    }

    #[test]
    fn conditions_are_read_and_checked() {
        let pod = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        for (text, holds) in [
            ("condition=Ready", true),
            ("condition=ready=true", true),
            ("condition=Ready=false", false),
            ("condition=Other", false),
            ("jsonpath={.status.phase}=Running", true),
            ("jsonpath='{.status.phase}'=Running", true),
            ("jsonpath={.status.phase}", true),
            ("jsonpath={.status.podIP}", false),
            (r#"jsonpath={.status.conditions[?(@.type=="Ready")].status}=True"#, true),
            ("delete", false),
            ("create", true),
        ] {
            let condition = Condition::parse(text).unwrap_or_else(|e| panic!("{text}: {e}"));
            assert_eq!(condition.holds(Some(&pod)).expect(text), holds, "{text}");
        }
        assert!(Condition::parse("ready").is_err());
        assert!(Condition::Delete.holds(None).expect("delete"));
    }
}
