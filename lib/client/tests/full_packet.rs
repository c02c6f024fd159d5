//! The size of the messages that find an MTU black hole, on a real NATS server.

use kubus_client::connection::FULL_PACKET_BYTES;
use kubus_testbed::NatsServer;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

/// The data of the largest TCP segment on Ethernet.
const SEGMENT_BYTES: usize = 1_460;
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// NATS writes each TLS record to its socket separately, so only a record of that size is sure to fill a packet.
#[test]
fn nats_delivers_a_full_packet_message_in_a_record_that_fills_a_packet() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let mut arguments = vec!["--tls".to_owned()];
    for (flag, pem) in [("tlscert", issued.cert.pem()), ("tlskey", issued.signing_key.serialize_pem())] {
        let path = directory.path().join(flag);
        std::fs::write(&path, pem)?;
        arguments.push(format!("--{flag}={}", path.display()));
    }
    let server = NatsServer::start(&arguments);

    let socket = TcpStream::connect(("127.0.0.1", server.port))?;
    socket.set_read_timeout(Some(READ_TIMEOUT))?;
    BufReader::new(&socket).read_line(&mut String::new())?;
    let mut roots = RootCertStore::empty();
    roots.add(issued.cert.der().clone())?;
    let config = ClientConfig::builder_with_provider(Arc::new(kubus_http::tls::provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut tls =
        StreamOwned::new(ClientConnection::new(Arc::new(config), ServerName::try_from("localhost")?)?, socket);
    tls.write_all(b"CONNECT {\"verbose\":false}\r\nSUB a 1\r\nPING\r\n")?;
    BufReader::new(&mut tls).read_line(&mut String::new())?;

    tls.write_all(format!("PUB a {FULL_PACKET_BYTES}\r\n{}\r\n", "x".repeat(FULL_PACKET_BYTES)).as_bytes())?;
    let mut records = Vec::new();
    while records.iter().sum::<usize>() < FULL_PACKET_BYTES {
        records.push(skip_record(&mut tls.sock)?);
    }
    assert!(records.iter().any(|bytes| *bytes >= SEGMENT_BYTES), "{records:?}");
    Ok(())
}

/// Returns the length of the next TLS record.
fn skip_record(socket: &mut TcpStream) -> std::io::Result<usize> {
    let mut header = [0; 5];
    socket.read_exact(&mut header)?;
    let length = usize::from(u16::from_be_bytes([header[3], header[4]]));
    socket.read_exact(&mut vec![0; length])?;
    Ok(length)
}
