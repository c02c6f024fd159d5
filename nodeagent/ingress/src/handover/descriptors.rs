//! Sends and receives one byte with a file descriptor on a Unix socket.

use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use tokio::io::Interest;
use tokio::net::UnixStream;

pub async fn send(stream: &UnixStream, byte: u8, descriptor: BorrowedFd<'_>) -> io::Result<()> {
    let send = || {
        let descriptors = [descriptor.as_raw_fd()];
        let rights = [ControlMessage::ScmRights(&descriptors)];
        sendmsg::<()>(stream.as_raw_fd(), &[IoSlice::new(&[byte])], &rights, MsgFlags::MSG_NOSIGNAL, None)?;
        Ok(())
    };
    stream.async_io(Interest::WRITABLE, send).await
}

/// Returns the next byte, and its descriptor if it has one.
pub async fn receive(stream: &UnixStream) -> io::Result<(u8, Option<OwnedFd>)> {
    let receive = || {
        let mut byte = [0];
        let mut buffers = [IoSliceMut::new(&mut byte)];
        let mut space = nix::cmsg_space!(RawFd);
        let message = recvmsg::<()>(stream.as_raw_fd(), &mut buffers, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
        if message.bytes == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let descriptor = match message.cmsgs()?.next() {
            Some(ControlMessageOwned::ScmRights(descriptors)) => descriptors.first().copied(),
            _ => None,
        };
        Ok((byte[0], descriptor.and_then(take_ownership)))
    };
    stream.async_io(Interest::READABLE, receive).await
}

/// nix returns only a number, and `from_raw_fd` is unsafe. So this has the kernel duplicate the descriptor, which needs
/// Linux 5.6. Without that, the caller opens the port anew.
fn take_ownership(received: RawFd) -> Option<OwnedFd> {
    let process = pidfd_open(getpid(), PidfdFlags::empty());
    let duplicate = process.and_then(|process| pidfd_getfd(process, received, PidfdGetfdFlags::empty()));
    _ = nix::unistd::close(received);
    duplicate.inspect_err(|error| tracing::warn!(%error, "cannot take over a listening socket")).ok()
}
