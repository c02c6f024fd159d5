//! Seats and queues of all priority levels. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// The limits of one level, in seats.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    pub is_exempt: bool,
    pub nominal: usize,
    /// How many of its idle seats other levels may use.
    pub lendable: usize,
    pub borrowable: usize,
    /// 0 for a level that rejects instead of queuing.
    pub queues: usize,
    pub hand_size: usize,
    pub queue_length: usize,
}

/// Identifies a request that is running or queued.
#[derive(Debug)]
pub struct Ticket {
    level: Arc<str>,
    queue: usize,
    id: u64,
    seats: usize,
}

struct Queued<W> {
    id: u64,
    seats: usize,
    waiter: W,
}

#[derive(Debug)]
pub enum Arrival {
    Exempt,
    Seated(Ticket),
    Queued(Ticket),
    Rejected,
}

struct Level<W> {
    limits: Limits,
    /// The seats in use.
    running: usize,
    /// Only the queues that are not empty.
    queues: BTreeMap<usize, VecDeque<Queued<W>>>,
    /// The queue that was served last.
    cursor: usize,
}

impl<W> Level<W> {
    fn borrowed(&self) -> usize {
        self.running.saturating_sub(self.limits.nominal)
    }

    /// Shuffle sharding: a flow may use only its hand of queues, so one flow cannot fill them all.
    fn shortest_queue(&self, flow: u32) -> Option<usize> {
        let deal = |card| {
            (BuildHasherDefault::<DefaultHasher>::new().hash_one((flow, card)) as usize).checked_rem(self.limits.queues)
        };
        let length = |queue: &usize| self.queues.get(queue).map_or(0, VecDeque::len);
        (0..self.limits.hand_size)
            .filter_map(deal)
            .min_by_key(length)
            .filter(|queue| length(queue) < self.limits.queue_length)
    }

    fn take(&mut self, queue: usize, is_wanted: impl Fn(u64) -> bool) -> Option<Queued<W>> {
        let waiting = self.queues.get_mut(&queue)?;
        let queued = waiting.remove(waiting.iter().position(|queued| is_wanted(queued.id))?)?;
        if waiting.is_empty() {
            self.queues.remove(&queue);
        }
        Some(queued)
    }
}

/// `W` is what wakes a queued request.
pub struct Dispatcher<W> {
    levels: BTreeMap<Arc<str>, Level<W>>,
    last_id: u64,
}

impl<W> Default for Dispatcher<W> {
    fn default() -> Self {
        Self { levels: BTreeMap::new(), last_id: 0 }
    }
}

impl<W> Dispatcher<W> {
    /// Takes new limits. A removed level stays while it has requests, and lends nothing.
    pub fn configure(&mut self, levels: &BTreeMap<Arc<str>, Limits>) {
        self.levels.retain(|_, level| level.running > 0 || !level.queues.is_empty());
        self.levels.values_mut().for_each(|level| level.limits.lendable = 0);
        for (name, &limits) in levels {
            self.levels
                .entry(name.clone())
                .or_insert(Level { limits, running: 0, queues: BTreeMap::new(), cursor: 0 })
                .limits = limits;
        }
    }

    /// A level always gets its nominal seats, even while they are lent. One without any gets none.
    fn has_seat(&self, level: &Level<W>) -> bool {
        let idle = |other: &Level<W>| other.limits.lendable.min(other.limits.nominal.saturating_sub(other.running));
        let can_borrow =
            || self.levels.values().map(idle).sum::<usize>() > self.levels.values().map(Level::borrowed).sum();
        level.running < level.limits.nominal
            || (level.limits.nominal > 0 && level.borrowed() < level.limits.borrowable && can_borrow())
    }

    /// A request starts as soon as one seat is free, and then takes all its `seats`. So a wide request never blocks the
    /// head of a queue, and a level exceeds its limit by less than one request.
    pub fn arrive(&mut self, level: &str, flow: u32, seats: usize, waiter: W) -> Arrival {
        let Some((name, found)) = self.levels.get_key_value(level).filter(|(_, level)| !level.limits.is_exempt) else {
            return Arrival::Exempt;
        };
        self.last_id += 1;
        let (ticket, has_seat) =
            (Ticket { level: name.clone(), queue: 0, id: self.last_id, seats }, self.has_seat(found));
        let Some(level) = self.levels.get_mut(level) else { return Arrival::Exempt };
        if has_seat {
            level.running += seats;
            return Arrival::Seated(ticket);
        }
        let Some(queue) = level.shortest_queue(flow) else { return Arrival::Rejected };
        level.queues.entry(queue).or_default().push_back(Queued { id: ticket.id, seats, waiter });
        Arrival::Queued(Ticket { queue, ..ticket })
    }

    /// Releases a request's seats, or its place in a queue.
    pub fn leave(&mut self, ticket: &Ticket) {
        if let Some(level) = self.levels.get_mut(&ticket.level)
            && level.take(ticket.queue, |id| id == ticket.id).is_none()
        {
            level.running -= ticket.seats;
        }
    }

    /// Seats the next queued request, if there is room. A level's queues take turns.
    pub fn next(&mut self) -> Option<W> {
        let ready = self.levels.iter().filter(|(_, level)| !level.queues.is_empty() && self.has_seat(level));
        let name = ready.min_by_key(|(_, level)| level.borrowed())?.0.clone();
        let level = self.levels.get_mut(&name)?;
        level.cursor = *level.queues.range(level.cursor + 1..).chain(&level.queues).next()?.0;
        let queued = level.take(level.cursor, |_| true)?;
        level.running += queued.seats;
        Some(queued.waiter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dispatcher(a: Limits, b: Limits) -> Dispatcher<u32> {
        let mut dispatcher = Dispatcher::default();
        dispatcher.configure(&[("a".into(), a), ("b".into(), b)].into());
        dispatcher
    }

    #[test]
    fn a_quiet_flow_does_not_wait_behind_a_flood() {
        let mut dispatcher = dispatcher(
            Limits { nominal: 3, queues: 64, hand_size: 2, queue_length: 10, ..Limits::default() },
            Limits::default(),
        );
        let flood: Vec<Arrival> = (0..100).map(|_| dispatcher.arrive("a", 1, 1, 1)).collect();
        assert_eq!(flood.iter().filter(|arrival| matches!(arrival, Arrival::Rejected)).count(), 100 - 3 - 2 * 10);
        assert!(matches!(dispatcher.arrive("a", 2, 1, 2), Arrival::Queued(_)));
        let Arrival::Queued(impatient) = &flood[3] else { panic!("queued") };
        dispatcher.leave(impatient);
        assert_eq!(dispatcher.next(), None, "a place in a queue is not a seat");
        for arrival in &flood[..3] {
            let Arrival::Seated(ticket) = arrival else { panic!("seated") };
            dispatcher.leave(ticket);
        }
        let seated: Vec<u32> = std::iter::from_fn(|| dispatcher.next()).collect();
        assert!(seated.len() == 3 && seated.contains(&2), "{seated:?}");
    }

    #[test]
    fn wide_request_takes_the_seats_of_several() {
        let limits = Limits { nominal: 10, queues: 1, hand_size: 1, queue_length: 10, ..Limits::default() };
        let mut dispatcher = dispatcher(limits, Limits::default());
        let arrivals = [(9, 1), (9, 2), (9, 3), (1, 4)].map(|(seats, waiter)| dispatcher.arrive("a", 0, seats, waiter));
        let [Arrival::Seated(first), Arrival::Seated(second), Arrival::Queued(_), Arrival::Queued(_)] = &arrivals
        else {
            panic!("{arrivals:?}")
        };
        for (leaving, next) in [(first, 3), (second, 4)] {
            dispatcher.leave(leaving);
            assert_eq!((dispatcher.next(), dispatcher.next()), (Some(next), None));
        }
    }

    #[test]
    fn idle_seats_are_borrowed_within_both_limits() {
        for (borrowable, expected) in [(0, 2), (3, 5), (100, 6)] {
            let mut dispatcher = dispatcher(
                Limits { nominal: 2, borrowable, ..Limits::default() },
                Limits { nominal: 10, lendable: 4, ..Limits::default() },
            );
            let mut seats =
                |level| (0..20).filter(|_| matches!(dispatcher.arrive(level, 0, 1, 0), Arrival::Seated(_))).count();
            assert_eq!((seats("a"), seats("b")), (expected, 10));
        }
    }
}
