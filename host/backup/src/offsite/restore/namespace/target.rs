//! Reads what the planner needs to know about the cluster that a namespace is restored into.

use super::contents::Contents;
use super::grants::Later;
use super::marks::Marks;
use super::{NamespaceArgs, plan};
use crate::mapping::selection::{omission, requirements};
use crate::mapping::{Object, allocations, warn_if_damaged};
use crate::offsite::relay;
use crate::offsite::survey::Survey;
use anyhow::ensure;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Service};
use kubus_client::{Api, HasMetadata, Server, Unless};
use kubus_host::{Objects, step};
use kubus_proto::Reason;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// An object has this field manager until it has its owners and earlier managers back.
pub const MANAGER: &str = "kubus-restore";
pub const NAMESPACES: &str = "/api/v1/namespaces";
pub const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
pub const NODES: &str = "/api/v1/nodes";
pub const VOLUMES: &str = "/api/v1/persistentvolumes";

/// An API server that takes requests as the command's user.
#[derive(Clone)]
pub struct Author(pub Server);

impl Author {
    pub(crate) fn at<K: DeserializeOwned>(&self, path: &str) -> Objects<'static, K> {
        Objects::from_api(Api::over(self.0.clone(), path))
    }

    pub(crate) fn writer(&self, collection: &str) -> Objects<'static, Object> {
        self.at::<Object>(collection).parameter("fieldManager", MANAGER)
    }

    pub(crate) fn dry_run(&self, collection: &str) -> Objects<'static, IgnoredAny> {
        self.at::<IgnoredAny>(collection).parameter("dryRun", "All")
    }
}

pub fn claims_path(namespace: &str) -> String {
    format!("{NAMESPACES}/{namespace}/persistentvolumeclaims")
}

pub fn pods_path(namespace: &str) -> String {
    format!("{NAMESPACES}/{namespace}/pods")
}

/// The items of a list. Those of a built-in kind need not name their kind, so they get the list's.
pub fn listed(list: Value) -> Vec<Object> {
    kubus_manifest::objects(list).into_iter().map(Object::from).collect()
}

#[derive(Default)]
pub struct Target {
    /// The cluster's ID.
    pub cluster: String,
    /// The fingerprint of its signing key.
    pub signer: Option<String>,
    /// Whether the command lacks a control plane's credentials, and so cannot transfer data itself.
    pub is_remote: bool,
    /// When it was read.
    pub time: Timestamp,
    pub namespace: Option<Object>,
    /// Objects by their collection's path and their name. A collection that is not served is absent.
    pub collections: BTreeMap<String, BTreeMap<String, Object>>,
    pub allocated: BTreeMap<String, String>,
    /// With a listing for every node that responds.
    pub survey: Survey,
    pub later: Later,
}

impl Target {
    /// What the choice of a backup depends on.
    pub fn read(author: &Author, args: &NamespaceArgs) -> anyhow::Result<Self> {
        let name = args.target();
        let namespace = author.at::<Object>(NAMESPACES).get_opt(name)?;
        ensure!(
            !namespace.as_ref().is_some_and(Object::is_terminating),
            "the namespace {name} is being deleted; run this again when it is gone"
        );
        let relay::Identity { cluster, signer } = relay::identity(author)?;
        let mut target = Self { cluster, signer, time: Timestamp::now(), namespace, ..Self::default() };
        target.read_collection(author, &claims_path(name))?;
        Ok(target)
    }

    /// Everything else that `contents` would meet.
    pub fn read_related(&mut self, author: &Author, contents: &Contents, args: &NamespaceArgs) -> anyhow::Result<()> {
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
            self.read_collection(author, &path)?;
        }
        for path in shared.into_iter().chain([plan::CLUSTER_BINDINGS]) {
            self.read_collection(author, path)?;
        }
        self.later = Later::read(author, contents, self, args)?;
        self.read_allocations(author)?;
        if !contents.claims.is_empty() {
            let volumes = kubus_manifest::objects(author.at::<Value>(VOLUMES).document()?);
            let survey = Survey::new(&author.at::<Node>(NODES).list()?, volumes)?;
            self.survey = Survey { listings: relay::listings(author)?, ..survey };
        }
        Ok(())
    }

    pub fn read_allocations(&mut self, author: &Author) -> anyhow::Result<()> {
        self.allocated = allocations(&author.at::<Service>("/api/v1/services").list()?);
        Ok(())
    }

    pub fn read_collection(&mut self, author: &Author, collection: &str) -> anyhow::Result<()> {
        if let Some(list) = author.at::<Value>(collection).document().unless(Reason::NotFound)? {
            self.add(collection, list);
        }
        Ok(())
    }

    pub fn add(&mut self, collection: &str, list: Value) {
        let known = self.collections.entry(collection.to_owned()).or_default();
        for object in listed(list) {
            warn_if_damaged(&object);
            known.insert(object.name().to_owned(), object);
        }
    }

    /// The marks of its namespace.
    pub fn marks(&self) -> Marks<'_> {
        self.namespace.as_ref().map(Marks::of).unwrap_or_default()
    }

    pub fn get(&self, collection: &str, name: &str) -> Option<&Object> {
        self.collections.get(collection)?.get(name)
    }

    pub fn list(&self, collection: &str) -> impl Iterator<Item = &Object> + use<'_> {
        self.collections.get(collection).into_iter().flat_map(BTreeMap::values)
    }

    /// The backup of an earlier run that this one continues: an unfinished one, or the one that made this copy.
    pub fn earlier_backup(&self, args: &NamespaceArgs) -> Option<&str> {
        let (marked, source) = match &args.claim {
            Some(claim) => {
                let name = args.new_claim.as_ref().unwrap_or(claim);
                (self.get(&claims_path(args.target()), name)?, format!("{}/{claim}", args.source))
            }
            None => (self.namespace.as_ref()?, args.source.clone()),
        };
        let (backup, origin) = Marks::of(marked).origin;
        let is_foreign = (args.bucket.is_given() || args.from_cluster.is_some()) && !backup.ends_with(&self.cluster);
        let is_copy = args.target() != args.source || is_foreign;
        (origin == source && (Marks::of(marked).is_unfinished() || (is_copy && !args.overwrite))).then_some(backup)
    }
}
