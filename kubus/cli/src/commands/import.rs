//! `kubus import`. It connects the importer to the source cluster, and to this one as the selected user.

use super::backup::failure;
use super::restore_namespace::{author, control_plane};
use crate::context::Context;
use crate::error::Result;
use crate::grammar::GlobalArgs;
use crate::server::Duplex;
use crate::{connection, fail, session};
use bytes::{Buf, Bytes};
use kubus_backup::{ImportArgs, SourceCluster, import, restart_source};
use kubus_client::stream::Received;
use kubus_proto::stream::channel;
use std::io::{self, Read};
use std::time::Duration;
use tokio::runtime::Handle;

/// The importer's scripts print a heartbeat far more often.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
const STDERR_LIMIT_BYTES: usize = 4096;

pub(crate) async fn run(args: ImportArgs, global: &GlobalArgs, context: &Context) -> Result<()> {
    if global.namespace.is_some() {
        fail!("this command takes no --namespace; name the namespaces as its arguments");
    }
    let connect = |file| connection::other_cluster(file, args.from_context.clone(), global, context);
    let source = args.from.as_deref().map(connect).transpose()?.map(source_cluster);
    match source {
        Some(source) if args.restart_source => restart_source(args, source).await.map_err(failure),
        source => {
            let home = control_plane(global, context).await?;
            import(args, source, author(context), &home).await.map_err(failure)
        }
    }
}

fn source_cluster(context: Context) -> SourceCluster {
    let api = author(&context);
    let runtime = Handle::current();
    let exec = move |request| -> anyhow::Result<Box<dyn Read>> {
        let stream = runtime.block_on(session::open(request, &context)).map_err(|error| anyhow::anyhow!("{error}"))?;
        Ok(Box::new(Stdout { runtime: runtime.clone(), stream, unread: Bytes::new(), stderr: String::new() }))
    };
    SourceCluster { api, exec: Box::new(exec) }
}

/// A remote process's output, for blocking code.
struct Stdout {
    runtime: Handle,
    stream: Duplex,
    unread: Bytes,
    stderr: String,
}

impl Read for Stdout {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let next = self.stream.1.next();
            let received = self.runtime.block_on(async { tokio::time::timeout(SILENCE_TIMEOUT, next).await });
            let received = received.map_err(|_| io::Error::other("the source no longer responds"))?;
            match received.map_err(|error| io::Error::other(error.to_string()))? {
                Received::Data { channel: channel::STDOUT, data } => self.unread = data,
                Received::Data { data, .. } if self.stderr.len() < STDERR_LIMIT_BYTES => {
                    self.stderr.push_str(String::from_utf8_lossy(&data).trim_start());
                }
                Received::Data { .. } | Received::Close { .. } => {}
                Received::End { exit_code: None | Some(0) } => return Ok(0),
                Received::End { exit_code: Some(code) } => {
                    return Err(io::Error::other(format!(
                        "the source's pod failed with code {code}: {}",
                        self.stderr.trim()
                    )));
                }
            }
        }
        let count = buffer.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
