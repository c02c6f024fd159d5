//! The control plane's side of incremental backups, with a repository in memory.

use crate::volumes::restic::conversation::{self, Message};
use crate::volumes::restic::listener::{Request, Response};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

#[derive(Default)]
pub struct Repository {
    files: BTreeMap<String, Vec<u8>>,
    pub last_snapshot: Option<String>,
}

impl Repository {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub fn respond(&mut self, request: Request) -> Response {
        let Request { method, path, range, body } = request;
        let mut response = Response::empty(200);
        match (method.as_str(), self.files.get(&path)) {
            ("POST", _) => {
                if let Some(id) = path.strip_prefix("snapshots/") {
                    self.last_snapshot = Some(id.to_owned());
                }
                self.files.insert(path, body);
            }
            ("DELETE", _) => _ = self.files.remove(&path),
            ("HEAD", Some(file)) => response.size = Some(file.len() as u64),
            (_, Some(file)) => {
                let (first, last) = range.unwrap_or_default();
                response.body = file[first as usize..last.map_or(file.len(), |last| last as usize + 1)].to_vec();
            }
            _ if path.ends_with('/') => {
                let entry = |(name, file): (&String, &Vec<u8>)| {
                    Some(json!({"name": name.strip_prefix(&path)?, "size": file.len()}))
                };
                response.body = Value::from_iter(self.files.iter().filter_map(entry)).to_string().into();
            }
            _ => response.status = 404,
        }
        response
    }

    /// Runs a host's handler, and returns its result.
    pub fn serve(
        &mut self,
        handler: impl FnOnce(&mut dyn Read, &mut dyn Write) -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<Value> {
        std::thread::scope(|scope| {
            let (mut input, mut responses) = io::pipe()?;
            let (mut messages, mut output) = io::pipe()?;
            let host = scope.spawn(move || handler(&mut input, &mut output));
            while let Ok((message, body)) = conversation::read(&mut messages) {
                // A backup begins by describing its capture.
                let Ok(message) = serde_json::from_value(message) else {
                    conversation::write(&mut responses, &(), &[])?;
                    continue;
                };
                let response = match message {
                    Message::Request(request) => self.respond(Request { body, ..request }),
                    Message::Done(result) => return Ok(result),
                    _ => Response::empty(200),
                };
                conversation::write(&mut responses, &response, &response.body)?;
            }
            Err(host.join().expect("no panic").expect_err("no result"))
        })
    }
}
