//! The placement decision: how many of a workload's replicas each cluster runs.

use kubus_proto::pod_resources::Amounts;

/// A cluster, for one workload.
#[derive(Clone, Copy, Debug, Default)]
pub struct Site {
    /// 0 if it is not selected or has failed.
    pub weight: u64,
    /// Whether the policy gives it the weight 0, so that it runs only what no other site can.
    pub is_standby: bool,
    /// The replicas of its copy, and how many of them are available. Both are 0 if it is unreachable.
    pub current: u64,
    pub available: u64,
    /// How many of the others it has been unable to create or schedule.
    pub unschedulable: u64,
    /// False while a write is under way, which may take its pods away.
    pub is_settled: bool,
}

/// For each site, the replicas that it should run now, and those beyond them that it cannot schedule.
pub fn counts(desired: u64, sites: &[Site], offset: usize) -> Vec<(u64, u64)> {
    let by_weight = targets(desired, sites, offset);
    let feasible = reschedule(&by_weight, sites, offset);
    let lacks_room =
        |(site, share): (&Site, &u64)| site.unschedulable > 0 && site.current - site.unschedulable < *share;
    let has_overflow = sites.iter().zip(&by_weight).any(lacks_room);
    let counts = step(desired, sites, &feasible).into_iter().enumerate().map(|(index, count)| {
        let site = &sites[index];
        // Without a pending pod, a full site would seem to have room again.
        let probe = if has_overflow && site.unschedulable > 0 { site.current.min(feasible[index] + 1) } else { 0 };
        (count, by_weight[index].max(probe).saturating_sub(count))
    });
    counts.collect()
}

/// Gives the replicas that a site cannot schedule to the others, as far as they have room.
fn reschedule(by_weight: &[u64], sites: &[Site], offset: usize) -> Vec<u64> {
    let limit = |site: &Site| (site.unschedulable > 0).then(|| site.current - site.unschedulable);
    let mut shares: Vec<u64> = sites
        .iter()
        .zip(by_weight)
        .map(|(site, share)| limit(site).map_or(*share, |limit| limit.min(*share)))
        .collect();
    let mut rest = by_weight.iter().sum::<u64>() - shares.iter().sum::<u64>();
    for is_standby in [false, true] {
        let weight = |site: &Site| if is_standby { u64::from(site.is_standby) } else { site.weight };
        for (site, share) in sites.iter().zip(&mut shares).filter(|(site, _)| weight(site) > 0) {
            let more = limit(site).map_or(0, |limit| (limit - *share).min(rest));
            *share += more;
            rest -= more;
        }
        let open: Vec<Site> =
            sites.iter().map(|site| Site { weight: limit(site).map_or(weight(site), |_| 0), ..*site }).collect();
        for (share, more) in shares.iter_mut().zip(targets(rest, &open, offset)) {
            *share += more;
            rest -= more;
        }
    }
    // What fits nowhere stays pending where it was.
    for (share, first) in shares.iter_mut().zip(by_weight) {
        let more = first.saturating_sub(*share).min(rest);
        *share += more;
        rest -= more;
    }
    shares
}

/// Divides by largest remainder. `offset` spreads the remainders of different workloads over the clusters.
pub fn targets(desired: u64, sites: &[Site], offset: usize) -> Vec<u64> {
    let total: u128 = sites.iter().map(|site| u128::from(site.weight)).sum();
    if total == 0 {
        return vec![0; sites.len()];
    }
    let exact = |index: usize| u128::from(desired) * u128::from(sites[index].weight);
    let mut shares: Vec<u64> = (0..sites.len()).map(|index| (exact(index) / total) as u64).collect();
    let mut order: Vec<usize> = (0..sites.len()).filter(|index| sites[*index].weight > 0).collect();
    let turn = offset % order.len();
    order.rotate_left(turn);
    order.sort_by_key(|index| std::cmp::Reverse(exact(*index) % total));
    let rest = desired - shares.iter().sum::<u64>();
    order.into_iter().take(rest as usize).for_each(|index| shares[index] += 1);
    shares
}

/// The replica counts to write now. A cluster keeps replicas above its target while others lack theirs.
fn step(desired: u64, sites: &[Site], targets: &[u64]) -> Vec<u64> {
    let available = |site: &Site| site.available.min(site.current);
    let settled = sites.iter().zip(targets).filter(|(site, _)| site.is_settled);
    let secured: u64 = settled.map(|(site, target)| available(site).min(*target)).sum();
    let mut missing = desired.saturating_sub(secured);
    let counts = sites.iter().zip(targets).map(|(site, target)| {
        // Also those that are starting, since they may be available by now.
        let kept = (site.current - site.unschedulable).saturating_sub(*target).min(missing);
        missing -= if site.is_settled { available(site).saturating_sub(*target).min(kept) } else { 0 };
        target + kept
    });
    counts.collect()
}

/// How many pods with these requests fit on the nodes.
pub fn room(free: &[Amounts], requests: &Amounts) -> u64 {
    let on_node = |free: &Amounts| {
        let left = |name: &str| free.get(name).map_or(0, |amount| amount.milli_value().max(0));
        let needs =
            requests.iter().map(|(name, amount)| (name.as_str(), amount.milli_value())).chain([("pods", 1_000)]);
        needs.filter_map(|(name, need)| left(name).checked_div(need)).min().unwrap_or(0).unsigned_abs()
    };
    free.iter().map(on_node).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn replicas_reach_their_weights_and_never_drop_below_the_desired_count() {
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut site = |_| {
                let current = random.random_range(0..20);
                let weight = random.random_range(0..5);
                Site {
                    weight,
                    current,
                    available: random.random_range(0..=current),
                    unschedulable: 0,
                    is_standby: false,
                    is_settled: true,
                }
            };
            let mut sites: Vec<Site> = (0..1 + seed % 5).map(&mut site).collect();
            sites[0].weight += 1;
            let (desired, total) = (random.random_range(0..40), sites.iter().map(|site| site.weight).sum::<u64>());
            let targets = targets(desired, &sites, seed as usize);
            assert_eq!(targets.iter().sum::<u64>(), desired, "seed {seed}");
            for (site, target) in sites.iter().zip(&targets) {
                assert!((target * total).abs_diff(desired * site.weight) < total, "seed {seed}");
            }
            let available = |sites: &[Site]| sites.iter().map(|site| site.available).sum::<u64>().min(desired);
            // One pod starts in each round, and it may be one that is to go.
            for _ in 0..=desired + sites.iter().map(|site| site.current).sum::<u64>() {
                let (before, counts) = (available(&sites), step(desired, &sites, &targets));
                for (site, count) in sites.iter_mut().zip(counts) {
                    (site.current, site.available) = (count, site.available.min(count));
                }
                assert!(available(&sites) >= before, "seed {seed}");
                sites
                    .iter_mut()
                    .find(|site| site.available < site.current)
                    .into_iter()
                    .for_each(|site| site.available += 1);
            }
            assert_eq!(sites.iter().map(|site| site.current).collect::<Vec<_>>(), targets, "seed {seed}");
        }
    }

    #[test]
    fn unschedulable_replicas_go_where_there_is_room_and_return() {
        let mut current = [0_u64; 3];
        for (room, expected) in [
            ([1, 9, 9], [(1, 2), (4, 0), (4, 0)]),
            ([1, 3, 9], [(1, 2), (3, 1), (5, 0)]),
            ([1, 3, 4], [(2, 1), (3, 1), (4, 1)]),
            ([1, 3, 3], [(3, 0), (3, 1), (3, 1)]),
            ([9, 9, 9], [(3, 0); 3]),
        ] {
            let mut seen = Vec::new();
            for _ in 0..6 {
                let sites = [0, 1, 2].map(|index| {
                    let available = current[index].min(room[index]);
                    let unschedulable = current[index] - available;
                    Site {
                        weight: 1,
                        current: current[index],
                        available,
                        unschedulable,
                        is_standby: false,
                        is_settled: true,
                    }
                });
                let next = counts(9, &sites, 0);
                current = [0, 1, 2].map(|index| next[index].0 + next[index].1);
                seen.push(next);
            }
            assert_eq!(seen[4..], [expected; 2], "{room:?}");
        }
    }

    #[test]
    fn single_replicas_of_different_workloads_go_to_different_clusters() {
        let sites = [1, 0, 1].map(|weight| Site { weight, ..Site::default() });
        assert_eq!([0, 1].map(|offset| targets(1, &sites, offset)), [[1, 0, 0], [0, 0, 1]]);
    }
}
