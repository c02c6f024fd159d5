//! Codec of the `channel.k8s.io` WebSocket subprotocols. The first byte of a message is its channel. In the base64
//! variants that byte is an ASCII digit and the rest is base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut, Bytes, BytesMut};
use tokio_tungstenite::tungstenite::Message;

/// The error channel, which carries the exit status as text or as a `Status`.
pub const ERROR: u8 = 3;
/// In v5, closes the channel whose number follows.
const CLOSE: u8 = 255;

/// A version of the protocol.
#[derive(Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The WebSocket subprotocol name.
    pub name: &'static str,
    /// Messages are base64 text instead of binary.
    pub base64: bool,
    /// The exit status is a `Status` object instead of text.
    pub status: bool,
    /// The client may close a channel.
    pub close: bool,
}

const fn protocol(name: &'static str, base64: bool, status: bool, close: bool) -> Protocol {
    Protocol { name, base64, status, close }
}

/// All versions. The first is the default for clients that offer none.
pub static PROTOCOLS: [Protocol; 8] = [
    protocol("channel.k8s.io", false, false, false),
    protocol("base64.channel.k8s.io", true, false, false),
    protocol("v2.channel.k8s.io", false, false, false),
    protocol("v3.channel.k8s.io", false, false, false),
    protocol("v4.channel.k8s.io", false, true, false),
    protocol("v4.base64.channel.k8s.io", true, true, false),
    protocol("v5.channel.k8s.io", false, true, true),
    protocol("v5.base64.channel.k8s.io", true, true, true),
];

/// A decoded client message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decoded {
    /// Data on a channel.
    Data {
        /// The channel number.
        channel: u8,
        /// The payload.
        data: Bytes,
    },
    /// The client closed a channel.
    Close {
        /// The channel number.
        channel: u8,
    },
    /// A message to ignore.
    Nothing,
}

impl Protocol {
    /// Encodes `data` as a message on `channel`.
    pub fn encode(&self, channel: u8, data: &[u8]) -> Message {
        if self.base64 {
            let mut text = String::from(char::from(b'0' + channel));
            STANDARD.encode_string(data, &mut text);
            return Message::text(text);
        }
        let mut bytes = BytesMut::with_capacity(1 + data.len());
        bytes.put_u8(channel);
        bytes.put_slice(data);
        Message::Binary(bytes.freeze())
    }

    /// Decodes a message. Control frames and malformed messages become [`Decoded::Nothing`].
    pub fn decode(&self, message: Message) -> Decoded {
        let mut bytes: Bytes = match message {
            Message::Binary(bytes) => bytes,
            Message::Text(text) => text.into(),
            _ => return Decoded::Nothing,
        };
        if bytes.is_empty() {
            return Decoded::Nothing;
        }
        let channel = bytes.split_to(1)[0];
        if self.close && channel == CLOSE {
            return bytes.first().map_or(Decoded::Nothing, |channel| Decoded::Close { channel: *channel });
        }
        if !self.base64 {
            return Decoded::Data { channel, data: bytes };
        }
        match (channel.checked_sub(b'0'), STANDARD.decode(&bytes)) {
            (Some(channel), Ok(data)) => Decoded::Data { channel, data: data.into() },
            _ => Decoded::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn messages_name_their_channel() {
        let [plain, base64, .., v5, _] = &PROTOCOLS;
        assert_eq!(plain.encode(1, b"hello"), Message::binary(&b"\x01hello"[..]));
        assert_eq!(base64.encode(1, b"hello"), Message::text("1aGVsbG8="));
        let data = |channel, data: &'static [u8]| Decoded::Data { channel, data: Bytes::from_static(data) };
        for (protocol, message, expected) in [
            (plain, Message::binary(&b"\0in"[..]), data(0, b"in")),
            (plain, Message::text("\0in"), data(0, b"in")),
            (plain, Message::binary(&b"\xff\0"[..]), data(255, b"\0")),
            (plain, Message::binary(&b""[..]), Decoded::Nothing),
            (plain, Message::Ping(Bytes::new()), Decoded::Nothing),
            (v5, Message::binary(&b"\xff\0"[..]), Decoded::Close { channel: 0 }),
            (v5, Message::binary(&b"\xff"[..]), Decoded::Nothing),
            (base64, Message::text("0aW4="), data(0, b"in")),
            (base64, Message::text("0?"), Decoded::Nothing),
            (base64, Message::text("#aW4="), Decoded::Nothing),
        ] {
            assert_eq!(protocol.decode(message.clone()), expected, "{} {message:?}", protocol.name);
        }
    }

    proptest! {
        #[test]
        fn messages_come_back(channel in 0u8..10, data in proptest::collection::vec(any::<u8>(), 0..100)) {
            for protocol in &PROTOCOLS {
                let said = Decoded::Data { channel, data: data.clone().into() };
                prop_assert_eq!(protocol.decode(protocol.encode(channel, &data)), said);
            }
        }

        #[test]
        fn no_message_does_harm(data in proptest::collection::vec(any::<u8>(), 0..100), text in "\\PC{0,40}") {
            for protocol in &PROTOCOLS {
                protocol.decode(Message::binary(data.clone()));
                protocol.decode(Message::text(text.clone()));
            }
        }
    }
}
