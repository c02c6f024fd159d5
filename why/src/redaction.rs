//! Reduces a finding to what may be stored and sent: the public forms of its phrases.

use crate::fetch::Fetcher;
use crate::finding::Finding;
use crate::object::Object;
use crate::phrase::Phrase;
use crate::report::Report;
use crate::source::Source;
use futures::future::BoxFuture;
use serde_json::Value;

/// A custom resource's controller chooses its reasons. One that is longer, or no CamelCase word, is free text.
const REASON_LIMIT_BYTES: usize = 48;

/// The texts of a finding as they were built. Only their public forms are read.
#[derive(Clone, Debug, Default)]
pub struct Phrases {
    pub summary: Phrase,
    /// What follows the cause's object.
    pub predicate: Phrase,
    pub evidence: Vec<Phrase>,
    /// Set if the name of the cause's object is itself private. The object before it is then blamed in these words.
    pub instead: Option<Phrase>,
    /// Whether the next command is free text.
    pub is_next_quoted: bool,
}

/// Like [`crate::explain`], without free text in the summary, cause and evidence. The change still has its values.
pub fn explain_redacted<'a>(source: &'a dyn Source, object: &'a Value) -> BoxFuture<'a, Report> {
    Box::pin(async move {
        let mut fetcher = Fetcher::new(source);
        let findings = fetcher.diagnose(&[&Object::new(object.clone())]).await;
        fetcher.report(findings.into_iter().map(Finding::redacted).collect()).await.pop().unwrap_or_default()
    })
}

impl Finding {
    pub fn redacted(mut self) -> Self {
        self.summary = self.phrase().public().unwrap_or_default().to_owned();
        let Phrases { mut predicate, evidence, instead, is_next_quoted, .. } = std::mem::take(&mut self.phrases);
        self.evidence = evidence.iter().filter_map(Phrase::public).map(str::to_owned).collect();
        self.is_redacted = true;
        if is_next_quoted {
            self.next = self.path.first().map(|object| object.command("why"));
        }
        let Some(cause) = &mut self.cause else { return self };
        if let Some(instead) = instead {
            self.path.pop();
            cause.object = self.path.last().cloned().unwrap_or_default();
            self.next = Some(cause.object.command("why"));
            predicate = instead;
        }
        let reason = &mut cause.reason;
        let is_word = reason.starts_with(char::is_uppercase) && reason.bytes().all(|byte| byte.is_ascii_alphabetic());
        if !is_word || reason.len() > REASON_LIMIT_BYTES {
            "NotReady".clone_into(reason);
        }
        cause.has_clue = predicate.has_clue();
        cause.message = match predicate.public() {
            Some(predicate) => format!("{} {predicate}", cause.object),
            None => format!("{} reports {}", cause.object, cause.reason),
        };
        self
    }
}
