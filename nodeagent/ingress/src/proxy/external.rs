//! Resolves the outside hosts of ExternalName Services.

use crate::filters::Reply;
use crate::filters::access::is_permitted_server;
use http::StatusCode;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long a result is used. The host's resolver does not report a record's TTL.
const CACHE_TIME: Duration = Duration::from_secs(10);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Recent results, of which there are at most as many as routes.
#[derive(Default)]
pub struct Names(Mutex<HashMap<(String, u16), Resolved>>);

type Resolved = (Vec<SocketAddr>, Instant);

impl Names {
    /// The addresses of a host, except loopback and link-local ones.
    pub async fn resolve(&self, target: &(String, u16)) -> Result<Vec<SocketAddr>, Reply> {
        let known = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = known().get(target).filter(|(_, at)| at.elapsed() < CACHE_TIME).map(|(all, _)| all.clone());
        let addresses = match cached {
            Some(addresses) => addresses,
            None => {
                let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(target.clone())).await;
                let found = found.into_iter().flatten().flatten();
                let addresses: Vec<SocketAddr> = found.filter(|address| is_permitted_server(address.ip())).collect();
                let mut known = known();
                known.retain(|_, (_, at)| at.elapsed() < CACHE_TIME);
                known.insert(target.clone(), (addresses.clone(), Instant::now()));
                addresses
            }
        };
        let text = "503 the ExternalName has no address, or only loopback and link-local ones\n";
        if addresses.is_empty() { Err(Reply::new(StatusCode::SERVICE_UNAVAILABLE, text)) } else { Ok(addresses) }
    }
}
