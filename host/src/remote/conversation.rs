//! Requests in which the two sides take turns.

use super::streams::{Reader, Writer};
use super::transfer::{Dialer, Transfer};
use super::{Admin, Host, Request, execute};
use serde_json::Value;
use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;

/// The administrator's turns. It reads what the host writes, and must flush what it writes itself.
type Turns<'a> = &'a mut dyn FnMut(&mut dyn Read, &mut dyn Write) -> anyhow::Result<Value>;

impl Admin {
    /// Sends a request, and returns the result of `turns`.
    pub fn converse(&self, host: &Host, request: Request, turns: Turns<'_>) -> anyhow::Result<Value> {
        self.check_stop()?;
        let Some(node) = host.listener.clone() else { return self.converse_here(request, turns) };
        let transfer = RefCell::new(self.wait(Transfer::dial(Dialer::new(self.bus.clone(), node)))?);
        let result = (|| {
            let mut reader = Reader::until_end(&transfer, &self.runtime);
            let mut writer = Writer::new(&transfer, &self.runtime);
            writeln!(writer, "{}", serde_json::json!(request))?;
            writer.flush()?;
            let result = turns(&mut self.guard.wrap(&mut reader), &mut self.guard.wrap(&mut writer))?;
            writer.close()?;
            io::copy(&mut reader, &mut io::sink())?;
            Ok(result)
        })();
        if result.is_err() {
            self.wait(transfer.into_inner().abort());
        }
        result
    }

    fn converse_here(&self, request: Request, turns: Turns<'_>) -> anyhow::Result<Value> {
        let (near, far) = UnixStream::pair()?;
        std::thread::scope(|scope| {
            let host = scope.spawn(move || execute(&self.home, request, &mut &far, &mut &far));
            let result = turns(&mut self.guard.wrap(&near), &mut self.guard.wrap(&near));
            drop(near);
            let executed = host.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            // The side that fails first closes the socket, which is all that the other side sees.
            let is_closed = |error: &anyhow::Error| {
                use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
                error
                    .downcast_ref::<io::Error>()
                    .is_some_and(|error| matches!(error.kind(), UnexpectedEof | BrokenPipe | ConnectionReset))
            };
            match result {
                Err(error) if !is_closed(&error) => Err(error),
                result => executed.and(result),
            }
        })
    }
}
