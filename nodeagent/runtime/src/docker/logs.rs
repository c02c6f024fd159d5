//! A container's log by lines. The daemon stores a long line as several entries, each with a timestamp.

use super::{DockerRuntime, log_files, session};
use crate::{LogQuery, Output, RuntimeError};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

/// The size at which the daemon splits a line.
const PIECE_BYTES: usize = 16 * 1024;

pub(super) fn read(
    runtime: &DockerRuntime,
    id: &str,
    query: &LogQuery,
) -> BoxStream<'static, Result<Output, RuntimeError>> {
    // The API reads a tail backwards, which is faster, and is exact unless it follows.
    if query.tail_lines.is_some() && !query.follow {
        return from_api(runtime, id, query);
    }
    let (runtime, id, query) = (runtime.clone(), id.to_owned(), query.clone());
    let lines =
        async move { log_files::read(&runtime, &id, &query).await.unwrap_or_else(|| from_api(&runtime, &id, &query)) };
    stream::once(lines).flatten().boxed()
}

fn from_api(runtime: &DockerRuntime, id: &str, query: &LogQuery) -> BoxStream<'static, Result<Output, RuntimeError>> {
    if query.tty {
        return session::log_entries(runtime, id, query);
    }
    let (runtime, id, timestamps) = (runtime.clone(), id.to_owned(), query.timestamps);
    // With timestamps, the empty last piece of a line has a frame too.
    let mut query = LogQuery { timestamps: true, ..query.clone() };
    let lines = async move {
        if let Some(lines) = query.tail_lines.filter(|lines| *lines > 0) {
            query.tail_lines = Some(entries_in_tail(&runtime, &id, &query, lines).await?);
        }
        let mut joiner = Joiner::default();
        Ok(session::log_entries(&runtime, &id, &query).map_ok(move |entry| joiner.join(entry, timestamps).1))
    };
    stream::once(lines).try_flatten().boxed()
}

/// The number of entries that hold the last `lines` lines.
async fn entries_in_tail(runtime: &DockerRuntime, id: &str, query: &LogQuery, lines: u64) -> Result<u64, RuntimeError> {
    let mut asked = lines.saturating_add(1);
    loop {
        let (probe, mut joiner) =
            (LogQuery { follow: false, tail_lines: Some(asked), ..query.clone() }, Joiner::default());
        let starts: Vec<bool> =
            session::log_entries(runtime, id, &probe).map_ok(|entry| joiner.join(entry, false).0).try_collect().await?;
        // The first entry may continue a line that was not read.
        let known = starts.iter().skip(1).rev().zip(1..);
        let mut counts = known.filter(|(is_start, _)| **is_start).map(|(_, count)| count);
        match counts.nth(usize::try_from(lines - 1).unwrap_or(usize::MAX)) {
            Some(count) => return Ok(count),
            None if (starts.len() as u64) < asked => return Ok(lines.max(starts.len() as u64)),
            None => asked = asked.saturating_mul(4),
        }
    }
}

/// Whether standard output and standard error are in the middle of a line.
#[derive(Default)]
struct Joiner([bool; 2]);

impl Joiner {
    /// Whether the entry starts a line, and what it adds to the log.
    fn join(&mut self, entry: Output, timestamps: bool) -> (bool, Output) {
        let (is_open, wrap, data): (_, fn(Bytes) -> Output, _) = match entry {
            Output::Stdout(data) => (&mut self.0[0], Output::Stdout, data),
            Output::Stderr(data) => (&mut self.0[1], Output::Stderr, data),
        };
        let text = data.slice(data.iter().position(|byte| *byte == b' ').map_or(0, |space| space + 1)..);
        let has_newline = text.ends_with(b"\n");
        let continues = std::mem::replace(is_open, !has_newline && text.len() >= PIECE_BYTES);
        let added = match continues {
            // Docker 20.10 leaves out the newline of a split line.
            true if !has_newline && !*is_open => [&text[..], b"\n"].concat().into(),
            false if timestamps => data,
            true | false => text,
        };
        (!continues, wrap(added))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_line_gets_one_timestamp_and_one_newline() {
        let piece = "x".repeat(PIECE_BYTES);
        for end in ["", "y", "y\n"] {
            let mut joiner = Joiner::default();
            let joined = [piece.as_str(), end, "next\n", "unfinished"].map(|text| {
                let (Output::Stdout(data) | Output::Stderr(data)) =
                    joiner.join(Output::Stdout(format!("T {text}").into()), true).1;
                String::from_utf8_lossy(&data).replace(&piece, "X")
            });
            assert_eq!(joined.concat(), format!("T X{}\nT next\nT unfinished", end.trim_end()));
        }
    }
}
