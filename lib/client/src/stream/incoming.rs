//! The receiver's state machine: sequence checks and credit. No I/O.

use super::{Received, StreamError};
use kubus_proto::stream::{Frame, WINDOW_FRAMES};

/// Credit is renewed after half a window has been read, so that the sender does not stall while it is in transit.
const CREDIT_STEP_FRAMES: u64 = WINDOW_FRAMES as u64 / 2;

/// The meaning of a received frame.
#[derive(Debug)]
pub(super) enum Incoming {
    /// An item for the reader.
    Item(Received),
    /// The node has started the operation.
    Ready,
    /// This side may send sequence numbers below this one.
    Credit(u64),
    /// A duplicate frame.
    Nothing,
}

/// Checks the sequence numbers of one direction.
#[derive(Debug, Default)]
pub(super) struct Sequencer {
    expected: u64,
}

impl Sequencer {
    /// The number of the first frame that has not arrived.
    pub(super) fn expected(&self) -> u64 {
        self.expected
    }

    /// Processes a frame. An error is fatal to the stream.
    pub(super) fn take(&mut self, frame: Frame) -> Result<Incoming, StreamError> {
        match frame {
            Frame::Ready { sequence } => self.numbered(sequence, Incoming::Ready),
            Frame::Data { sequence, channel, data } => {
                self.numbered(sequence, Incoming::Item(Received::Data { channel, data }))
            }
            Frame::Close { sequence, channel } => self.numbered(sequence, Incoming::Item(Received::Close { channel })),
            Frame::Credit { up_to, .. } => Ok(Incoming::Credit(up_to)),
            Frame::KeepAlive { sequence, up_to, .. } => {
                self.nothing_lost_before(sequence)?;
                Ok(Incoming::Credit(up_to))
            }
            Frame::End { sequence, exit_code, error } => {
                self.nothing_lost_before(sequence)?;
                if error.is_empty() {
                    Ok(Incoming::Item(Received::End { exit_code }))
                } else {
                    Err(StreamError::Remote(error))
                }
            }
        }
    }

    fn numbered(&mut self, sequence: u64, incoming: Incoming) -> Result<Incoming, StreamError> {
        self.nothing_lost_before(sequence)?;
        if sequence < self.expected {
            return Ok(Incoming::Nothing);
        }
        self.expected += 1;
        Ok(incoming)
    }

    fn nothing_lost_before(&self, sequence: u64) -> Result<(), StreamError> {
        if sequence > self.expected {
            return Err(StreamError::Lost { expected: self.expected, got: sequence });
        }
        Ok(())
    }
}

/// The credit granted to the peer.
#[derive(Debug, Default)]
pub(super) struct CreditWindow {
    read: u64,
    given: u64,
}

impl CreditWindow {
    /// Grants one window.
    pub(super) fn new() -> Self {
        Self { read: 0, given: u64::from(WINDOW_FRAMES) }
    }

    /// The peer may send sequence numbers below this.
    pub(super) fn up_to(&self) -> u64 {
        self.given
    }

    /// Records that one frame was read. Returns the new limit if it is time to send it.
    pub(super) fn read(&mut self) -> Option<u64> {
        self.read += 1;
        let may = self.read + u64::from(WINDOW_FRAMES);
        if may - self.given < CREDIT_STEP_FRAMES {
            return None;
        }
        self.given = may;
        Some(may)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn data(sequence: u64) -> Frame {
        Frame::Data { sequence, channel: 1, data: Bytes::from_static(b"x") }
    }

    fn end(sequence: u64, error: &str) -> Frame {
        Frame::End { sequence, exit_code: Some(3), error: error.to_owned() }
    }

    #[test]
    fn whatever_is_lost_is_noticed() {
        let alive = |sequence| Frame::KeepAlive { sequence, up_to: 9, received: None };
        let close = |sequence| Frame::Close { sequence, channel: 0 };
        for (what, frames, expected) in [
            ("all there", vec![data(0), close(1), data(2), alive(3), end(3, "")], "item item item credit9 end3"),
            ("begun", vec![Frame::Ready { sequence: 0 }, data(1), end(2, "")], "ready item end3"),
            ("the beginning missing", vec![data(1)], "lost0:1"),
            ("repeats", vec![data(0), data(0), data(1), data(0), end(2, "")], "item nothing item nothing end3"),
            ("one missing", vec![data(0), data(2)], "item lost1:2"),
            ("the first missing", vec![data(1)], "lost0:1"),
            ("a close missing", vec![data(0), data(2)], "item lost1:2"),
            ("the tail missing, noticed at the end", vec![data(0), end(2, "")], "item lost1:2"),
            ("the tail missing, noticed in silence", vec![data(0), alive(2)], "item lost1:2"),
            ("failed", vec![data(0), end(1, "no such container")], "item remote:no such container"),
        ] {
            let mut order = Sequencer::default();
            let incoming: Vec<String> = frames
                .into_iter()
                .map(|frame| match order.take(frame) {
                    Ok(Incoming::Item(Received::End { exit_code })) => format!("end{}", exit_code.expect("code")),
                    Ok(Incoming::Item(_)) => "item".to_owned(),
                    Ok(Incoming::Ready) => "ready".to_owned(),
                    Ok(Incoming::Credit(up_to)) => format!("credit{up_to}"),
                    Ok(Incoming::Nothing) => "nothing".to_owned(),
                    Err(StreamError::Lost { expected, got }) => format!("lost{expected}:{got}"),
                    Err(StreamError::Remote(error)) => format!("remote:{error}"),
                    Err(other) => other.to_string(),
                })
                .collect();
            assert_eq!(incoming.join(" "), expected, "{what}");
        }
    }

    #[test]
    fn credit_follows_the_reader_by_half_windows() {
        let mut credit = CreditWindow::new();
        let told: Vec<(u64, u64)> = (1..=100).filter_map(|i| credit.read().map(|up_to| (i, up_to))).collect();
        assert_eq!(told, [(32, 96), (64, 128), (96, 160)]);
        assert_eq!(credit.up_to(), 160);
    }
}
