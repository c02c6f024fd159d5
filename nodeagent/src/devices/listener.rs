//! The server of `kubelet.sock`, whose only call is `Register`.
//!
//! Go plugins send the socket's path as `:authority`, which the `h2` crate rejects. So this speaks just enough HTTP/2 for one
//! unary call, and skips the request's headers.

use super::messages::RegisterRequest;
use prost::Message;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The largest frame and the largest request. It is below the initial flow control window.
const LIMIT_BYTES: usize = 16 * 1024;
/// A flag and a length precede each gRPC message.
const MESSAGE_PREFIX_BYTES: usize = 5;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
/// On DATA and HEADERS the end of a stream, on SETTINGS and PING an acknowledgement.
const END_OR_ACK: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const INVALID_ARGUMENT: &str = "3";

fn frame(kind: u8, flags: u8, stream: [u8; 4], payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream, payload].concat()
}

/// Header fields as HPACK literals; each is cut to the 126 bytes that a one-byte length allows.
fn literals(fields: &[(&str, &str)]) -> Vec<u8> {
    let string = |text: &str| {
        let printable: Vec<u8> =
            text.bytes().filter(|byte| (b' '..=b'~').contains(byte) && *byte != b'%').take(126).collect();
        [vec![printable.len() as u8], printable].concat()
    };
    fields.iter().flat_map(|(name, value)| [vec![0], string(name), string(value)].concat()).collect()
}

fn response(stream: [u8; 4], result: Result<(), String>) -> Vec<u8> {
    let head =
        frame(HEADERS, END_HEADERS, stream, &literals(&[(":status", "200"), ("content-type", "application/grpc")]));
    let (body, trailers) = match &result {
        Ok(()) => (frame(DATA, 0, stream, &[0; MESSAGE_PREFIX_BYTES]), literals(&[("grpc-status", "0")])),
        Err(message) => (Vec::new(), literals(&[("grpc-status", INVALID_ARGUMENT), ("grpc-message", message)])),
    };
    [head, body, frame(HEADERS, END_HEADERS | END_OR_ACK, stream, &trailers)].concat()
}

/// Serves a connection until the plugin closes it.
pub async fn serve(
    mut connection: impl AsyncRead + AsyncWrite + Unpin,
    register: impl Fn(RegisterRequest) -> Result<(), String>,
) -> io::Result<()> {
    connection.write_all(&frame(SETTINGS, 0, [0; 4], &[])).await?;
    let (mut preface, mut body) = ([0; PREFACE.len()], Vec::new());
    connection.read_exact(&mut preface).await?;
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).await?;
        let [a, b, c, kind, flags, stream @ ..] = head;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        if preface != *PREFACE || body.len() + length > LIMIT_BYTES {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0; length];
        connection.read_exact(&mut payload).await?;
        match (kind, flags & END_OR_ACK != 0) {
            (SETTINGS, false) => connection.write_all(&frame(SETTINGS, END_OR_ACK, stream, &[])).await?,
            (PING, false) => connection.write_all(&frame(PING, END_OR_ACK, stream, &payload)).await?,
            (DATA, false) => body.extend(payload),
            (DATA, true) => {
                let message = [std::mem::take(&mut body), payload].concat();
                let request = RegisterRequest::decode(message.get(MESSAGE_PREFIX_BYTES..).unwrap_or_default());
                connection
                    .write_all(&response(stream, request.map_err(|error| error.to_string()).and_then(&register)))
                    .await?;
            }
            _ => {}
        }
    }
}
