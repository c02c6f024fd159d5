//! Connects `kubus why` to the engine in `kubus-why`, and formats its reports.

mod format;
pub(crate) mod named;

use crate::context::Context;
use crate::error::{CliError, Result};
use futures::future::BoxFuture;
use kubus_client::BusError;
use kubus_client::stream::{Received, StreamError};
use kubus_proto::stream::StreamTicket;
use kubus_proto::{ApiRequest, ApiResponse};
use kubus_why::{Health, Report, Source};

pub(crate) use format::unchecked_lines;

/// The diagnosis of one object, as text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnosis {
    /// The state and its cause, as a predicate of the object's name: `is unschedulable: …`.
    pub because: String,
    /// Supporting details, one per line.
    pub evidence: Vec<String>,
    /// A command that shows more or fixes the problem.
    pub next: Option<String>,
    /// Whether the object is healthy.
    pub is_well: bool,
}

impl Diagnosis {
    pub(crate) fn of(report: &Report, context: &Context) -> Self {
        Self {
            because: report.summary.clone(),
            evidence: format::details(report, context.now()),
            next: report.next.clone(),
            is_well: report.health == Health::Healthy,
        }
    }

    /// Formats the diagnosis. On a terminal the summary is bold.
    pub fn render(&self, subject: &str, is_terminal: bool) -> String {
        let (bold, plain) = if is_terminal { ("\x1b[1m", "\x1b[0m") } else { ("", "") };
        let mut lines = format!("{bold}{subject} {}{plain}\n", self.because);
        for line in &self.evidence {
            let indent = if format::is_heading(line) { "" } else { "  " };
            lines.push_str(&format!("{indent}{line}\n"));
        }
        if let Some(next) = &self.next {
            lines.push_str(&format!("Next: {next}\n"));
        }
        lines
    }
}

impl Source for Context {
    fn request(&self, request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, BusError>> {
        Box::pin(async move {
            match self.send(request).await {
                Err(CliError::Api(error)) => {
                    let body = kubus_proto::codec::encode(&error.to_status())?;
                    Ok(ApiResponse { code: error.code(), body: body.into(), ..ApiResponse::default() })
                }
                other => other.map_err(|error| BusError::Delegate(Box::new(error))),
            }
        })
    }

    fn read_stream(&self, ticket: StreamTicket, limit: usize) -> BoxFuture<'_, Result<Vec<u8>, StreamError>> {
        Box::pin(async move {
            let (writer, mut reader) = self.server.stream(ticket).await.map_err(stream_error)?;
            let mut bytes = Vec::new();
            while bytes.len() < limit {
                match reader.next().await.map_err(stream_error)? {
                    Received::Data { data, .. } => bytes.extend_from_slice(&data),
                    Received::Close { .. } | Received::End { .. } => break,
                }
            }
            // This fails harmlessly if the node has already ended the stream.
            let _ = writer.end().await;
            Ok(bytes)
        })
    }
}

/// Both transports report the node's error as a message, and their own failures as other errors.
fn stream_error(error: CliError) -> StreamError {
    match error {
        CliError::Message(text) => StreamError::Remote(text),
        other => StreamError::Bus(BusError::Delegate(Box::new(other))),
    }
}

#[cfg(test)]
mod tests;
