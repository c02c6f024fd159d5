//! Ties an administrator's connection to a controller's Lease: its writes are fenced, and its transfers can be stopped.

use super::Admin;
use super::transfer::Failure;
use kubus_client::Bus;
use kubus_proto::request::FencingToken;
use std::io::{self, Read, Write};
use std::sync::Arc;

/// Fails once the work has to stop.
type Check = dyn Fn() -> io::Result<()> + Send + Sync;

/// The default neither fences nor stops.
#[derive(Clone, Default)]
pub struct Guard(Option<(Option<FencingToken>, Arc<Check>)>);

impl Guard {
    pub fn fence(&self, bus: Bus) -> Bus {
        match &self.0 {
            Some((Some(token), _)) => bus.with_fencing_token(token.clone()),
            _ => bus,
        }
    }

    pub fn wrap<T>(&self, stream: T) -> Guarded<'_, T> {
        Guarded { guard: self, stream }
    }

    fn check(&self) -> io::Result<()> {
        self.0.as_ref().map_or(Ok(()), |(_, check)| check())
    }
}

impl Admin {
    /// The same connection under a Lease. Its writes and its requests to hosts fail as soon as `check` does.
    pub fn guarded(&self, token: FencingToken, check: impl Fn() -> io::Result<()> + Send + Sync + 'static) -> Self {
        let guard = Guard(Some((Some(token), Arc::new(check))));
        Self { bus: guard.fence(self.bus.clone()), guard, ..self.clone() }
    }

    /// The same for a command, which has no Lease.
    pub fn stoppable(&self, check: impl Fn() -> io::Result<()> + Send + Sync + 'static) -> Self {
        Self { guard: Guard(Some((None, Arc::new(check)))), ..self.clone() }
    }

    /// Fails if the work on this connection has to stop.
    pub fn check_stop(&self) -> anyhow::Result<()> {
        Ok(self.guard.check()?)
    }

    /// Whether the connection to a host failed, rather than the host's work.
    pub fn is_broken_transfer(error: &anyhow::Error) -> bool {
        Failure::is_break(error)
    }

    /// Whether a transfer failed for lack of disk space. A host of release 0.5.0 does not report that.
    pub fn lacks_room(error: &anyhow::Error) -> bool {
        Failure::lacks_room(error)
    }
}

/// A stream that fails once its guard does.
pub struct Guarded<'a, T> {
    guard: &'a Guard,
    stream: T,
}

impl<T: Read> Read for Guarded<'_, T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.guard.check()?;
        self.stream.read(buffer)
    }
}

impl<T: Write> Write for Guarded<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.guard.check()?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
