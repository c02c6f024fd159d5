//! Runs the planner of moves against volumes in memory, with a crash before each write in turn.

use super::plan::{Action, Facts, Goal, Holder, Stage, next};
use rand::prelude::*;

/// More writes than an undisturbed move makes. Random faults end after as many.
const WRITES: u32 = 30;
const STEP_LIMIT: u32 = 500;
/// The hold that a command of release 0.4.0 has left.
const FOREIGN: u32 = u32::MAX;

#[derive(Debug, Default)]
struct Volume {
    has_arrived: bool,
    /// The attempt that holds it.
    hold: Option<u32>,
    has_pod: bool,
    /// The versions of its data on the two nodes.
    source: u32,
    target: Option<u32>,
}

struct World {
    random: StdRng,
    volumes: Vec<Volume>,
    attempt: u32,
    is_copied: bool,
    writes: u32,
    crash_at: u32,
    lets_holds_expire: bool,
}

impl World {
    /// Lets the nodes and the pods act. Returns `None` if the controller crashes before its next write.
    fn tick(&mut self) -> Option<()> {
        self.writes += 1;
        let has_faults = self.writes < WRITES;
        for volume in self.volumes.iter_mut().filter(|volume| !volume.has_arrived) {
            let may_expire = volume.hold == Some(FOREIGN) || (has_faults && self.lets_holds_expire);
            if may_expire && self.random.random_bool(0.1) {
                volume.hold = None;
            }
            volume.has_pod |= volume.hold.is_none();
            volume.source += u32::from(volume.has_pod);
        }
        let crashes = self.writes == self.crash_at || (has_faults && self.random.random_bool(0.02));
        (!crashes).then_some(())
    }

    fn facts(&self) -> Facts {
        let holder = |volume: &Volume| match volume.hold {
            None => Holder::Nobody,
            Some(attempt) if attempt == self.attempt => Holder::Attempt,
            Some(_) => Holder::Other,
        };
        let away: Vec<_> = self.volumes.iter().filter(|volume| !volume.has_arrived).map(holder).collect();
        Facts { has_arrivals: away.len() < self.volumes.len(), away, is_copied: self.is_copied }
    }

    /// Returns `None` after a crash or a failure.
    fn execute(&mut self, action: Action) -> Option<()> {
        let own = Some(self.attempt);
        let away: Vec<_> = (0..self.volumes.len()).filter(|index| !self.volumes[*index].has_arrived).collect();
        for index in away {
            self.tick()?;
            let volume = &mut self.volumes[index];
            match action {
                Action::CopyLive | Action::CopyLast => volume.target = Some(volume.source),
                Action::Hold if volume.hold.is_none() => volume.hold = own,
                Action::StopPods => volume.has_pod = false,
                Action::Switch if volume.hold == own => {
                    volume.has_arrived = true;
                    volume.hold = None;
                    break;
                }
                Action::Hold | Action::Switch | Action::Expire => return None,
                Action::Release if volume.hold == own => volume.hold = None,
                Action::Discard => volume.target = None,
                Action::Release | Action::Wait | Action::Begin | Action::Finish => {}
            }
        }
        self.tick()?;
        if matches!(action, Action::Begin | Action::CopyLast) {
            self.attempt += u32::from(action == Action::Begin);
            self.is_copied = action == Action::CopyLast;
        }
        Some(())
    }
}

fn run(seed: u64, crash_at: u32) {
    let mut random = StdRng::seed_from_u64(seed);
    let volume = |_| Volume { hold: random.random_bool(0.1).then_some(FOREIGN), ..Volume::default() };
    let volumes = (0..=seed % 3).map(volume).collect();
    let cancel_at = random.random_range(0..2 * WRITES);
    let lets_holds_expire = random.random_bool(0.5);
    let mut world = World { random, volumes, attempt: 0, is_copied: false, writes: 0, crash_at, lets_holds_expire };
    let mut stage = Stage::New;
    for _ in 0..STEP_LIMIT {
        let goal = if world.writes < cancel_at { Goal::Move } else { Goal::Cancel };
        let action = next(&world.facts(), stage, goal);
        let is_done = world.execute(action).is_some();
        stage = if is_done { stage.after(action) } else { Stage::New };
        if is_done && matches!(action, Action::Finish | Action::Discard) {
            let case = format!("seed {seed}, crash {crash_at}: {:?}", world.volumes);
            for volume in &world.volumes {
                assert!(volume.hold.is_none_or(|hold| hold == FOREIGN), "still held: {case}");
                assert!(volume.has_arrived || goal == Goal::Cancel, "not moved: {case}");
                assert_eq!(volume.target, volume.has_arrived.then_some(volume.source), "{case}");
                assert!(lets_holds_expire || volume.has_arrived == world.volumes[0].has_arrived, "split: {case}");
            }
            return;
        }
    }
    panic!("seed {seed}, crash {crash_at}: the move does not end");
}

#[test]
fn move_loses_no_write_and_releases_its_volumes_wherever_it_crashes() {
    for seed in 0..300 {
        (0..=WRITES).for_each(|crash_at| run(seed, crash_at));
    }
}
