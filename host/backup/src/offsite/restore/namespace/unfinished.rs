//! The restores that `kubus status` reports, since only their command can finish them.

use super::marks::{IMPORT, Marks};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use kubus_client::HasMetadata;
use kubus_host::Admin;

#[derive(Default)]
pub struct Unfinished {
    pub problems: Vec<String>,
    /// The claims that wait for their data, as `NAMESPACE/NAME`.
    pub claims: Vec<String>,
}

impl Unfinished {
    pub fn read(admin: &Admin) -> anyhow::Result<Self> {
        let problem = |kind: &str, name: &str, marks: Marks<'_>| {
            let (backup, _) = marks.origin;
            let work = match backup {
                IMPORT => format!("import of the {kind} {name}"),
                _ => format!("restore of the {kind} {name} from {backup:?}"),
            };
            format!("the {work} is unfinished; if its command has ended, run that again")
        };
        let mut unfinished = Self::default();
        let mut namespaces = admin.all::<Namespace>().list()?;
        namespaces.retain(|namespace| Marks::of(namespace).is_unfinished());
        for namespace in &namespaces {
            unfinished.problems.push(problem("namespace", namespace.name(), Marks::of(namespace)));
        }
        let claims = admin.all::<PersistentVolumeClaim>().list()?;
        for claim in claims.iter().filter(|claim| Marks::of(*claim).is_unfinished()) {
            let namespace = claim.namespace();
            let full_name = format!("{namespace}/{}", claim.name());
            if namespaces.iter().all(|reported| reported.name() != namespace) {
                unfinished.problems.push(problem("claim", &full_name, Marks::of(claim)));
            }
            unfinished.claims.push(full_name);
        }
        Ok(unfinished)
    }
}
