//! A container's termination message: its termination log, or the tail of its output.
//! <https://kubernetes.io/docs/tasks/debug/debug-application/determine-reason-pod-failure/>

use super::context::Context;
use super::perform::pod_directory;
use super::state::containers;
use super::volumes;
use crate::runtime::{LogQuery, Observed, Output, RunState};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use std::io::{self, SeekFrom};
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

/// Longest message that is taken, in bytes.
const MESSAGE_LIMIT: u64 = 4_096;
/// Most that is taken of a log, in lines and in bytes.
const LOG_LIMIT: (u64, usize) = (80, 2_048);

/// The message of a container; empty while it runs.
pub(super) async fn message(context: &Context, pod: &Pod, observed: &Observed) -> String {
    let RunState::Exited(exit) = &observed.state else { return String::new() };
    let path = volumes::termination_log(&pod_directory(context, pod), &observed.name, observed.attempt);
    // What cannot be read is no message.
    let mut text = file_tail(&path).await.unwrap_or_default();
    let container = containers(pod).map(|(c, _)| c).find(|c| c.name == observed.name);
    let policy = container.and_then(|c| c.termination_message_policy.as_deref());
    if text.is_empty() && exit.code != 0 && policy == Some("FallbackToLogsOnError") {
        text = log_tail(context, &observed.id, container.is_some_and(|c| c.tty == Some(true))).await;
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// The end of a termination log.
async fn file_tail(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = tokio::fs::File::open(path).await?;
    let start = file.metadata().await?.len().saturating_sub(MESSAGE_LIMIT);
    file.seek(SeekFrom::Start(start)).await?;
    let mut text = Vec::new();
    file.take(MESSAGE_LIMIT).read_to_end(&mut text).await?;
    Ok(text)
}

/// The end of a container's log.
async fn log_tail(context: &Context, id: &str, tty: bool) -> Vec<u8> {
    let query = LogQuery { tail_lines: Some(LOG_LIMIT.0), tty, ..LogQuery::default() };
    let mut lines = context.runtime.logs(id, &query);
    let mut text = Vec::new();
    while let Some(Ok(Output::Stdout(data) | Output::Stderr(data))) = lines.next().await {
        text.extend_from_slice(&data);
        text.drain(..text.len().saturating_sub(LOG_LIMIT.1));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_termination_log_keeps_its_end() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let end = "b".repeat(MESSAGE_LIMIT as usize);
        for (content, expected) in [("short".to_owned(), "short"), (format!("a{end}"), end.as_str())] {
            std::fs::write(file.path(), content).expect("it is written");
            assert_eq!(file_tail(file.path()).await.expect("it is read"), expected.as_bytes());
        }
    }
}
