//! Descriptions of ResourceQuota and LimitRange, also within that of their namespace.

use super::writer::{Description, list, map, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// What a scope of a quota selects.
const SCOPES: [(&str, &str); 4] = [
    (
        "BestEffort",
        "Matches all pods that do not have resource requirements set. These pods have a best effort quality of service.",
    ),
    (
        "NotBestEffort",
        "Matches all pods that have at least one resource requirement set. These pods have a burstable or guaranteed \
         quality of service.",
    ),
    (
        "NotTerminating",
        "Matches all pods that do not have an active deadline. These pods usually include long running pods whose \
         container command is not expected to terminate.",
    ),
    (
        "Terminating",
        "Matches all pods that have an active deadline. These pods have a limited lifespan on a node before being \
         actively terminated by the system.",
    ),
];

/// Adds a quota with what is used of it.
pub(super) fn describe_quota(quota: &Value, out: &mut Description) {
    out.field(0, "Name", &text(&quota["metadata"]["name"]));
    out.field(0, "Namespace", &text(&quota["metadata"]["namespace"]));
    describe_use(quota, 0, "----", out);
}

fn describe_use(quota: &Value, level: usize, rule: &str, out: &mut Description) {
    let scopes: BTreeSet<String> = list(&quota["spec"]["scopes"]).iter().map(text).collect();
    if !scopes.is_empty() {
        out.field(level, "Scopes", &scopes.iter().map(String::as_str).collect::<Vec<_>>().join(", "));
        for scope in &scopes {
            let selects = SCOPES.iter().find(|(name, _)| name == scope).map_or("", |(_, selects)| selects);
            // In a namespace's description, the bullet is aligned with its fields.
            let indent = if level == 0 { " " } else { "" };
            out.line(level, &format!("{indent}* {selects}"));
        }
    }
    out.line(level, "Resource\tUsed\tHard");
    out.line(level, &format!("--------\t{rule}\t{rule}"));
    let used = map(&quota["status"]["used"]);
    for (resource, hard) in map(&quota["status"]["hard"]) {
        let used = used.get(&resource).map_or("0", String::as_str);
        out.line(level, &format!("{resource}\t{used}\t{hard}"));
    }
}

/// Adds a limit range.
pub(super) fn describe_limits(range: &Value, out: &mut Description) {
    out.field(0, "Name", &text(&range["metadata"]["name"]));
    out.field(0, "Namespace", &text(&range["metadata"]["namespace"]));
    describe_ranges(&[range], "", out);
}

fn describe_ranges(ranges: &[&Value], indent: &str, out: &mut Description) {
    out.line(0, &format!("{indent}Type\tResource\tMin\tMax\tDefault Request\tDefault Limit\tMax Limit/Request Ratio"));
    out.line(0, &format!("{indent}----\t--------\t---\t---\t---------------\t-------------\t-----------------------"));
    for limit in ranges.iter().flat_map(|range| list(&range["spec"]["limits"])) {
        let columns = ["min", "max", "defaultRequest", "default", "maxLimitRequestRatio"].map(|key| map(&limit[key]));
        let resources: BTreeSet<&String> = columns.iter().flat_map(|column| column.keys()).collect();
        for resource in resources {
            let cells = columns.each_ref().map(|column| column.get(resource).map_or("-", String::as_str));
            out.line(0, &format!("{indent}{}\t{resource}\t{}", text(&limit["type"]), cells.join("\t")));
        }
    }
}

/// Adds a namespace's ResourceQuotas and LimitRanges to its description.
pub(super) fn describe_budgets(quotas: &[Value], ranges: &[Value], out: &mut Description) {
    out.line(0, "");
    if quotas.is_empty() {
        out.line(0, "No resource quota.");
    } else {
        out.line(0, "Resource Quotas");
        for quota in quotas {
            out.field(1, "Name", &text(&quota["metadata"]["name"]));
            describe_use(quota, 1, "---", out);
        }
    }
    out.line(0, "");
    if ranges.is_empty() {
        out.line(0, "No LimitRange resource.");
    } else {
        out.line(0, "Resource Limits");
        describe_ranges(&ranges.iter().collect::<Vec<_>>(), " ", out);
    }
}
