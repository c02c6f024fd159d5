//! DNS-01 challenges, as TXT records that signed updates (RFC 2136, RFC 8945) add and remove. The other records of a name
//! stay, since another ACME client may need them.

use super::Attempt;
use super::dns::{self, DnsError};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::join_all;
use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::{TSIG, TsigAlgorithm, make_tsig_record, message_tbs};
use hickory_proto::rr::{Name, RData, Record, RecordSet, RecordType};
use kubus_api::acme::{DNS_PORT, Reason, Report, parse_server};
use ring::hmac;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// In `kube-system`. It is no setting, because settings travel in the join tokens of workers.
pub const KEY_SECRET: &str = "kubus-acme-dns";
pub const KEY_ENTRY: &str = "key";
const TTL_S: u32 = 10;
/// How far the clock of the DNS server may differ.
const FUDGE_S: u16 = 300;
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(180);
const PROPAGATION_POLL: Duration = Duration::from_secs(2);
const NAME_SERVERS_LIMIT: usize = 13;

pub struct TxtRecord {
    /// The name that it validates.
    host: String,
    name: String,
    zone: String,
    data: RData,
}

struct UpdateKey {
    name: Name,
    algorithm: TsigAlgorithm,
    secret: hmac::Key,
}

impl UpdateKey {
    /// Parses `ALGORITHM:NAME:BASE64`, the format of `nsupdate -y`.
    fn parse(text: &str) -> Option<Self> {
        let (algorithm, rest) = text.trim().split_once(':')?;
        let (name, secret) = rest.split_once(':')?;
        let (algorithm, hash) = match algorithm {
            "hmac-sha256" => (TsigAlgorithm::HmacSha256, hmac::HMAC_SHA256),
            "hmac-sha384" => (TsigAlgorithm::HmacSha384, hmac::HMAC_SHA384),
            "hmac-sha512" => (TsigAlgorithm::HmacSha512, hmac::HMAC_SHA512),
            _ => return None,
        };
        let secret = hmac::Key::new(hash, &BASE64_STANDARD.decode(secret).ok()?);
        Some(Self { name: dns::absolute(name).ok()?.to_lowercase(), algorithm, secret })
    }

    /// The response's signature is not verified: a forged success only makes the lookup of the record fail.
    async fn send(&self, server: SocketAddr, record: &TxtRecord, build: BuildUpdate) -> Result<(), DnsError> {
        let records = Record::from_rdata(dns::absolute(&record.name)?, TTL_S, record.data.clone()).into();
        let mut update = build(records, dns::absolute(&record.zone)?);
        let now = kubus_proto::clock::now().as_second().unsigned_abs();
        let unsigned = TSIG::new(self.algorithm.clone(), now, FUDGE_S, Vec::new(), update.id, None, Vec::new());
        let mac = hmac::sign(&self.secret, &message_tbs(&update, &unsigned, &self.name)?);
        update.signature = Some(Box::new(make_tsig_record(self.name.clone(), unsigned.set_mac(mac.as_ref().to_vec()))));
        match dns::over_tcp(server, &update).await?.response_code {
            ResponseCode::NoError => Ok(()),
            code => Err(DnsError::Refused(code)),
        }
    }
}

/// Builds an update from the records and their zone.
type BuildUpdate = fn(RecordSet, Name) -> Message;

pub fn failed(message: impl AsRef<str>) -> Report {
    Report::new(Reason::DnsUpdateFailed, message)
}

impl Attempt<'_> {
    pub fn primary(&self) -> Result<SocketAddr, Report> {
        self.settings.dns_server.as_deref().and_then(parse_server).ok_or_else(|| failed("acme-dns-server is not set"))
    }

    async fn update_key(&self) -> Result<UpdateKey, Report> {
        let secret = self.system_secret(KEY_SECRET).await?;
        let value = secret.and_then(|secret| secret.data?.remove(KEY_ENTRY)).unwrap_or_default();
        UpdateKey::parse(&String::from_utf8_lossy(&value.0)).ok_or_else(|| {
            failed(format!(
                "the Secret kube-system/{KEY_SECRET} needs the entry key=ALGORITHM:NAME:BASE64, with hmac-sha256, hmac-sha384 \
                 or hmac-sha512"
            ))
        })
    }

    async fn update(&self, record: &TxtRecord, build: BuildUpdate) -> Result<(), Report> {
        let server = self.primary()?;
        self.update_key().await?.send(server, record, build).await.map_err(|error| {
            failed(format!(
                "cannot update {} in the zone {} at {server}: {error}; check the key in kube-system/{KEY_SECRET}, the \
                 server's update policy and the clocks",
                record.name, record.zone
            ))
        })
    }

    pub async fn add_record(&mut self, host: &str, name: String, zone: String, value: String) -> Result<(), Report> {
        let text = TXT::try_from(value).map_err(|error| failed(error.to_string()))?;
        // Remembered first, because an update whose response is lost may have been applied.
        let position = self.records.len();
        self.records.push(TxtRecord { host: host.to_owned(), name, zone, data: RData::TXT(text) });
        self.update(&self.records[position], |records, zone| update_message::append(records, zone, false, false)).await
    }

    pub async fn remove_records(&self) -> Result<(), Report> {
        let delete: BuildUpdate = |records, zone| update_message::delete_by_rdata(records, zone, false);
        join_all(self.records.iter().map(|record| self.update(record, delete))).await.into_iter().collect()
    }

    pub async fn wait_for_records(&mut self) {
        let added = Vec::from_iter(self.records.iter().filter(|record| !self.problems.contains_key(&record.host)));
        let results = join_all(added.iter().map(|record| self.wait_for_record(record))).await;
        for (record, result) in added.into_iter().zip(results) {
            self.problems.extend(result.err().map(|report| (record.host.clone(), report)));
        }
    }

    /// Waits until each name server has the record, since the CA may ask any. A resolver would cache its absence.
    async fn wait_for_record(&self, TxtRecord { name, zone, data, .. }: &TxtRecord) -> Result<(), Report> {
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        for server in self.name_servers(zone).await? {
            // An error is no failure: a firewall may keep this host from servers that the CA can reach.
            while dns::query(server, name, RecordType::TXT).await.is_ok_and(|found| !found.contains(data)) {
                if Instant::now() >= deadline {
                    return Err(failed(format!("the name server {server} has not received the TXT record of {name}")));
                }
                tokio::time::sleep(PROPAGATION_POLL).await;
            }
        }
        Ok(())
    }

    /// The primary, and then the servers that the zone names.
    async fn name_servers(&self, zone: &str) -> Result<Vec<SocketAddr>, Report> {
        let mut servers = vec![self.primary()?];
        let found = self.resolver.lookup(zone, RecordType::NS).await;
        let found = found.map_err(|error| {
            Report::new(Reason::DnsLookupFailed, format!("cannot look up the name servers of {zone}: {error}"))
        })?;
        for data in found.into_iter().take(NAME_SERVERS_LIMIT) {
            let RData::NS(name) = data else { continue };
            let addresses = self.resolver.addresses(&name.to_ascii()).await.unwrap_or_default();
            servers.extend(addresses.into_iter().map(|address| SocketAddr::new(address, DNS_PORT)));
        }
        Ok(servers)
    }
}
