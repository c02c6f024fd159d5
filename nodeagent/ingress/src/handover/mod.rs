//! Passes the listening sockets from a running controller to its successor, so that a restart refuses no connection.
//!
//! Both processes then refer to one accept queue. With `SO_REUSEPORT` each would have its own, and the kernel would
//! reset the connections in the old one when it closes.
//!
//! The controller that has the ports listens on a Unix socket. Each message is one byte:
//!
//! 1. It sends [`GREETING`] on each connection. `kubus restart` reads only that, to see that it responds.
//! 2. A successor that can route requests sends [`REQUEST`].
//! 3. The controller sends [`SOCKET`] with each descriptor, and then [`END`].
//! 4. The successor sends [`END`]. Until then, a failure leaves the ports with the controller.
//! 5. The controller stops accepting, and closes the connection. The successor replaces the Unix socket with its own.
//!
//! The two may be of different releases, so these steps must stay compatible.

mod descriptors;

use crate::ports::Ports;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

const GREETING: u8 = b'G';
const REQUEST: u8 = b'R';
const SOCKET: u8 = b'S';
const END: u8 = b'E';
/// How long the other process may take for its part.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The Unix socket at which a host's controllers meet.
pub struct Handover {
    /// Leads through `_directory`, because a socket's path may have only 107 bytes.
    path: PathBuf,
    _directory: File,
    /// Set once this process has the ports.
    successors: Option<mpsc::Receiver<Successor>>,
    greeter: JoinSet<()>,
}

/// A process that has requested the ports.
pub struct Successor(UnixStream);

impl Handover {
    /// Only the controller's user may have access to the directory of `path`.
    pub fn new(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let (directory, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidFilename)?;
        let directory = File::open(directory)?;
        let path = Path::new(&format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name);
        Ok(Self { path, _directory: directory, successors: None, greeter: JoinSet::new() })
    }

    /// Whether another controller still serves the ports.
    pub async fn has_predecessor(&self) -> bool {
        self.successors.is_none() && UnixStream::connect(&self.path).await.is_ok()
    }

    /// Takes the predecessor's sockets, and from then on waits for a successor. Later calls return no sockets.
    pub async fn take_over(&mut self) -> io::Result<Vec<TcpListener>> {
        if self.successors.is_some() {
            return Ok(Vec::new());
        }
        let sockets = match UnixStream::connect(&self.path).await {
            Ok(predecessor) => receive(predecessor).await?,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(error),
            // The file of a controller that has exited stays behind.
            Err(_) => Vec::new(),
        };
        let (sender, successors) = mpsc::channel(1);
        self.successors = Some(successors);
        _ = std::fs::remove_file(&self.path);
        match UnixListener::bind(&self.path) {
            Ok(listener) => _ = self.greeter.spawn(greet_all(listener, sender)),
            Err(error) => tracing::warn!(%error, "cannot open the handover socket; a restart will refuse connections"),
        }
        Ok(sockets)
    }

    /// Waits for a request for the ports. It is safe to cancel.
    pub async fn successor(&mut self) -> Option<Successor> {
        self.successors.as_mut()?.recv().await
    }
}

impl Successor {
    /// Sends the sockets of `ports`, and closes them here once they have arrived.
    pub async fn give(mut self, ports: &mut Ports) -> io::Result<()> {
        let exchange = async {
            for socket in ports.sockets() {
                descriptors::send(&self.0, SOCKET, socket.as_fd()).await?;
            }
            self.0.write_u8(END).await?;
            expect(&mut self.0, END).await
        };
        timeout(EXCHANGE_TIMEOUT, exchange).await??;
        ports.close().await;
        Ok(())
    }
}

async fn receive(mut predecessor: UnixStream) -> io::Result<Vec<TcpListener>> {
    let exchange = async {
        expect(&mut predecessor, GREETING).await?;
        predecessor.write_u8(REQUEST).await?;
        let mut sockets = Vec::new();
        while let (SOCKET, descriptor) = descriptors::receive(&predecessor).await? {
            sockets.extend(descriptor.map(TcpListener::from));
        }
        predecessor.write_u8(END).await?;
        io::Result::Ok(sockets)
    };
    let sockets = timeout(EXCHANGE_TIMEOUT, exchange).await??;
    // A port that this process opens on another address is free only once the predecessor has closed it.
    _ = timeout(EXCHANGE_TIMEOUT, predecessor.read_u8()).await;
    Ok(sockets)
}

async fn greet_all(listener: UnixListener, successors: mpsc::Sender<Successor>) {
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            // The process may be out of descriptors.
            tokio::time::sleep(crate::proxy::RETRY_DELAY).await;
            continue;
        };
        let request = async {
            stream.write_u8(GREETING).await?;
            expect(&mut stream, REQUEST).await
        };
        if matches!(timeout(EXCHANGE_TIMEOUT, request).await, Ok(Ok(()))) {
            _ = successors.try_send(Successor(stream));
        }
    }
}

async fn expect(stream: &mut UnixStream, message: u8) -> io::Result<()> {
    if stream.read_u8().await? == message { Ok(()) } else { Err(ErrorKind::InvalidData.into()) }
}
