//! The images of `kubus image load`. Each node keeps their chunks, so a node that joins later can copy them from any other.

mod hidden;
mod plan;
mod tasks;
mod transfer;

pub(crate) use tasks::{follow, respond};

use super::pulled::PulledImages;
use crate::api::{ApiFailure, NodeApi};
use crate::pod::context::Context;
use crate::record_file;
use crate::runtime::{ImageInfo, Runtime};
use crate::weak_map::WeakMap;
use anyhow::Context as _;
use jiff::Timestamp;
use kubus_api::List;
use kubus_api::image::{ClusterImage, ClusterImageSpec, canonical_name};
use kubus_images::loaded::ChunkStore;
use kubus_proto::request::Method;
use plan::{Record, Step, Trigger, plan};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const CHUNKS_DIRECTORY: &str = "loaded-images";
const RECORDS_FILE: &str = "loaded-images.json";
/// How long a container's start waits for the list of ClusterImages. Then the last list applies.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct LoadedImages {
    api: Arc<dyn NodeApi>,
    runtime: Arc<dyn Runtime>,
    node: String,
    architecture: String,
    data_dir: PathBuf,
    store: ChunkStore,
    state: Mutex<State>,
    /// Held during a list, so that an older one never replaces a newer one.
    listing: tokio::sync::Mutex<()>,
    /// Held while a name is loaded.
    turns: WeakMap<tokio::sync::Mutex<()>>,
    /// Ends the back-off of pods that wait for an image.
    loads: tokio::sync::watch::Sender<()>,
}

/// The keys are canonical names.
struct State {
    /// The last list. Until the first, it is what `records` has.
    wanted: BTreeMap<String, ClusterImageSpec>,
    records: BTreeMap<String, Record>,
    jobs: BTreeMap<String, tasks::Job>,
    hidden: BTreeMap<String, hidden::Hidden>,
}

impl LoadedImages {
    pub fn open(context: &Context, architecture: &str) -> Self {
        let data_dir = context.node.data_dir.clone();
        let records = record_file::read(&data_dir.join(RECORDS_FILE));
        let records = records.inspect_err(|error| tracing::warn!(%error, "the loaded images will be loaded again"));
        let records: BTreeMap<String, Record> = records.ok().flatten().unwrap_or_default();
        let wanted = records.iter().map(|(name, record)| (name.clone(), record.spec.clone())).collect();
        Self {
            api: context.api.clone(),
            runtime: context.runtime.clone(),
            node: context.node.name.clone(),
            architecture: architecture.to_owned(),
            store: ChunkStore::new(data_dir.join(CHUNKS_DIRECTORY)),
            data_dir,
            state: Mutex::new(State { wanted, records, jobs: BTreeMap::new(), hidden: BTreeMap::new() }),
            listing: tokio::sync::Mutex::default(),
            turns: WeakMap::default(),
            loads: tokio::sync::watch::Sender::default(),
        }
    }

    pub(super) fn loads(&self) -> tokio::sync::watch::Receiver<()> {
        self.loads.subscribe()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save(&self, records: &BTreeMap<String, Record>) -> anyhow::Result<()> {
        record_file::write(&self.data_dir.join(RECORDS_FILE), records).map_err(anyhow::Error::msg)
    }

    /// Lists the ClusterImages. A watch would need a NATS permission that the tokens of upgraded workers lack.
    async fn refresh(&self) -> anyhow::Result<()> {
        let _listing = self.listing.lock().await;
        let list: List<ClusterImageSpec> =
            match self.api.request(Method::Get, ClusterImage::collection_path(""), Value::Null).await {
                Err(ApiFailure::Gone) => anyhow::bail!("the API server does not serve ClusterImages yet"),
                list => serde_json::from_value(list.context("cannot list the ClusterImages")?)?,
            };
        let State { wanted, records, jobs, hidden } = &mut *self.state();
        *wanted = list.items.into_iter().map(|image| (canonical_name(&image.spec.image), image.spec)).collect();
        jobs.retain(|name, _| wanted.contains_key(name));
        hidden.retain(|name, _| wanted.contains_key(name));
        let count = records.len();
        records.retain(|name, _| wanted.contains_key(name));
        if records.len() == count { Ok(()) } else { self.save(records) }
    }

    /// The image for a container, if its name was loaded. A start that `would_pull` can afford to ask the API server.
    pub(super) async fn for_pod(
        &self,
        name: &str,
        would_pull: bool,
        pulled: &PulledImages,
    ) -> anyhow::Result<Option<ImageInfo>> {
        if would_pull && !name.contains('@') {
            _ = tokio::time::timeout(LIST_TIMEOUT, self.refresh()).await;
        }
        self.ensure(&canonical_name(name), Trigger::Pod, pulled).await
    }

    /// Returns what `name` is in the daemon afterwards, unless no ClusterImage has it for this architecture.
    async fn ensure(&self, name: &str, trigger: Trigger, pulled: &PulledImages) -> anyhow::Result<Option<ImageInfo>> {
        let turn = self.turns.get(name, tokio::sync::Mutex::default);
        let _turn = turn.lock().await;
        let Some(spec) = self.state().wanted.get(name).cloned() else { return Ok(None) };
        let Some(platform) = spec.platforms.get(&self.architecture) else { return Ok(None) };
        let before = self.runtime.image(name).await?;
        let present = before.as_ref().map(|image| image.id.as_str());
        let step = plan(&spec, platform, self.state().records.get(name), present, trigger);
        if step == Step::Nothing {
            return Ok(before);
        }
        let manifest = self.copy(&spec.node, platform).await?;
        let image = match before {
            Some(image) if step == Step::Copy => image,
            _ => {
                if self.load(name, &manifest).await.is_err() {
                    // The attempt has removed any damaged chunk that it met.
                    self.copy(&spec.node, platform).await?;
                    self.load(name, &manifest).await?;
                }
                let image = self.runtime.image(name).await?.context("Docker lacks it after loading it")?;
                // The collector may remove it, since the chunks bring it back.
                pulled.pulled(&image, name, None, Timestamp::now());
                tracing::info!(image = name, id = image.id, "loaded an image");
                image
            }
        };
        let mut state = self.state();
        state.records.insert(name.to_owned(), Record { spec, id: image.id.clone() });
        self.save(&state.records)?;
        self.loads.send_replace(());
        Ok(Some(image))
    }
}
