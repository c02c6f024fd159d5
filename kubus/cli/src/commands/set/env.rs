//! `kubus set env`: the environment of containers.

mod show;

use super::{TargetArgs, containers, pod_spec};
use crate::commands::key_values::KeyValues;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::printer::full_name;
use crate::resource_args::ResourceArgs;
use clap::{ArgAction, Args};
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use kubus_proto::KindRow;
use kubus_proto::go_format::sorted;
use kubus_proto::json::text;
use serde_json::{Value, json};

/// Set, remove or list the environment variables of a workload's containers
#[derive(Args, Clone, Debug)]
pub(super) struct EnvArgs {
    /// TYPE NAME or TYPE/NAME, then NAME=VALUE to set a variable or NAME- to remove it
    #[arg(value_name = "RESOURCE | NAME=VALUE")]
    words: Vec<String>,
    /// Variable to set, or - to read variables from stdin
    #[arg(short = 'e', long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Containers to change; * is a wildcard
    #[arg(short = 'c', long, value_name = "NAME", default_value = "*")]
    containers: String,
    /// ConfigMap or Secret whose keys become variables
    #[arg(long, value_name = "TYPE/NAME")]
    from: Option<String>,
    /// With --from: import only these keys
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    keys: Vec<String>,
    /// Prefix for the names of the new variables
    #[arg(long, value_name = "TEXT", default_value = "")]
    prefix: String,
    /// Print the resulting environment instead of storing it
    #[arg(long)]
    list: bool,
    /// With --list: resolve valueFrom references
    #[arg(long)]
    resolve: bool,
    /// Allow existing variables to be replaced
    #[arg(
        long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true,
        default_value_t = true, default_missing_value = "true"
    )]
    overwrite: bool,
    #[command(flatten)]
    target: TargetArgs,
}

/// Variables to set, and names of variables to remove.
#[derive(Clone, Debug, Default)]
struct Changes {
    set: Vec<Value>,
    remove: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(args: EnvArgs, context: &Context) -> Result<()> {
    let (resources, words) = KeyValues::split(&args.words);
    if words.iter().any(|word| !word.contains('=') && !word.ends_with('-')) {
        fail!("all resources must be specified before environment changes: {}", args.words.join(" "));
    }
    if resources.is_empty() && args.target.files.is_empty() {
        fail!("one or more resources must be specified as <resource> <name> or <resource>/<name>");
    }
    if args.list && args.target.output.output.is_some() {
        fail!("--list and --output may not be specified together");
    }
    if !args.keys.is_empty() && args.from.is_none() {
        fail!("when specifying --keys, a configmap or secret must be provided with --from");
    }
    let mut changes = parse(args.env.iter().chain(&words), context)?;
    if let Some(from) = &args.from {
        changes.set.extend(taken_from(from, &args.keys, context).await?);
    }
    for variable in &mut changes.set {
        variable["name"] = json!(format!("{}{}", args.prefix, text(&variable["name"])));
    }
    if args.list {
        return list(&args, &resources, &changes, context).await;
    }
    let change = |row: &KindRow, object: &mut Value| change(&args, row, object, &changes, context);
    args.target.change(&resources, "env updated", context, change).await
}

async fn list(args: &EnvArgs, resources: &[String], changes: &Changes, context: &Context) -> Result<()> {
    let (objects, mut errors) = args.target.objects(resources, context).await?;
    for selected in objects {
        let mut object = selected.object.clone();
        match change(args, selected.row, &mut object, changes, context) {
            Ok(()) => errors.extend(show::show(args, selected.row, &mut object, context).await.err()),
            Err(error) => errors.push(error),
        }
    }
    CliError::all(errors)
}

fn change(args: &EnvArgs, row: &KindRow, object: &mut Value, changes: &Changes, context: &Context) -> Result<()> {
    let name = text(&object["metadata"]["name"]).to_owned();
    let found = containers(pod_spec(row, object)?, &args.containers);
    if found.is_empty() {
        let text = format!("Warning: {}/{name} does not have any containers matching {:?}", row.kind, args.containers);
        context.console.error_line(&text);
    }
    for container in found {
        let own = container["env"].as_array().cloned().unwrap_or_default();
        if !args.overwrite {
            check_kept(&own, changes).map_err(|why| CliError::message(format!("{} {why}", full_name(row, &name))))?;
        }
        let changed = merged(&own, changes);
        if changed != own {
            container["env"] = json!(changed);
        }
    }
    Ok(())
}

fn check_kept(own: &[Value], changes: &Changes) -> std::result::Result<(), String> {
    for variable in &changes.set {
        let old = own.iter().find(|old| old["name"] == variable["name"] && old["value"] != variable["value"]);
        if let Some(old) = old {
            let (name, value) = (text(&old["name"]), text(&old["value"]));
            return Err(format!("'{name}' already has a value ({value}), and --overwrite is false"));
        }
    }
    Ok(())
}

/// Changed variables keep their position; new ones are appended.
fn merged(own: &[Value], changes: &Changes) -> Vec<Value> {
    let named = |list: &[Value], name: &Value| list.iter().any(|variable| variable["name"] == *name);
    let is_removed = |variable: &&Value| changes.remove.iter().any(|name| variable["name"] == name.as_str());
    let new_value = |old: &Value| changes.set.iter().find(|new| new["name"] == old["name"]).unwrap_or(old).clone();
    let mut all: Vec<Value> = Vec::new();
    for variable in own.iter().filter(|variable| !is_removed(variable)).map(new_value).chain(changes.set.clone()) {
        if !named(&all, &variable["name"]) {
            all.push(variable);
        }
    }
    all
}

fn parse<'a>(words: impl Iterator<Item = &'a String>, context: &Context) -> Result<Changes> {
    let mut changes = Changes::default();
    let mut add = |name: &str, value: &str| {
        let is_letter = |c: char| c.is_ascii_alphabetic() || "-._".contains(c);
        if !name.starts_with(is_letter) || !name.chars().all(|c| is_letter(c) || c.is_ascii_digit()) {
            fail!(
                "{name:?} is not a valid key name: a valid environment variable name must consist of alphabetic \
                 characters, digits, '_', '-', or '.', and must not start with a digit (e.g. 'my.env-name',  or \
                 'MY_ENV.NAME',  or 'MyEnvName1', regex used for validation is '[-._a-zA-Z][-._a-zA-Z0-9]*')"
            );
        }
        changes.set.push(json!({"name": name, "value": value}));
        Ok(())
    };
    let mut remove = Vec::new();
    for word in words {
        if word == "-" {
            let input = context.console.read_text(SMALL_FILE_LIMIT_BYTES)?;
            let pairs = input.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
            for (name, value) in pairs.filter_map(|line| line.split_once('=')) {
                add(name, value)?;
            }
        } else if let Some((name, value)) = word.split_once('=') {
            add(name, value)?;
        } else if let Some(name) = word.strip_suffix('-') {
            remove.push(name.to_owned());
        } else {
            fail!("environment variables must be of the form key=value and not {word:?}");
        }
    }
    changes.remove = remove;
    if changes.set.iter().any(|variable| changes.remove.iter().any(|name| variable["name"] == name.as_str())) {
        fail!("can not both modify and remove the same environment variable in the same command");
    }
    Ok(changes)
}

/// A variable for each key of a config map or secret.
async fn taken_from(from: &str, keys: &[String], context: &Context) -> Result<Vec<Value>> {
    let mut variables = Vec::new();
    for arg in ResourceArgs::parse(&[from.to_owned()], context).await?.args {
        let reference = match arg.row.kind {
            "ConfigMap" => "configMapKeyRef",
            "Secret" => "secretKeyRef",
            _ => fail!("unsupported resource specified in --from"),
        };
        let Some(name) = &arg.name else { fail!("--from must name one object: TYPE/NAME") };
        let object = context.get(arg.row, context.namespace(), name).await?;
        for (key, _) in object["data"].as_object().map(sorted).unwrap_or_default() {
            if keys.is_empty() || keys.contains(key) {
                let variable: String = key.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
                let variable = variable.to_uppercase();
                if variable != *key {
                    context.console.error_line(&format!("Warning: key {key} transferred to {variable}"));
                }
                let source = json!({reference: {"name": name, "key": key}});
                variables.push(json!({"name": variable, "valueFrom": source}));
            }
        }
    }
    Ok(variables)
}
