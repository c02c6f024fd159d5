//! Compares the two snapshots of a round, since a wrong stream can apply cleanly and later rounds would keep its error.
//!
//! Now and then a round ends with both nodes hashing the same part of the volume, for about a second. The next part is
//! taken from a later round, so no snapshot has to be kept for a whole pass.

use super::RoundId;
use super::frames::{Frame, Link};
use super::replicas::{Replicas, Target};
use super::subvolumes::{Namespace, Top, snapshot_names};
use crate::sync::{Mark, Position, Step, fingerprint};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long each node reads for one part.
const PART_TIME: Duration = Duration::from_secs(1);
/// The time between two parts of a volume, and between two passes. The latter also limits the full copies.
const PART_INTERVAL: Duration = Duration::from_mins(1);
const PASS_INTERVAL: Duration = Duration::from_hours(24);

/// The error of a round after which a standby has other data than its volume. The next round is a full copy.
#[derive(Debug)]
pub struct Difference {
    /// The volume's place in the round.
    pub index: usize,
}

impl Difference {
    pub fn from_error(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl std::fmt::Display for Difference {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("the standby's files differ from the claim's, so it gets a full copy")
    }
}

impl std::error::Error for Difference {}

/// How far the comparison of a volume is.
#[derive(Clone, Debug)]
pub struct Comparison {
    next: Position,
    pub due_at: Instant,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// The pass continues there.
    SameUntil(Position),
    /// The pass has ended.
    Same,
    DiffersAt(PathBuf),
    /// The standby may have the only good copy.
    SourceIsDamagedAt(PathBuf),
}

/// The nodes read at their own speeds, so only the steps that both have taken count.
fn judge(start: &Position, steps: &[Step], standby_marks: &[Mark]) -> Verdict {
    let mut reached = start;
    for (step, standby_mark) in steps.iter().zip(standby_marks) {
        match step.mark {
            Mark::Damaged => return Verdict::SourceIsDamagedAt(step.position.path().to_owned()),
            mark if mark != *standby_mark => return Verdict::DiffersAt(step.position.path().to_owned()),
            Mark::End => return Verdict::Same,
            Mark::Digest(_) => reached = &step.position,
        }
    }
    Verdict::SameUntil(reached.clone())
}

impl Comparison {
    pub fn new() -> Self {
        Self { next: Position::default(), due_at: Instant::now() + PART_INTERVAL }
    }

    fn end_pass(&mut self) {
        *self = Self { next: Position::default(), due_at: Instant::now() + PASS_INTERVAL };
    }

    /// Compares the next part of a volume, if its standby responds.
    fn compare(&self, index: usize, top: &Top, link: &mut Link<impl Read + Write>) -> io::Result<Option<Verdict>> {
        let Some(snapshot) = snapshot_names(&top.path).iter().find_map(|name| RoundId::from_snapshot(name)) else {
            return Ok(None);
        };
        if link.send(&Frame::Compare { index, snapshot, start: self.next.clone() }).is_err() {
            return Ok(None);
        }
        let steps = fingerprint(&top.snapshot_path(snapshot), &self.next, PART_TIME)?;
        let Ok(Frame::Marks(marks)) = link.receive() else { return Ok(None) };
        Ok(Some(judge(&self.next, &steps, &marks)))
    }
}

/// The primary's side, after a round has succeeded. It fails only with a [`Difference`].
pub fn request<'a>(
    comparisons: &mut [Comparison],
    tops: impl Iterator<Item = &'a Top>,
    link: &mut Link<impl Read + Write>,
) -> io::Result<()> {
    let now = Instant::now();
    let due = comparisons.iter_mut().zip(tops).enumerate().filter(|(_, (comparison, _))| comparison.due_at <= now);
    let Some((index, (comparison, top))) = due.min_by_key(|(_, (comparison, _))| comparison.due_at) else {
        return Ok(());
    };
    comparison.due_at = now + PART_INTERVAL;
    let image = top.image.path.display();
    match comparison.compare(index, top, link) {
        Ok(None) => {}
        Ok(Some(Verdict::SameUntil(position))) => comparison.next = position,
        Ok(Some(Verdict::Same)) => {
            tracing::info!(%image, "a standby has the same files as its volume");
            comparison.end_pass();
        }
        Ok(Some(Verdict::SourceIsDamagedAt(path))) => {
            tracing::warn!(%image, ?path, "cannot compare a standby, since the volume has a damaged block");
            comparison.end_pass();
        }
        Ok(Some(Verdict::DiffersAt(path))) => {
            tracing::warn!(%image, ?path, "a standby differs from its volume");
            // Without a common snapshot, the standby counts as behind until a full copy has arrived.
            top.keep_only(None)?;
            comparison.end_pass();
            return Err(io::Error::other(Difference { index }));
        }
        Err(error) => tracing::warn!(%image, %error, "cannot compare a standby; retrying"),
    }
    Ok(())
}

impl Replicas {
    /// The standby's side. After most rounds the primary only hangs up.
    pub(super) fn serve_comparison(
        &self,
        namespace: &Namespace,
        targets: &[Target],
        link: &mut Link<impl Read + Write>,
    ) {
        let Ok(Frame::Compare { index, snapshot, start }) = link.receive() else { return };
        let Some(directory) = targets.get(index).map(|target| &target.directory) else { return };
        let read = |top: Top| fingerprint(&top.snapshot_path(snapshot), &start, PART_TIME);
        match namespace.mount(&self.replica(directory)).and_then(read) {
            Ok(steps) => _ = link.send(&Frame::Marks(steps.iter().map(|step| step.mark).collect())),
            Err(error) => tracing::warn!(directory, %error, "cannot compare a replica with its volume"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Mark::{Damaged, Digest, End};
    use super::*;

    #[test]
    fn only_a_readable_source_can_prove_a_difference() {
        let start = Position::default();
        let same_so_far = || Verdict::SameUntil(Position::default());
        let differs = || Verdict::DiffersAt(PathBuf::new());
        for (source, standby, expected) in [
            (vec![Digest(1), End], vec![Digest(1), End], Verdict::Same),
            (vec![Digest(1), Digest(2), End], vec![Digest(1), Digest(2)], same_so_far()),
            (vec![Digest(1), End], vec![Digest(2), End], differs()),
            (vec![Digest(1), End], vec![Digest(1), Digest(2)], differs()),
            (vec![Digest(1), End], vec![Damaged], differs()),
            (vec![Damaged], vec![Digest(1), End], Verdict::SourceIsDamagedAt(PathBuf::new())),
        ] {
            let steps: Vec<Step> = source.iter().map(|mark| Step { position: start.clone(), mark: *mark }).collect();
            assert_eq!(judge(&start, &steps, &standby), expected, "{source:?} {standby:?}");
        }
    }
}
