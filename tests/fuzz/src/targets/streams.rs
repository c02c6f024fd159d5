//! Upgrade handshakes, WebSocket channel messages and SPDY frames.

use crate::{Form, PLAIN, Target};
use bytes::{Bytes, BytesMut};
use http::Request;
use kubus_gateway::upgrade::channels::{Decoded, PROTOCOLS};
use kubus_gateway::upgrade::handshake::{self, UpgradeRequest};
use kubus_gateway::upgrade::spdy::frame::CONTROL_LIMIT_BYTES;
use kubus_gateway::upgrade::spdy::{Decoder, Encoder, Frame};
use tokio_tungstenite::tungstenite::Message;

pub static HANDSHAKES: Target = Target {
    name: "handshakes",
    form: Form::Bytes,
    parsers: &[("apiserver/gateway/src/upgrade/handshake.rs", "requested")],
    words: &[
        "Connection: Upgrade\n",
        "Upgrade: websocket\n",
        "Upgrade: SPDY/3.1\n",
        "Sec-WebSocket-Version: 13\n",
        "Sec-WebSocket-Key: ",
        "Sec-WebSocket-Protocol: ",
        "X-Stream-Protocol-Version: ",
        "v5.channel.k8s.io",
        ", ",
    ],
    memory_multiple: 200,
    run: |input| {
        // The first line is the method, and each further line is a header.
        let mut lines = input.split(|byte| *byte == b'\n');
        let mut request = Request::builder().method(lines.next().unwrap_or_default()).uri("/x");
        for line in lines {
            let at = line.iter().position(|byte| *byte == b':').unwrap_or(line.len());
            request = request.header(&line[..at], line[at..].trim_ascii_start().get(1..).unwrap_or_default());
        }
        let Ok(request) = request.body(()) else { return };
        if let Ok(Some(UpgradeRequest::WebSocket { key, offered })) = handshake::requested(&request) {
            assert!(!key.is_empty());
            let chosen = handshake::negotiate(&offered, &PROTOCOLS, |protocol| protocol.name);
            assert!(
                chosen.is_err()
                    || offered.is_empty()
                    || offered.iter().any(|o| chosen.as_ref().is_ok_and(|c| c.name == *o))
            );
            assert_eq!(handshake::web_socket(&key, None).status(), 101);
        }
    },
    ..PLAIN
};

pub static CHANNELS: Target = Target {
    name: "channels",
    form: Form::Bytes,
    parsers: &[("apiserver/gateway/src/upgrade/channels.rs", "decode")],
    words: &["\u{0}", "0", "1aGVsbG8=", "\u{4}{\"Width\":80,\"Height\":24}"],
    memory_multiple: 50,
    run: |input| {
        for protocol in &PROTOCOLS {
            let mut messages = vec![Message::binary(input.to_vec())];
            messages.extend(std::str::from_utf8(input).map(Message::text));
            for message in messages {
                // The base64 variants encode the channel as one digit.
                if let Decoded::Data { channel, data } = protocol.decode(message)
                    && channel < 10
                {
                    let again = protocol.decode(protocol.encode(channel, &data));
                    assert_eq!(again, Decoded::Data { channel, data });
                }
            }
        }
    },
    ..PLAIN
};

/// Decodes all frames from `bytes`, fed in chunks of size `cut`.
fn frames(bytes: &[u8], cut: usize) -> Vec<Frame> {
    let (mut decoder, mut buffer, mut frames) = (Decoder::default(), BytesMut::new(), Vec::new());
    for part in bytes.chunks(cut) {
        buffer.extend_from_slice(part);
        loop {
            match decoder.decode(&mut buffer) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(_) => return frames,
            }
        }
        assert!(buffer.len() <= CONTROL_LIMIT_BYTES.saturating_add(cut), "what waits is bounded");
    }
    frames
}

pub static SPDY: Target = Target {
    name: "spdy-frames",
    form: Form::Bytes,
    parsers: &[
        ("apiserver/gateway/src/upgrade/spdy/frame.rs", "decode"),
        ("apiserver/gateway/src/upgrade/spdy/headers.rs", "headers"),
    ],
    words: &["\u{0}\u{1}", "\u{0}\u{6}\u{0}\u{0}\u{0}\u{4}", "\u{0}\u{0}\u{0}\u{0}"],
    memory_multiple: 2_000,
    run: |input| {
        let Some((cut, bytes)) = input.split_first() else { return };
        let read = frames(bytes, usize::from(*cut) + 1);
        let (mut encoder, mut written) = (Encoder::default(), BytesMut::new());
        for frame in &read {
            encoder.encode(frame, &mut written).expect("a frame that was read can be written");
        }
        let again = frames(&Bytes::from(written), usize::MAX);
        assert!(again == read, "a round trip changed the frames");
    },
    ..PLAIN
};
