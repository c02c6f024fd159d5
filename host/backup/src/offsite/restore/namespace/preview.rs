//! What is printed about the plan of a namespace's restore. Pure.

use super::claim_plan::{ClaimAction, ClaimStep};
use super::contents::Contents;
use crate::mapping::{Mapping, Object, label};
use jiff::Timestamp;
use kubus_host::summary;

#[derive(Default)]
pub struct Preview {
    /// What is printed before the restore, and after it.
    pub lines: Vec<String>,
    pub closing_lines: Vec<String>,
    /// The objects that stay although they differ from the backup.
    pub kept: Vec<String>,
    /// The roles and bindings that do not return as the backup has them.
    pub revoked: Vec<String>,
}

impl Preview {
    pub fn describe(&mut self, verb: &str, object: &Object, notes: &[impl AsRef<str>]) {
        self.lines.push(format!("  {verb:<9} {}", label(object)));
        self.lines.extend(notes.iter().map(|note| format!("              {}", note.as_ref())));
    }

    pub fn describe_claim(&mut self, step: &ClaimStep<'_>, contents: &Contents, now: Timestamp) {
        let from = step.source.as_ref().map(|source| source.chosen.describe(now)).unwrap_or_default();
        let (verb, note) = match &step.action {
            ClaimAction::Done if step.source.is_none() => ("keep", "it gets no data from the backup".to_owned()),
            ClaimAction::Keep | ClaimAction::Done => ("keep", "it keeps its present data".to_owned()),
            ClaimAction::CreateEmpty => ("create", "without data".to_owned()),
            ClaimAction::Create(place) => ("create", format!("on {}, from {from}", place.node)),
            ClaimAction::Fill => ("fill", format!("from {from}")),
            ClaimAction::Replace => ("replace", format!("its data is moved aside for that of {from}")),
        };
        let mut notes = vec![note];
        if !matches!(step.action, ClaimAction::Keep | ClaimAction::Done) {
            notes.extend(step.source.iter().flat_map(|source| source.ages(now)));
            notes.extend_from_slice(&step.notes);
            if step.source.as_ref().is_some_and(|source| contents.was_read_live(source.volume)) {
                notes.push("Warning: its data is not from one point in time".to_owned());
            }
        }
        self.describe(verb, &step.mapped, &notes);
        if matches!(step.action, ClaimAction::Keep) {
            self.kept.push(label(&step.mapped));
        }
    }

    pub fn conclude(&mut self, mapping: &Mapping) {
        self.closing_lines.push(format!("Restored the namespace {}", mapping.to));
        if !self.kept.is_empty() {
            let kept = summary(&self.kept);
            self.closing_lines
                .push(format!("Warning: these exist, and were kept as they are: {kept}. --overwrite replaces them"));
        }
        if !self.revoked.is_empty() {
            self.closing_lines.push(format!(
                "Warning: these were not restored as the backup has them, so that revoked access stays revoked: {}. \
                 To grant it again, add --regrant KIND/NAME, and --overwrite if the object exists",
                summary(&self.revoked)
            ));
        }
        if mapping.is_held {
            self.closing_lines.push(
                "This copy reaches nothing outside itself, takes no host names and runs no CronJobs until you repeat \
                 the command with --activate"
                    .to_owned(),
            );
        }
    }
}
