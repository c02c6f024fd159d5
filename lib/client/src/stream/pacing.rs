//! Limits a stream's data in transit. Credit alone allows 17 s of it at 1 Mbit/s, and heartbeats would wait behind that.
//!
//! Credit follows the reader, who may pause. So the peer also reports what has arrived, in the receipts of its
//! `Credit` and `KeepAlive` frames.

use crate::pieces::Window;
use kubus_proto::stream::{FRAME_BYTES, Frame};
use std::collections::VecDeque;
use tokio::time::Instant;

/// The smallest window, in bytes. Sixty streams then queue for a second at 1 Mbit/s.
const SMALLEST_BYTES: usize = 2 << 10;
/// A receipt is due after this many bytes. No window is smaller, so a sender that waits always gets one.
pub(super) const RECEIPT_BYTES: usize = SMALLEST_BYTES / 2;
/// The frame size before the first receipt.
const UNPACED_FRAME_BYTES: usize = FRAME_BYTES / 8;

/// A frame without a receipt.
struct Sent {
    sequence: u64,
    bytes: usize,
    in_flight: usize,
    at: Instant,
}

#[derive(Default)]
pub(super) struct Pacing {
    /// `None` until the first receipt.
    window: Option<Window>,
    sent: VecDeque<Sent>,
    /// The sum of the sizes in `sent`.
    in_flight: usize,
}

impl Pacing {
    /// The largest size of the next frame.
    pub fn frame_bytes(&self) -> usize {
        self.window.map_or(UNPACED_FRAME_BYTES, |window| window.piece().min(FRAME_BYTES))
    }

    pub fn has_room(&self) -> bool {
        self.window.is_none_or(|window| self.in_flight < window.limit())
    }

    pub fn record_frame(&mut self, sequence: u64, bytes: usize) {
        if self.window.is_some() {
            self.in_flight += bytes;
            self.sent.push_back(Sent { sequence, bytes, in_flight: self.in_flight, at: Instant::now() });
        }
    }

    /// Records the receipt in a frame, if it has one.
    pub fn record_receipt(&mut self, frame: &Frame) {
        let (Frame::Credit { received: Some(received), .. } | Frame::KeepAlive { received: Some(received), .. }) =
            *frame
        else {
            return;
        };
        let window = self.window.get_or_insert_with(|| Window::at_least(SMALLEST_BYTES));
        let count = self.sent.partition_point(|sent| sent.sequence < received);
        for sent in self.sent.drain(..count) {
            self.in_flight -= sent.bytes;
            // Only the frame that caused the receipt shows the delay.
            if sent.sequence + 1 == received && matches!(frame, Frame::Credit { .. }) {
                window.record(sent.in_flight, sent.at.elapsed());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::{codec, typed};
    use serde_json::json;

    #[test]
    fn credit_keeps_its_released_encoding() {
        for (received, fields) in [(None, json!({"up_to": 9})), (Some(0), json!({"received": 0, "up_to": 9}))] {
            let frame = Frame::Credit { up_to: 9, received };
            let released = json!({"Credit": fields});
            let encoded = codec::encode(&frame).expect("encodes");
            assert_eq!(codec::decode::<serde_json::Value>(&encoded).expect("decodes"), released);
            assert_eq!(typed::decode::<Frame>(&encoded).expect("decodes"), frame);
        }
    }

    #[test]
    fn sender_waits_for_receipts_only_if_its_peer_sends_them() {
        let receipt = |received| Frame::Credit { up_to: 9, received: Some(received) };
        let mut pacing = Pacing::default();
        pacing.record_receipt(&Frame::Credit { up_to: 9, received: None });
        pacing.record_frame(0, FRAME_BYTES);
        assert!(pacing.has_room());
        pacing.record_receipt(&receipt(1));
        pacing.record_frame(1, SMALLEST_BYTES);
        assert!(!pacing.has_room());
        pacing.record_receipt(&receipt(2));
        assert!(pacing.has_room());
    }
}
