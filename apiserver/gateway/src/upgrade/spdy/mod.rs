//! SPDY/3.1, which kubectl uses for port-forward and older versions also use for exec and attach.
//!
//! Only the subset that a Kubernetes server needs is implemented: clients open all streams, and there is no server
//! push. Flow-control windows are ignored, because Kubernetes clients never update them; TCP provides the backpressure.
//! <https://www.chromium.org/spdy/spdy-protocol/spdy-protocol-draft3-1/>

pub mod connection;
mod dictionary;
pub mod frame;
pub(crate) mod headers;
mod streams;

pub use connection::Connection;
pub use frame::{Decoder, Encoder, Frame, FrameError};
pub use headers::Headers;
pub use streams::{Stream, StreamClosed, StreamReader, StreamWriter};
