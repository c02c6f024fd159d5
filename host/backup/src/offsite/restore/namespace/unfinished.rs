//! The restores that `kubus status` reports, since only their command can finish them.

use super::marks;
use super::target::NAMESPACES;
use crate::mapping::name;
use kubus_host::Admin;
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use serde_json::Value;

#[derive(Default)]
pub struct Unfinished {
    pub problems: Vec<String>,
    /// The claims that wait for their data, as `NAMESPACE/NAME`.
    pub claims: Vec<String>,
}

impl Unfinished {
    pub fn read(admin: &Admin) -> anyhow::Result<Self> {
        let marked = |path: &str| -> anyhow::Result<Vec<Value>> {
            let list = admin.api(Method::Get, path, &Value::Null)?;
            Ok(items(&list["items"]).filter(|object| marks::is_unfinished(object)).cloned().collect())
        };
        let problem = |kind: &str, name: &str, object: &Value| {
            let (backup, _) = marks::origin(object);
            let work = match backup {
                marks::IMPORT => format!("import of the {kind} {name}"),
                _ => format!("restore of the {kind} {name} from {backup:?}"),
            };
            format!("the {work} is unfinished; if its command has ended, run that again")
        };
        let mut unfinished = Self::default();
        let namespaces = marked(NAMESPACES)?;
        unfinished.problems.extend(namespaces.iter().map(|namespace| problem("namespace", name(namespace), namespace)));
        for claim in marked("/api/v1/persistentvolumeclaims")? {
            let namespace = text(&claim["metadata"]["namespace"]);
            let full_name = format!("{namespace}/{}", name(&claim));
            if namespaces.iter().all(|reported| name(reported) != namespace) {
                unfinished.problems.push(problem("claim", &full_name, &claim));
            }
            unfinished.claims.push(full_name);
        }
        Ok(unfinished)
    }
}
