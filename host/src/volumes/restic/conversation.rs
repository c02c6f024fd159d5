//! The messages between a host that runs restic and the control plane. The host sends one, and waits for its response.

use super::listener::{BODY_LIMIT_BYTES, Request, Response};
use anyhow::ensure;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::io::{Read, Write};

const HEAD_LIMIT_BYTES: u64 = 64 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub enum Message {
    /// One of restic's requests.
    Request(Request),
    /// The restored data is whole, and is put in place after the response.
    Complete,
    /// The result, which gets no response.
    Done(Value),
}

/// A head as JSON and a body, each after its length.
pub fn write(output: &mut dyn Write, head: &impl Serialize, body: &[u8]) -> anyhow::Result<()> {
    for part in [&serde_json::to_vec(head)?, body] {
        output.write_all(&(part.len() as u64).to_be_bytes())?;
        output.write_all(part)?;
    }
    Ok(output.flush()?)
}

pub fn read<T: DeserializeOwned>(input: &mut dyn Read) -> anyhow::Result<(T, Vec<u8>)> {
    let mut part = |limit: u64| {
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        let length = u64::from_be_bytes(length);
        ensure!(length <= limit, "a message has more than {limit} bytes");
        let mut bytes = vec![0; length as usize];
        input.read_exact(&mut bytes)?;
        Ok(bytes)
    };
    Ok((serde_json::from_slice(&part(HEAD_LIMIT_BYTES)?)?, part(BODY_LIMIT_BYTES)?))
}

/// The host's side.
pub struct ControlPlane<'a> {
    pub input: &'a mut dyn Read,
    pub output: &'a mut dyn Write,
}

impl ControlPlane<'_> {
    pub fn send(&mut self, message: Message) -> anyhow::Result<Response> {
        write(self.output, &message, if let Message::Request(request) = &message { &request.body } else { &[] })?;
        drop(message);
        let (response, body) = read(self.input)?;
        Ok(Response { body, ..response })
    }

    pub fn finish(self, result: Value) -> anyhow::Result<()> {
        write(self.output, &Message::Done(result), &[])
    }
}
