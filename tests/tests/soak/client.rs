//! The shop's customer, who inserts numbered rows over HTTPS.

use super::verdict::Request;
use anyhow::{Context, ensure};
use jiff::Timestamp;
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub const DOMAIN: &str = "shop.example.test";
/// A row that is not judged.
pub const PROBE_ROW: u64 = 0;
const PAUSE: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Client(Arc<ClientConfig>);

pub struct Response {
    /// Of the application.
    pub version: String,
    pub certificate: CertificateDer<'static>,
}

/// Dropping it ends the requests.
pub struct Load(Arc<Mutex<Vec<Request>>>);

impl Client {
    pub fn new(root_file: &str) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(root_file)?)?;
        let mut config = kubus_tests::https::trusting(roots).with_no_client_auth();
        // A resumed session would not show the present certificate.
        config.resumption = Resumption::disabled();
        Ok(Self(config.into()))
    }

    pub fn insert(&self, server: Ipv4Addr, row: u64) -> anyhow::Result<Response> {
        let socket = TcpStream::connect_timeout(&(server, 443).into(), TIMEOUT)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut stream = StreamOwned::new(ClientConnection::new(self.0.clone(), DOMAIN.try_into()?)?, socket);
        let request = format!("POST /cgi-bin/order?{row} HTTP/1.0\r\nHost: {DOMAIN}\r\nContent-Length: 0\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        let (head, body) = text.split_once("\r\n\r\n").context("no response")?;
        let status = head.lines().next().unwrap_or_default();
        ensure!(status.contains(" 200 "), "{status}: {body:?}");
        let version = body.strip_prefix("committed by ").context("an incomplete response")?.to_owned();
        Ok(Response { version, certificate: stream.conn.peer_certificates().context("no certificate")?[0].clone() })
    }

    pub fn start_load(&self, server: Ipv4Addr) -> Load {
        let load = Load(Arc::default());
        let requests = Arc::downgrade(&load.0);
        let client = self.clone();
        std::thread::spawn(move || {
            for row in PROBE_ROW + 1.. {
                let sent = Timestamp::now();
                let error = client.insert(server, row).err().map(|error| format!("{error:#}"));
                let Some(requests) = requests.upgrade() else { return };
                requests.lock().expect("no panic").push(Request { row, time: sent..Timestamp::now(), error });
                std::thread::sleep(PAUSE);
            }
        });
        load
    }
}

impl Load {
    /// The finished requests, in order.
    pub fn requests(&self) -> Vec<Request> {
        self.0.lock().expect("no panic").clone()
    }
}
