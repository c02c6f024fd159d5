//! Lets a command on any machine read what a restore plans from: the encrypted objects of the backups, and the nodes'
//! directories. A control plane reads them with its own credentials, and an API server authorizes and relays each query.

use super::restore::namespace::Author;
use super::survey::Survey;
use super::{catalog, configured, signing};
use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_client::{Bus, BusError, controller};
use kubus_host::archive::Listing;
use kubus_host::{Admin, ClusterSpec, Home, Progress, listener_credentials};
use kubus_proto::Reason;
use kubus_telemetry::{NodeError, OFFSITE_PATH, OffsiteQuery, OffsiteResponse, offsite_listener, serve_queries};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

const PART_BYTES: u64 = 1 << 20;
/// How long one query waits for its read. An API server waits longer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The most reads that wait for their next query, and how long a finished one does.
const READS_LIMIT: usize = 16;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a command waits for a control plane, whose process may be starting.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum Request {
    Identity,
    Listings,
    Objects,
    Part { object: String, offset: u64 },
}

#[derive(Default, Serialize, Deserialize)]
pub struct Identity {
    pub cluster: String,
    /// The fingerprint of its signing key, if it has one.
    pub signer: Option<String>,
}

pub fn identity(author: &Author) -> anyhow::Result<Identity> {
    query_json(author, &Request::Identity)
}

/// The directories of each node that responds.
pub fn listings(author: &Author) -> anyhow::Result<BTreeMap<String, Listing>> {
    query_json(author, &Request::Listings)
}

/// The sizes of the backups' own objects, by their names.
pub fn objects(author: &Author) -> anyhow::Result<BTreeMap<String, u64>> {
    query_json(author, &Request::Objects)
}

fn query_json<T: DeserializeOwned>(author: &Author, request: &Request) -> anyhow::Result<T> {
    Ok(serde_json::from_slice(&query(author, request)?)?)
}

fn query(author: &Author, request: &Request) -> anyhow::Result<Vec<u8>> {
    // With an ID, it cannot get the result of an earlier command's read.
    let request = serde_json::to_string(&(uuid::Uuid::new_v4().to_string(), request))?;
    let api = author.at::<OffsiteResponse>(OFFSITE_PATH).parameter("request", &request);
    let mut last_response = Instant::now();
    loop {
        match api.document() {
            Ok(OffsiteResponse { error: Some(error), .. }) => bail!(error),
            Ok(OffsiteResponse { data: Some(data), .. }) => return Ok(STANDARD.decode(data)?),
            Ok(_) => last_response = Instant::now(),
            Err(error) => match error.downcast_ref().and_then(BusError::reason) {
                Some(Reason::Conflict) if last_response.elapsed() < OUTAGE_TIMEOUT => {
                    std::thread::sleep(RETRY_INTERVAL)
                }
                Some(Reason::NotFound) => bail!("the cluster's release is older than this command; see: kubus upgrade"),
                Some(Reason::Forbidden) => return Err(error.context("run this as the cluster's administrator")),
                _ => return Err(error),
            },
        }
    }
}

/// Reads an object of `bytes` bytes, one part at a time.
pub struct Download<'a> {
    author: &'a Author,
    object: String,
    bytes: u64,
    /// Where `part` ends.
    offset: u64,
    part: io::Cursor<Vec<u8>>,
}

impl<'a> Download<'a> {
    pub fn new(author: &'a Author, object: &str, bytes: u64) -> Self {
        Self { author, object: object.to_owned(), bytes, offset: 0, part: io::Cursor::default() }
    }
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.position() == self.part.get_ref().len() as u64 && self.offset < self.bytes {
            let request = Request::Part { object: self.object.clone(), offset: self.offset };
            let part = query(self.author, &request).map_err(|error| io::Error::other(format!("{error:#}")))?;
            self.offset += part.len() as u64;
            self.part = io::Cursor::new(part);
        }
        self.part.read(buffer)
    }
}

/// The reads that have outlasted a query, by their requests, with the time of that query.
type Reads = Mutex<BTreeMap<String, (Instant, JoinHandle<anyhow::Result<Vec<u8>>>)>>;

/// Serves the queries until it is dropped.
pub async fn serve(home: Home) {
    loop {
        // `kubus status` reports a host that cannot connect.
        _ = listen(&home).await;
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn listen(home: &Home) -> anyhow::Result<()> {
    let spec = ClusterSpec::existing(home)?;
    let name = offsite_listener(spec.replica().context("this host is not a control plane")?);
    let bus = Bus::connect(&listener_credentials(&spec, home, name.clone())?).await?;
    let nats = bus.nats().context("not connected to NATS")?;
    let reads = Arc::new(Reads::default());
    let serving = serve_queries(nats.clone(), name, |envelope| {
        let home = home.clone();
        let reads = reads.clone();
        Box::pin(envelope.handle(move |query: OffsiteQuery| respond(home, reads, query.request)))
    });
    tokio::select! {
        () = serving => {}
        () = controller::outage(&bus) => {}
    }
    Ok(())
}

/// A slow bucket or a silent host makes a read last longer than a query may, so the next query continues it.
async fn respond(home: Home, reads: Arc<Reads>, request: String) -> Result<OffsiteResponse, NodeError> {
    let mut waiting = reads.lock().await;
    waiting.retain(|_, (queried, read)| !read.is_finished() || queried.elapsed() < READ_TIMEOUT);
    let mut running = match waiting.remove(&request) {
        Some((_, running)) => running,
        None if waiting.len() >= READS_LIMIT => return Err(NodeError::failed("it serves too many reads")),
        None => tokio::spawn(read(home, request.clone())),
    };
    drop(waiting);
    let Ok(result) = tokio::time::timeout(QUERY_TIMEOUT, &mut running).await else {
        reads.lock().await.insert(request, (Instant::now(), running));
        return Ok(OffsiteResponse::default());
    };
    Ok(match result.map_err(NodeError::failed)? {
        Ok(data) => OffsiteResponse { data: Some(STANDARD.encode(data)), error: None },
        Err(error) => OffsiteResponse { data: None, error: Some(format!("{error:#}")) },
    })
}

async fn read(home: Home, request: String) -> anyhow::Result<Vec<u8>> {
    let (_id, request): (String, Request) = serde_json::from_str(&request)?;
    ensure!(
        !Progress::is_running(&home),
        "the cluster's restore has not finished; first run `kubus backup restore` again"
    );
    Admin::run(&home, move |admin| {
        let spec = ClusterSpec::existing(&admin.home)?;
        Ok(match request {
            Request::Identity => serde_json::to_vec(&Identity { cluster: spec.id, signer: signing::signer(admin)? })?,
            Request::Listings => serde_json::to_vec(&Survey::of_all_nodes(admin)?.listings)?,
            Request::Objects => {
                let mut objects = BTreeMap::from_iter(configured(&spec)?.bucket()?.list()?);
                objects.retain(|name, _| !catalog::backups(&[(name.clone(), 0)]).is_empty());
                serde_json::to_vec(&objects)?
            }
            Request::Part { object, offset } => {
                ensure!(is_relayed(&object), "{object:?} is not a backup's manifest or its archive of objects");
                let range = (offset, Some(offset.saturating_add(PART_BYTES - 1)));
                let part = configured(&spec)?.bucket()?.read(&object, Some(range), PART_BYTES, &|| Ok(()))?;
                part.with_context(|| format!("{object} was deleted meanwhile; run this again"))?
            }
        })
    })
    .await
}

/// The data of volumes never leaves the cluster this way, and nor does anything else in the bucket.
fn is_relayed(object: &str) -> bool {
    let backups = catalog::backups(&[(object.to_owned(), 0)]);
    backups
        .iter()
        .any(|backup| backup.cluster_object() == object || backup.manifest_object().as_deref() == Some(object))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_manifests_and_archives_of_objects_are_relayed() {
        for (file, expected) in [
            ("cluster.tar.zst.age", true),
            ("partial.tar.zst.age", true),
            ("manifest-3.json", true),
            ("volumes-a.tar.zst.age", false),
            ("../../other/cluster.tar.zst.age", false),
        ] {
            assert_eq!(is_relayed(&format!("20270101T000000Z-abc/{file}")), expected, "{file}");
        }
        assert!(!is_relayed("restic/abc/0123/config"));
    }
}
