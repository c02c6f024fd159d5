//! Sets the `Dangling` condition of each FlowSchema: whether its priority level is missing.
//! <https://kubernetes.io/docs/concepts/cluster-administration/flow-control/#flowschema>

use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::object::{self, Key};
use crate::plan::{Action, Found, Lookup, Plan, Target};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::json::{items, text};
use kubus_proto::kinds::{flow_schema, priority_level_configuration as level};
use serde_json::{Value, json};

/// Row of the controllers table. It has one key, since there are few schemas.
pub(crate) static CONTROLLER: Controller = Controller {
    name: "flow-schema-controller",
    watches: &[
        Watch { row: Some(&flow_schema::ROW), keys: |_, _| vec![Key::default()] },
        Watch { row: Some(&level::ROW), keys: |_, _| vec![Key::default()] },
    ],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

fn reconcile(o: &Observation<'_>, _: &Key) -> Plan {
    let lookups = [&flow_schema::ROW, &level::ROW].map(Lookup::list);
    let [Some(Found::Object(schemas)), Some(Found::Object(levels))] = lookups.each_ref().map(|list| o.live.get(list))
    else {
        return Plan { lookups: lookups.into(), ..Plan::nothing() };
    };
    let mut plan = Plan::nothing();
    for schema in items(&schemas["items"]) {
        let name = text(&schema["spec"]["priorityLevelConfiguration"]["name"]);
        let (status, reason, end) = match items(&levels["items"]).any(|level| level["metadata"]["name"] == name) {
            true => ("False", "Found", "and it exists"),
            false => ("True", "NotFound", "but there is no such object"),
        };
        let message = format!("This FlowSchema references the PriorityLevelConfiguration object named {name:?} {end}");
        let (own, mut conditions): (Vec<&Value>, Vec<&Value>) =
            items(&schema["status"]["conditions"]).partition(|condition| condition["type"] == "Dangling");
        if !own.iter().any(|condition| condition["status"] == status && condition["message"] == message)
            && let Ok(metadata) = kubus_client::stored::from_value::<ObjectMeta>(&schema["metadata"])
        {
            let dangling = json!({"type": "Dangling", "status": status, "reason": reason, "message": message,
                "lastTransitionTime": object::timestamp(o.now.wall)});
            conditions.push(&dangling);
            let (target, patch) =
                (Target::exact(&flow_schema::ROW, &metadata), json!({"status": {"conditions": conditions}}));
            plan.act(Action::Patch { target, subresource: "status", patch });
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::Simulation;

    #[test]
    fn a_schema_dangles_until_its_level_exists() {
        let mut simulation = Simulation::new(&[CONTROLLER.name]);
        let spec = json!({"priorityLevelConfiguration": {"name": "slow"}});
        simulation.create(&flow_schema::ROW, json!({"metadata": {"name": "s"}, "spec": spec}));
        for (level, expected) in [("other", "True"), ("slow", "False")] {
            simulation.create(&level::ROW, json!({"metadata": {"name": level}}));
            simulation.settle();
            let schema = simulation.get(&flow_schema::ROW, "", "s").expect("the schema");
            let statuses: Vec<&Value> = items(&schema["status"]["conditions"]).map(|one| &one["status"]).collect();
            assert_eq!(statuses, [expected]);
        }
    }
}
