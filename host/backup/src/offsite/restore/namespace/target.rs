//! Reads what the planner needs to know about the cluster that a namespace is restored into.

use super::contents::Contents;
use super::grants::Later;
use super::{NamespaceArgs, marks, plan};
use crate::mapping::selection::{omission, requirements};
use crate::mapping::{allocations, name};
use crate::offsite::survey::Survey;
use anyhow::ensure;
use kubus_api::recreate::is_terminating;
use kubus_host::{Admin, ClusterSpec, step, unless};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// An object has this field manager until it has its owners and earlier managers back.
pub const MANAGER: &str = "kubus-restore";
pub const NAMESPACES: &str = "/api/v1/namespaces";
pub const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
pub const NODES: &str = "/api/v1/nodes";

/// Sends a request as the command's user. It blocks, and returns a refusal as a `BusError`.
pub struct Author(pub Box<dyn Fn(ApiRequest) -> anyhow::Result<Value> + Send>);

impl Author {
    /// Null if there is nothing at `path`.
    pub(crate) fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(unless(Reason::NotFound, self.0(ApiRequest::new(Method::Get, path)))?.unwrap_or_default())
    }

    /// A patch is a merge patch.
    pub(crate) fn write(&self, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.send(method, path, format!("fieldManager={MANAGER}"), body)
    }

    pub(crate) fn dry_run(&self, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.send(method, path, "dryRun=All".to_owned(), body)
    }

    pub(crate) fn send(&self, method: Method, path: &str, query: String, body: &Value) -> anyhow::Result<Value> {
        let mut request = ApiRequest::new(method, path);
        let content_type = if method == Method::Patch { "application/merge-patch+json" } else { codec::JSON };
        content_type.clone_into(&mut request.content_type);
        request.query = query;
        request.body = codec::encode(body)?.into();
        self.0(request)
    }
}

pub fn claims_path(namespace: &str) -> String {
    format!("{NAMESPACES}/{namespace}/persistentvolumeclaims")
}

pub fn pods_path(namespace: &str) -> String {
    format!("{NAMESPACES}/{namespace}/pods")
}

#[derive(Default)]
pub struct Target {
    /// The cluster's ID.
    pub cluster: String,
    /// Null if it does not exist.
    pub namespace: Value,
    /// Objects by their collection's path and their name. A collection that is not served is absent.
    pub collections: BTreeMap<String, BTreeMap<String, Value>>,
    pub allocated: BTreeMap<String, String>,
    /// With a listing for every node that responds.
    pub survey: Survey,
    pub later: Later,
}

impl Target {
    /// What the choice of a backup depends on.
    pub fn read(admin: &Admin, author: &Author, args: &NamespaceArgs) -> anyhow::Result<Self> {
        let name = args.target();
        let namespace = author.get(&format!("{NAMESPACES}/{name}"))?;
        ensure!(!is_terminating(&namespace), "the namespace {name} is being deleted; run this again when it is gone");
        let mut target = Self { cluster: ClusterSpec::existing(&admin.home)?.id, namespace, ..Self::default() };
        target.add(&claims_path(name), author.get(&claims_path(name))?);
        Ok(target)
    }

    /// Everything else that `contents` would meet.
    pub fn read_related(
        &mut self,
        admin: &Admin,
        author: &Author,
        contents: &Contents,
        args: &NamespaceArgs,
    ) -> anyhow::Result<()> {
        let _progress = step("Comparing the backup with the cluster");
        let mut namespaced = BTreeSet::from([pods_path(args.target())]);
        let mut shared = BTreeSet::from([CLASSES, NODES]);
        for item in
            contents.items.iter().filter(|item| omission(&item.object).is_none() && !plan::is_excluded(item, args))
        {
            namespaced.insert(item.collection(args.target()));
            shared.extend(requirements(&item.object).into_iter().map(|(collection, _)| collection));
        }
        for path in namespaced {
            self.add(&path, author.get(&path)?);
        }
        for path in shared.into_iter().chain([plan::CLUSTER_BINDINGS]) {
            self.add(path, unless(Reason::NotFound, admin.api(Method::Get, path, &Value::Null))?.unwrap_or_default());
        }
        self.later = Later::read(admin, contents, self, args)?;
        self.read_allocations(admin)?;
        if !contents.claims.is_empty() {
            self.read_volumes(admin)?;
        }
        Ok(())
    }

    pub fn read_allocations(&mut self, admin: &Admin) -> anyhow::Result<()> {
        let services = admin.api(Method::Get, "/api/v1/services", &Value::Null)?;
        self.allocated = allocations(kubus_proto::json::list(&services["items"]));
        Ok(())
    }

    pub fn read_volumes(&mut self, admin: &Admin) -> anyhow::Result<()> {
        let survey = Survey { hosts: admin.hosts()?, ..Survey::of_objects(admin)? };
        let listings = survey.nodes.keys().filter_map(|node| Some((node.clone(), survey.list(admin, node)?))).collect();
        self.survey = Survey { listings, ..survey };
        Ok(())
    }

    pub fn add(&mut self, collection: &str, mut list: Value) {
        let Value::Array(objects) = list["items"].take() else { return };
        let known = self.collections.entry(collection.to_owned()).or_default();
        for mut object in objects {
            // The items of a built-in kind's list need not name their kind.
            if object["kind"].is_null() {
                object["apiVersion"] = list["apiVersion"].clone();
                object["kind"] = list["kind"].as_str().and_then(|kind| kind.strip_suffix("List")).into();
            }
            known.insert(name(&object).to_owned(), object);
        }
    }

    pub fn get(&self, collection: &str, name: &str) -> Option<&Value> {
        self.collections.get(collection)?.get(name)
    }

    pub fn list(&self, collection: &str) -> impl Iterator<Item = &Value> + use<'_> {
        self.collections.get(collection).into_iter().flat_map(BTreeMap::values)
    }

    /// The backup of an earlier run that this one continues: an unfinished one, or the one that made this copy.
    pub fn earlier_backup(&self, args: &NamespaceArgs) -> Option<&str> {
        let (marked, source) = match &args.claim {
            Some(claim) => {
                let name = args.new_claim.as_ref().unwrap_or(claim);
                (self.get(&claims_path(args.target()), name)?, format!("{}/{claim}", args.source))
            }
            None => (&self.namespace, args.source.clone()),
        };
        let (backup, origin) = marks::origin(marked);
        let is_foreign = (args.bucket.is_given() || args.from_cluster.is_some()) && !backup.ends_with(&self.cluster);
        let is_copy = args.target() != args.source || is_foreign;
        (origin == source && (marks::is_unfinished(marked) || (is_copy && !args.overwrite))).then_some(backup)
    }
}
