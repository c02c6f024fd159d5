//! `kubus create priorityclass NAME --value=1000`.

use clap::Args;
use serde_json::{Value, json};

/// Flags of `create priorityclass`.
#[derive(Args, Clone, Debug)]
pub(super) struct PriorityClassArgs {
    /// Name of the PriorityClass
    name: String,
    /// Priority value; pods with a higher value are scheduled first
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    value: i32,
    /// Make this the default class for pods that specify none
    #[arg(long)]
    global_default: bool,
    /// Description of when to use this class
    #[arg(long, value_name = "TEXT", default_value = "")]
    description: String,
    /// Whether its pods may preempt lower-priority pods: PreemptLowerPriority or Never
    #[arg(long, value_name = "POLICY", default_value = "PreemptLowerPriority")]
    preemption_policy: String,
}

/// The object.
pub(super) fn object(args: &PriorityClassArgs) -> Value {
    let mut class = json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": args.name},
        "value": args.value, "preemptionPolicy": args.preemption_policy,
    });
    if args.global_default {
        class["globalDefault"] = json!(true);
    }
    if !args.description.is_empty() {
        class["description"] = json!(args.description);
    }
    class
}
