//! The placement decision: how many of a workload's replicas each cluster runs.

use kubus_proto::internal::sort::SharedSort;
use kubus_proto::pod_resources::Amounts;

/// A cluster, for one workload.
#[derive(Clone, Copy, Debug, Default)]
pub struct Site {
    /// 0 if it is not selected or has failed.
    pub weight: u64,
    /// The replicas of its copy, and how many of them are available. Both are 0 if it is unreachable.
    pub current: u64,
    pub available: u64,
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
    order.shared_sort_by_key(|index| std::cmp::Reverse(exact(*index) % total));
    let rest = desired - shares.iter().sum::<u64>();
    order.into_iter().take(rest as usize).for_each(|index| shares[index] += 1);
    shares
}

/// The replica counts to write now. A cluster keeps available replicas above its target while others lack theirs.
pub fn step(desired: u64, sites: &[Site], targets: &[u64]) -> Vec<u64> {
    let available = |site: &Site| site.available.min(site.current);
    let secured: u64 = sites.iter().zip(targets).map(|(site, target)| available(site).min(*target)).sum();
    let mut missing = desired.saturating_sub(secured);
    let counts = sites.iter().zip(targets).map(|(site, target)| {
        let kept = available(site).saturating_sub(*target).min(missing);
        missing -= kept;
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
    use rand::{Rng, SeedableRng};

    #[test]
    fn replicas_reach_their_weights_and_never_drop_below_the_desired_count() {
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut site = |_| {
                let current = random.random_range(0..20);
                Site { weight: random.random_range(0..5), current, available: random.random_range(0..=current) }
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
            for _ in 0..=desired {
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
    fn single_replicas_of_different_workloads_go_to_different_clusters() {
        let sites = [1, 0, 1].map(|weight| Site { weight, ..Site::default() });
        assert_eq!([0, 1].map(|offset| targets(1, &sites, offset)), [[1, 0, 0], [0, 0, 1]]);
    }
}
