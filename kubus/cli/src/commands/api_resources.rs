//! `kubus api-resources`: the resource types from API discovery.

use crate::context::Context;
use crate::discovery::{self, Resource};
use crate::error::Result;
use crate::fail;
use crate::printer::Output;
use crate::printer::tabwriter::TabWriter;
use clap::Args;
use serde_json::{Value, json};

/// List the resource types that the API server serves
#[derive(Args, Clone, Debug)]
pub struct ApiResourcesArgs {
    /// Output format: wide, name, json, yaml or kyaml
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<String>,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// List only namespaced resources, or with =false only cluster-scoped ones
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    namespaced: Option<bool>,
    /// List only resources in this API group
    #[arg(long, value_name = "GROUP")]
    api_group: Option<String>,
    /// List only resources that support all of these verbs, e.g. list,watch
    #[arg(long, value_delimiter = ',', value_name = "VERBS")]
    verbs: Vec<String>,
    /// List only resources that belong to all of these categories
    #[arg(long, value_delimiter = ',', value_name = "CATEGORIES")]
    categories: Vec<String>,
    /// Sort by name or kind instead of by API group
    #[arg(long, value_name = "FIELD")]
    sort_by: Option<String>,
    /// Accepted for kubectl compatibility; discovery is always fetched from the server
    #[arg(long, hide = true)]
    cached: bool,
}

/// Runs the command.
pub async fn run(args: ApiResourcesArgs, context: &Context) -> Result<()> {
    let output = args.output.as_deref().unwrap_or_default();
    if !matches!(output, "" | "wide" | "name" | "json" | "yaml" | "kyaml") {
        fail!("--output {output} is not available");
    }
    let sort: fn(&Resource) -> &str = match args.sort_by.as_deref() {
        None | Some("") => |resource| &resource.group,
        Some("name") => |resource| &resource.plural,
        Some("kind") => |resource| &resource.kind,
        Some(_) => fail!("--sort-by accepts only name or kind"),
    };
    let mut resources = discovery::fetch(context).await?;
    resources.retain(|resource| {
        let all = |wanted: &[String], has: &[String]| wanted.iter().all(|name| has.contains(name));
        resource.preferred
            && args.namespaced.is_none_or(|namespaced| resource.namespaced == namespaced)
            && args.api_group.as_deref().is_none_or(|group| resource.group == group)
            && all(&args.verbs, &resource.verbs)
            && all(&args.categories, &resource.categories)
    });
    resources.sort_by(|a, b| (sort(a), &a.plural).cmp(&(sort(b), &b.plural)));
    if output == "name" {
        resources.iter().for_each(|resource| context.console.line(&resource.qualified()));
        return Ok(());
    }
    context.console.print(&match Output::parse(Some(output))? {
        Output::Table { wide } => table(&resources, wide, !args.no_headers),
        format => format.render(&resource_list(&resources))?,
    });
    Ok(())
}

/// The resources of all groups as one APIResourceList.
fn resource_list(resources: &[Resource]) -> Value {
    let entry = |resource: &Resource| {
        let mut entry = json!({
            "name": resource.plural, "singularName": resource.singular, "namespaced": resource.namespaced,
            "version": resource.version, "kind": resource.kind, "verbs": resource.verbs,
        });
        if !resource.group.is_empty() {
            entry["group"] = json!(resource.group);
        }
        for (key, names) in [("shortNames", &resource.short_names), ("categories", &resource.categories)] {
            if !names.is_empty() {
                entry[key] = json!(names);
            }
        }
        entry
    };
    let entries: Vec<Value> = resources.iter().map(entry).collect();
    json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": "", "resources": entries})
}

fn table(resources: &[Resource], wide: bool, headers: bool) -> String {
    let mut writer = TabWriter::for_tables();
    if headers {
        let more = if wide { "\tVERBS\tCATEGORIES" } else { "" };
        writer.write(&format!("NAME\tSHORTNAMES\tAPIVERSION\tNAMESPACED\tKIND{more}\n"));
    }
    for resource in resources {
        let mut line = format!(
            "{}\t{}\t{}\t{}\t{}",
            resource.plural,
            resource.short_names.join(","),
            resource.api_version(),
            resource.namespaced,
            resource.kind
        );
        if wide {
            line.push_str(&format!("\t{}\t{}", resource.verbs.join(","), resource.categories.join(",")));
        }
        writer.write(&format!("{line}\n"));
    }
    writer.flush()
}
