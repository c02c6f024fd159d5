//! The primary's side of a round.

use super::RoundId;
use super::comparison::{self, Comparison};
use super::frames::{CHUNK_BYTES, Frame, Link, Synced, unexpected};
use super::lineage::Outdated;
use super::stream_version::StreamVersion;
use super::subvolumes::{Listing, Namespace, Top, in_namespace};
use crate::capture::while_paused;
use crate::room::{self, Stamp, file_system_id};
use crate::users::Users;
use crate::view::HAS_SUBVOLUME;
use crate::volume::Volume;
use kubus_api::lineage::Lineage;
use kubus_proto::sized_volumes::Size;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::SystemTime;

const CRAMPED: &str =
    "its snapshot was given up, since its pods needed the room; expand the claim, or free the node's disk";

/// A volume that has a standby.
#[derive(Clone, Debug)]
pub struct Source {
    pub volume: Volume,
    pub size: Size,
    /// That of the image and its inode, when the standby was last known to have all of it.
    synced: Option<(Stamp, Option<u64>)>,
    pub(super) stream_version: StreamVersion,
    pub(super) comparison: Comparison,
}

/// What the standby may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsent {
    Nothing,
    /// Writes from after this time.
    Since(SystemTime),
    /// The volume has no snapshot that the standby could have.
    Everything,
}

/// One attempt at a round.
pub struct Request<'a> {
    pub id: RoundId,
    /// Whether to ask the standby even if no volume has changed.
    pub is_forced: bool,
    pub users: &'a Users,
    /// The ID of a newer round of the standby that a user has given up.
    pub abandoned_round: &'a str,
    /// Called once the standby is known to have no newer data. Otherwise the round fails with [`Outdated`].
    pub on_compared: &'a (dyn Fn() + Sync),
}

impl Source {
    pub fn new(volume: Volume, size: Size) -> Self {
        Self { volume, size, synced: None, stream_version: StreamVersion::default(), comparison: Comparison::new() }
    }

    fn stamp(&self) -> Option<(Stamp, Option<u64>)> {
        Some((Stamp::read(&self.volume.btrfs_image()?).ok()?, self.volume.image_inode()))
    }
}

/// Brings the standby up to date, and returns the round that it then has; `None` if it was not asked.
///
/// `report` first gets what is unsent of each volume. An idle group costs a few small reads, and no call of `connect`.
pub fn send<S: Read + Write>(
    sources: &mut [Source],
    request: &Request<'_>,
    report: impl FnOnce(Vec<Unsent>) + Send,
    connect: impl FnOnce() -> io::Result<S> + Send,
) -> io::Result<Option<RoundId>> {
    let Some(first) = sources.first() else { return Ok(None) };
    let watches: Vec<_> = sources.iter().map(|source| request.users.watch(source.volume.directory())).collect();
    let stamps: Vec<_> = sources.iter().map(Source::stamp).collect();
    let is_idle = sources.iter().zip(&stamps).all(|(source, stamp)| stamp.is_some() && source.synced == *stamp);
    if is_idle && !request.is_forced {
        report(vec![Unsent::Nothing; sources.len()]);
        return Ok(None);
    }
    let mut comparisons: Vec<_> = sources.iter().map(|source| source.comparison.clone()).collect();
    let result = in_namespace(first.volume.root(), |namespace| {
        let open: Vec<Open<'_>> =
            sources.iter().map(|source| Open::new(namespace, source)).collect::<Result<_, _>>()?;
        let unsent: Vec<Unsent> = open.iter().map(Open::unsent).collect();
        let is_unchanged = unsent.iter().all(|unsent| *unsent == Unsent::Nothing);
        report(unsent);
        if is_unchanged && !request.is_forced {
            return Ok(None);
        }
        open.iter().try_for_each(Open::check)?;
        let mut link = Link::new(connect()?);
        let result = exchange(namespace, &open, request, &mut link);
        let tops = open.iter().map(|volume| &volume.top);
        let result = result.and_then(|round| comparison::request(&mut comparisons, tops, &mut link).map(|()| round));
        link.finish(result).map(Some)
    });
    for (source, comparison) in sources.iter_mut().zip(comparisons) {
        source.comparison = comparison;
        if let Err(error) = &result {
            source.stream_version.record_failure(error);
        }
    }
    for ((source, before), watch) in sources.iter_mut().zip(stamps).zip(watches) {
        // Mounting an image can write to it. Without pods, nothing else has.
        let after =
            source.stamp().filter(|after| !watch.has_been_used() && before.is_some_and(|before| before.1 == after.1));
        source.synced = after.or(before).filter(|_| result.is_ok());
    }
    result
}

/// Deletes the snapshots of all rounds, so that the next one is a full copy.
pub fn drop_snapshots(volume: &Volume) -> io::Result<()> {
    if volume.btrfs_image().is_none() {
        return Ok(());
    }
    in_namespace(volume.root(), |namespace| namespace.mount(volume)?.keep_only(None))
}

/// A mounted volume, and its subvolumes when the round began.
struct Open<'a> {
    source: &'a Source,
    top: Top,
    listing: Listing,
    lineage: Lineage,
}

impl<'a> Open<'a> {
    fn new(namespace: &Namespace, source: &'a Source) -> io::Result<Self> {
        let top = namespace.mount(&source.volume)?;
        top.sync()?;
        Ok(Self { source, listing: top.list()?, lineage: top.lineage()?, top })
    }

    /// The standby has at least the oldest snapshot, since only its acknowledgement deletes an earlier one.
    fn unsent(&self) -> Unsent {
        match self.listing.oldest_round() {
            Some(round) if self.listing.is_unchanged_since(round) => Unsent::Nothing,
            Some(round) => Unsent::Since(round.time()),
            None => Unsent::Everything,
        }
    }

    fn check(&self) -> io::Result<()> {
        if self.listing.has_nested() {
            return Err(io::Error::other(HAS_SUBVOLUME));
        }
        self.require_room()
    }

    fn require_room(&self) -> io::Result<()> {
        let is_cramped = room::is_cramped(&self.source.volume, &self.top.image, self.source.size)?;
        if is_cramped { Err(io::Error::other(CRAMPED)) } else { Ok(()) }
    }

    /// The snapshot that both nodes have.
    fn base(&self, synced: Option<&Synced>) -> Option<RoundId> {
        synced.map(|synced| synced.snapshot).filter(|round| self.listing.find(&round.snapshot()).is_some())
    }

    /// The lineage that the volume has once `round` is sent.
    fn next_lineage(&self, round: RoundId, base: Option<RoundId>) -> Lineage {
        self.lineage.clone().next(round.to_string(), base.is_none())
    }

    fn is_older_than(&self, synced: &Synced) -> bool {
        self.base(Some(synced)).is_none() && self.lineage.is_older_than(&synced.lineage)
    }

    fn has_changed_since(&self, base: Option<RoundId>) -> bool {
        base.is_none_or(|base| !self.listing.is_unchanged_since(base))
    }

    fn is_still(&self, base: Option<RoundId>) -> io::Result<bool> {
        self.top.sync()?;
        let listing = self.top.list()?;
        Ok(base.is_some_and(|base| listing.is_unchanged_since(base)))
    }
}

fn exchange(
    namespace: &Namespace,
    open: &[Open<'_>],
    request: &Request<'_>,
    link: &mut Link<impl Read + Write>,
) -> io::Result<RoundId> {
    let Frame::Inventory(inventory) = link.receive()? else { return Err(unexpected()) };
    if inventory.len() != open.len() {
        return Err(unexpected());
    }
    for (volume, synced) in open.iter().zip(&inventory) {
        if let Some(synced) = synced
            && volume.is_older_than(synced)
            && synced.round.to_string() != request.abandoned_round
        {
            return Err(io::Error::other(Outdated(synced.round)));
        }
    }
    (request.on_compared)();
    let bases: Vec<_> = open.iter().zip(&inventory).map(|(volume, synced)| volume.base(synced.as_ref())).collect();
    open.iter().zip(&bases).try_for_each(|(volume, base)| volume.top.keep_only(*base))?;
    let changed: Vec<usize> = (0..open.len()).filter(|index| open[*index].has_changed_since(bases[*index])).collect();
    let mut transfer = || {
        let taken = take_snapshots(open, &bases, changed.clone(), request)?;
        taken.iter().try_for_each(|index| stream(namespace, &open[*index], *index, bases[*index], request.id, link))?;
        // Before the commit, so that no standby has a round that its primary's lineage lacks.
        for index in &taken {
            open[*index].top.record_lineage(&open[*index].next_lineage(request.id, bases[*index]))?;
        }
        Ok(taken)
    };
    let taken = transfer().inspect_err(|_: &io::Error| {
        // The standby cannot have this round. A first snapshot must not pass for one that it has.
        open.iter().zip(&bases).for_each(|(volume, base)| _ = volume.top.keep_only(*base));
    })?;
    link.send(&Frame::Commit(request.id))?;
    let Frame::Committed = link.receive()? else { return Err(unexpected()) };
    taken.iter().try_for_each(|index| open[*index].top.keep_only(Some(request.id)))?;
    Ok(request.id)
}

/// Takes the snapshots of one point in time, and returns the volumes that got one.
fn take_snapshots(
    open: &[Open<'_>],
    bases: &[Option<RoundId>],
    changed: Vec<usize>,
    request: &Request<'_>,
) -> io::Result<Vec<usize>> {
    // The pods need no pause while they write to only one of their volumes.
    if changed.len() <= 1 {
        changed.iter().try_for_each(|index| open[*index].top.take_snapshot(request.id))?;
        let others = (0..open.len()).filter(|index| !changed.contains(index));
        let are_still: Vec<bool> = others.map(|index| open[index].is_still(bases[index])).collect::<Result<_, _>>()?;
        if !are_still.contains(&false) {
            return Ok(changed);
        }
        changed.iter().try_for_each(|index| open[*index].top.keep_only(bases[*index]))?;
    }
    let volumes: Vec<Volume> = open.iter().map(|volume| volume.source.volume.clone()).collect();
    let mut are_still = true;
    let has_held = while_paused(volumes, request.users, |are_all_paused| {
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                open.iter().map(|volume| scope.spawn(|| volume.top.take_snapshot(request.id))).collect();
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        for volume in open.iter().filter(|_| !are_all_paused) {
            are_still &= volume.is_still(Some(request.id))?;
        }
        Ok(())
    })?;
    if !has_held || !are_still {
        return Err(io::Error::other(
            "a pod has written between the snapshots of its claims, since it could not be paused",
        ));
    }
    Ok((0..open.len()).collect())
}

fn stream(
    namespace: &Namespace,
    volume: &Open<'_>,
    index: usize,
    base: Option<RoundId>,
    round: RoundId,
    link: &mut Link<impl Read + Write>,
) -> io::Result<()> {
    let source = file_system_id(&volume.top.image)?;
    link.send(&Frame::Begin {
        index,
        round,
        source,
        is_full: base.is_none(),
        lineage: volume.next_lineage(round, base),
    })?;
    let parent = base.map(|base| volume.top.snapshot_path(base));
    let snapshot = volume.top.snapshot_path(round);
    let mut arguments: Vec<&Path> = vec!["--quiet".as_ref(), "send".as_ref()];
    if let Some(parent) = &parent {
        arguments.extend(volume.source.stream_version.options().iter().map(Path::new));
        arguments.extend(["-p".as_ref(), parent.as_path()]);
    }
    arguments.push(&snapshot);
    let mut sender = namespace.start(&arguments, Stdio::null(), Stdio::piped())?;
    let mut output = sender.child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    while output.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)? > 0 {
        // The kernel deletes no snapshot that is being sent.
        volume.require_room()?;
        link.send_data(&chunk)?;
        chunk.clear();
    }
    sender.finish()?;
    link.send(&Frame::End)
}
