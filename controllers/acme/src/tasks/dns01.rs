//! DNS-01 challenges, as TXT records that signed updates (RFC 2136, RFC 8945) add and remove. The other records of a name
//! stay, since another ACME client may need them.

use super::Attempt;
use super::dns::{self, DnsError};
use crate::api;
use base64::prelude::{BASE64_STANDARD, Engine};
use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::{TSIG, TsigAlgorithm, make_tsig_record, message_tbs};
use hickory_proto::rr::{Name, RData, Record, RecordSet, RecordType};
use kubus_acme_types::internal::{DNS_PORT, Reason, Report, parse_server};
use ring::hmac;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// In `kube-system`. It is no setting, because settings travel in the join tokens of workers.
const KEY_SECRET: &str = "kubus-acme-dns";
const TTL_S: u32 = 10;
/// How far the clock of the DNS server may differ.
const FUDGE_S: u16 = 300;
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(180);
const PROPAGATION_POLL: Duration = Duration::from_secs(2);
const NAME_SERVERS_LIMIT: usize = 13;

pub struct TxtRecord {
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

fn failed(message: impl AsRef<str>) -> Report {
    Report::new(Reason::DnsUpdateFailed, message)
}

impl Attempt<'_> {
    fn primary(&self) -> Result<SocketAddr, Report> {
        self.settings.dns_server.as_deref().and_then(parse_server).ok_or_else(|| failed("acme-dns-server is not set"))
    }

    async fn update_key(&self) -> Result<UpdateKey, Report> {
        let secret = api::get_secret(&self.context.bus, &("kube-system".to_owned(), KEY_SECRET.to_owned())).await;
        let secret =
            secret.map_err(|error| failed(format!("cannot read the Secret kube-system/{KEY_SECRET}: {error}")))?;
        let value = secret.and_then(|secret| secret.data?.remove("key")).unwrap_or_default();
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

    pub async fn add_record(&mut self, name: &str, zone: &str, value: String) -> Result<(), Report> {
        let name = format!("_acme-challenge.{}", name.trim_start_matches("*."));
        let text = TXT::try_from(value).map_err(|error| failed(error.to_string()))?;
        // Remembered first, because an update whose response is lost may have been applied.
        let position = self.records.len();
        self.records.push(TxtRecord { name, zone: zone.to_owned(), data: RData::TXT(text) });
        self.update(&self.records[position], |records, zone| update_message::append(records, zone, false, false)).await
    }

    pub async fn remove_records(&self) -> Result<(), Report> {
        for record in &self.records {
            self.update(record, |records, zone| update_message::delete_by_rdata(records, zone, false)).await?;
        }
        Ok(())
    }

    /// Waits until each name server has the records, since the CA may ask any. A resolver would cache their absence.
    pub async fn wait_for_records(&self) -> Result<(), Report> {
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        // A firewall may keep this host from servers that the CA can reach.
        let mut unreachable = BTreeSet::new();
        for TxtRecord { name, zone, data } in &self.records {
            for server in self.name_servers(zone).await? {
                while !unreachable.contains(&server) {
                    match dns::query(server, name, RecordType::TXT).await {
                        Err(_) => _ = unreachable.insert(server),
                        Ok(found) if found.contains(data) => break,
                        Ok(found)
                            if found.iter().any(|data| data.record_type() == RecordType::CNAME)
                                && server == self.primary()? =>
                        {
                            return Err(failed(format!("{name} is a CNAME, which Kubus does not follow; remove it")));
                        }
                        Ok(_) if Instant::now() < deadline => tokio::time::sleep(PROPAGATION_POLL).await,
                        Ok(_) => {
                            return Err(failed(format!(
                                "the name server {server} has not received the TXT record of {name}"
                            )));
                        }
                    }
                }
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
