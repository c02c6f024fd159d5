//! The standby's side of a round.

use super::RoundId;
use super::frames::{CHUNK_BYTES, Frame, Link, Synced, decompress, unexpected};
use super::holes::HolePuncher;
use super::replica_room::{Allowance, Reception, require_first_blocks};
use super::replicas::{Replicas, Target, remove_all_but};
use super::subvolumes::{Namespace, Top, in_namespace};
use kubus_api::lineage::Lineage;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

/// After so many refused differences, the standby asks for a full copy. Its round stays until that has arrived.
const REFUSAL_LIMIT: u32 = 3;

/// A snapshot that is complete and synced, but not yet recorded.
struct Received {
    top: Top,
    snapshot: RoundId,
    lineage: Lineage,
}

impl Replicas {
    /// Serves one round of these volumes. It counts for all of them or for none.
    pub fn receive(&self, targets: &[Target], stream: impl Read + Write + Send) -> io::Result<()> {
        let began = Instant::now();
        let mut link = Link::new(stream);
        let result = in_namespace(self.root(), |namespace| {
            self.exchange(namespace, targets, &mut link).map(|()| self.serve_comparison(namespace, targets, &mut link))
        });
        let result = link.finish(result);
        self.trim(targets, result.is_err(), began.elapsed());
        result
    }

    fn exchange(
        &self,
        namespace: &Namespace,
        targets: &[Target],
        link: &mut Link<impl Read + Write>,
    ) -> io::Result<()> {
        let usable = |target: &Target| {
            self.synced(&target.directory)
                .filter(|_| self.session(&target.directory, |session| session.refusals) < REFUSAL_LIMIT)
        };
        link.send(&Frame::Inventory(targets.iter().map(usable).collect()))?;
        let mut received = BTreeMap::new();
        let round = loop {
            match link.receive()? {
                Frame::Begin { index, round, is_full, lineage, .. } => {
                    let target =
                        targets.get(index).filter(|_| !received.contains_key(&index)).ok_or_else(unexpected)?;
                    let top = self.prepare(namespace, target, is_full.then_some(&lineage))?;
                    let reception = Reception { is_full, allocated_bytes: top.image.allocated_bytes() };
                    self.session(&target.directory, |session| session.reception = Some(reception));
                    self.apply(namespace, target, &top, round, link)?;
                    verify(&top, round)?;
                    received.insert(index, Received { top, snapshot: round, lineage });
                }
                Frame::Commit(round) => break round,
                Frame::Unchanged => return Ok(()),
                _ => return Err(unexpected()),
            }
        };
        let mut entries = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            let synced = match received.get(&index) {
                Some(new) => Synced { round, snapshot: new.snapshot, lineage: new.lineage.clone() },
                None => Synced { round, ..self.synced(&target.directory).ok_or_else(unexpected)? },
            };
            entries.push((target.directory.clone(), synced));
        }
        self.record(|ledger| ledger.extend(entries))?;
        let acknowledged = link.send(&Frame::Committed);
        for (index, new) in received {
            self.session(&targets[index].directory, |session| session.refusals = 0);
            new.top.keep_only(Some(new.snapshot))?;
        }
        acknowledged
    }

    /// Mounts a replica, which then has only its synced round. `full_copy_of` is the lineage of a stream without a parent.
    fn prepare(&self, namespace: &Namespace, target: &Target, full_copy_of: Option<&Lineage>) -> io::Result<Top> {
        let directory = &target.directory;
        // After a restore, `start-empty` or a rollback of the primary's disk, the replica may be all that is left.
        if let Some((synced, lineage)) = self.synced(directory).zip(full_copy_of)
            && !lineage.contains(&synced.lineage)
        {
            self.set_aside(target, false)?;
        }
        let replica = self.replica(directory);
        if !self.exists(directory) {
            self.forget(directory)?;
            require_first_blocks(&replica, target)?;
            replica.create_empty(target.size())?;
        }
        let top = namespace.mount(&replica)?;
        if self.session(directory, |session| session.mount.replace(File::open(&top.path).ok()?)).is_none() {
            top.image.bypass_cache();
        }
        remove_all_but(&top, self.synced(directory).map(|synced| synced.snapshot))?;
        Ok(top)
    }

    fn apply(
        &self,
        namespace: &Namespace,
        target: &Target,
        top: &Top,
        round: RoundId,
        link: &mut Link<impl Read + Write>,
    ) -> io::Result<()> {
        let mut allowance = Allowance::new(self.replica(&target.directory), top, target)?;
        // It trusts the paths in its stream.
        let arguments: [&Path; 4] = ["--quiet".as_ref(), "receive".as_ref(), "--chroot".as_ref(), &top.path];
        let mut receiver = namespace.start(&arguments, Stdio::piped(), Stdio::null())?;
        let mut input = HolePuncher::new(&mut receiver.child, top.snapshot_path(round))?;
        let mut buffer = vec![0; CHUNK_BYTES];
        let written = loop {
            let data = match link.receive()? {
                Frame::Data(block) => decompress(&block, &mut buffer)?,
                Frame::End => break Ok(()),
                _ => return Err(unexpected()),
            };
            match input.feed(data) {
                Ok(stored_bytes) => allowance.spend(stored_bytes)?,
                Err(error) => break Err(error),
            }
        };
        drop(input);
        let result = match written {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            written => receiver.finish().and(written),
        };
        // A full copy would need even more room.
        if result.is_err() && !allowance.is_short() {
            self.session(&target.directory, |session| session.refusals += 1);
        }
        result
    }
}

/// `btrfs receive` syncs nothing, so its snapshot can look complete and have other data after a power cut.
fn verify(top: &Top, round: RoundId) -> io::Result<()> {
    top.sync()?;
    let is_received = top.list()?.find(&round.snapshot()).is_some_and(|snapshot| snapshot.is_received);
    if is_received { Ok(()) } else { Err(io::Error::other("the stream did not complete the round's snapshot")) }
}
