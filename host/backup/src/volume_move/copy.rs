//! Relays the passes of a move from a volume's node to the target, through this control plane.

use super::checks::{Target, capacity_bytes};
use crate::offsite::survey::{LocalVolume, Survey};
use crate::operations::Run;
use anyhow::Context;
use kubus_host::Request;
use kubus_host::passes::PassRequest;
use kubus_proto::sized_volumes::{FORMAT, Format, is_thin};
use std::io::{self, Write};

/// The most passes while the pods run.
const LIVE_PASS_LIMIT: u32 = 4;
/// After a pass of at most this many bytes, another would not shorten the pause.
const SMALL_PASS_BYTES: u64 = 32 << 20;

pub struct Copier<'a> {
    pub run: &'a Run<'a>,
    pub survey: &'a Survey,
    pub target: Target<'a>,
    pub attempt: &'a str,
    pub is_conversion: bool,
}

impl Copier<'_> {
    /// Copies while the pods run, and returns the number of passes.
    pub fn copy_live(&self, volume: &LocalVolume) -> anyhow::Result<u32> {
        let mut earlier_bytes = u64::MAX;
        for number in 0..LIVE_PASS_LIMIT {
            let bytes = self.pass(volume, number, false)?;
            if bytes <= SMALL_PASS_BYTES || bytes >= earlier_bytes {
                return Ok(number + 1);
            }
            earlier_bytes = bytes;
        }
        Ok(LIVE_PASS_LIMIT)
    }

    /// Relays one pass from the volume's node to the target, and returns the bytes of its changes.
    pub fn pass(&self, volume: &LocalVolume, number: u32, is_last: bool) -> anyhow::Result<u64> {
        let what = if number == 0 {
            ""
        } else if is_last {
            "the last changes of "
        } else {
            "the changes of "
        };
        let admin = &self.run.job.admin;
        let format = if self.is_conversion { Some(Format::Btrfs.name()) } else { volume.annotation(FORMAT) };
        let request = |node: &str| PassRequest {
            node: node.to_owned(),
            directory: volume.directory().to_owned(),
            attempt: self.attempt.to_owned(),
            number,
            is_last,
            format: format.map(str::to_owned),
            is_thin: self.is_conversion || is_thin(&volume.decoded),
            is_conversion: self.is_conversion,
            bytes: capacity_bytes(volume),
            is_target_current: true,
        };
        let source = super::host(self.survey, &volume.node)?;
        let (mut reader, writer) = io::pipe()?;
        let (sent, received) = std::thread::scope(|scope| {
            let sender = scope.spawn(|| {
                let report =
                    |bytes: u64| self.run.progress(format!("Copying {what}{} ({} MiB)", volume.claim(), bytes >> 20));
                let mut output = Counted { inner: writer, bytes: 0, report: &report, is_broken: false };
                let sent =
                    admin.stream(source, Request::SendVolume(request(&volume.node)), &mut io::empty(), &mut output);
                // If the target has stopped reading, its error is the cause.
                if output.is_broken { Ok(()) } else { sent }
            });
            let received = admin.call(self.target.host, Request::ReceiveVolume(request(self.target.name)), &mut reader);
            drop(reader);
            (sender.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), received)
        });
        sent.with_context(|| format!("on {}", volume.node))?;
        let bytes: u64 = received.with_context(|| format!("on {}", self.target.name))?;
        self.run.report(format!("* Copied {what}{} ({:.1} MB)", volume.claim(), bytes as f64 / 1e6))?;
        Ok(bytes)
    }
}

/// Reports how much is written through it.
struct Counted<'a> {
    inner: io::PipeWriter,
    bytes: u64,
    report: &'a dyn Fn(u64),
    is_broken: bool,
}

impl Write for Counted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count =
            self.inner.write(bytes).inspect_err(|error| self.is_broken = error.kind() == io::ErrorKind::BrokenPipe)?;
        let earlier = self.bytes;
        self.bytes += count as u64;
        if self.bytes >> 20 != earlier >> 20 {
            (self.report)(self.bytes);
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
