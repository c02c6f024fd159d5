//! ImageLocality: prefers nodes that already have a pod's images, weighted by their size.

use super::{CycleContext, MAX_SCORE, PLAIN, Plugin, Score, score_each};

const MIB: i64 = 1024 * 1024;
/// A total image size up to this scores zero, in bytes.
const LEAST_BYTES: i64 = 23 * MIB;
/// What one container's image counts at most, in bytes.
const MOST_BYTES: i64 = 1_000 * MIB;

pub(super) const PLUGIN: Plugin = Plugin { name: "ImageLocality", score: Some(Score { weight: 1, score }), ..PLAIN };

/// An image that few nodes have counts less, so that pods do not pile up on those nodes.
fn score(context: &CycleContext<'_>, nodes: &[usize], scores: &mut [i64]) -> bool {
    let (snapshot, images) = (context.snapshot, &context.pod.rules.images);
    let all = snapshot.nodes().len() as i64;
    let known: Vec<(&str, i64)> =
        images.iter().map(|image| (&**image, snapshot.nodes_with(image) as i64)).filter(|(_, on)| *on > 0).collect();
    if known.is_empty() {
        return false;
    }
    let most = MOST_BYTES * images.len() as i64;
    score_each(context, nodes, scores, |node| {
        let here = known.iter().filter_map(|(image, on)| node.spec.images.get(*image).map(|bytes| bytes * on / all));
        let bytes = here.sum::<i64>().clamp(LEAST_BYTES, most);
        MAX_SCORE * (bytes - LEAST_BYTES) / (most - LEAST_BYTES)
    });
    true
}

#[cfg(test)]
mod tests {
    use super::super::testing::scores;
    use super::*;
    use crate::fixtures::{cluster, node, pod};
    use serde_json::json;

    #[test]
    fn nodes_that_have_the_image_are_better() {
        let image = |name: &str| pod("p").spec("containers", json!([{"name": "c", "image": name}]));
        let all = cluster([
            (node("n1").image("large:latest", 2_000 * MIB), vec![]),
            (node("n2").image("small:latest", 10 * MIB), vec![]),
        ]);
        assert_eq!(scores(&PLUGIN, &all, &image("large")), [100, 0]);
        assert_eq!(scores(&PLUGIN, &all, &image("small")), [0, 0]);
        assert_eq!(scores(&PLUGIN, &all, &image("other")), Vec::<i64>::new());
    }
}
