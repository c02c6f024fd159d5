//! port-forward and proxy: a client's stream joined to a connection to one of the pod's ports.

use super::StreamFailure;
use crate::pod::view::View;
use crate::runtime::{Connection, Runtime};
use bytes::BytesMut;
use kubus_client::stream::{Received, StreamReceiver, StreamSender};
use kubus_proto::stream::{FRAME_BYTES, channel};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// How long the pod may take to read what a client sent before it disconnected.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Copies bytes until both directions are closed or one side disconnects.
pub(super) async fn run(
    view: &View,
    port: u16,
    runtime: &dyn Runtime,
    sender: &mut StreamSender,
    receiver: &mut StreamReceiver,
) -> Result<(), StreamFailure> {
    let network = view.sandbox.as_ref();
    let network = network.ok_or_else(|| StreamFailure(format!("pod {:?} has no network at the moment", view.pod)))?;
    carry(runtime.dial(network, port).await.map_err(StreamFailure::of)?, sender, receiver).await
}

/// Joins a connection to a stream.
pub(super) async fn carry(
    connection: Box<dyn Connection>,
    sender: &mut StreamSender,
    receiver: &mut StreamReceiver,
) -> Result<(), StreamFailure> {
    let (mut reader, mut client) = (sender.watcher(), sender.watcher());
    let (mut read, mut write) = tokio::io::split(connection);
    // A disconnected client is no error here, because its data may still be queued.
    let forwarding = async {
        let mut sent = sender.ready().await;
        let mut buffer = BytesMut::new();
        while sent.is_ok() {
            buffer.reserve(FRAME_BYTES);
            if read.read_buf(&mut buffer).await.map_err(StreamFailure::of)? == 0 {
                let _ = sender.close(channel::STDOUT).await;
                break;
            }
            sent = sender.send(channel::STDOUT, buffer.split().freeze()).await;
        }
        Ok::<(), StreamFailure>(())
    };
    let from_pod = async {
        tokio::select! {
            forwarded = forwarding => forwarded,
            () = reader.over() => Ok(()),
        }
    };
    let to_pod = async {
        loop {
            let written = match receiver.next().await {
                Ok(Received::Data { data, .. }) => write.write_all(&data).await,
                Ok(Received::Close { .. }) => return write.shutdown().await.map_err(StreamFailure::of),
                Ok(Received::End { .. }) | Err(_) => return Err(StreamFailure("the client has gone away".to_owned())),
            };
            if written.is_err() {
                // The pod stopped reading; its remaining output is still forwarded.
                return Ok(());
            }
        }
    };
    let both = async { tokio::try_join!(from_pod, to_pod).map(|((), ())| ()) };
    let expired = async {
        client.over().await;
        tokio::time::sleep(DELIVERY_TIMEOUT).await;
    };
    tokio::select! {
        carried = both => carried,
        () = expired => Ok(()),
    }
}
