//! Pods at rest. A decoded pod takes over 10 kB, so the cache keeps them encoded and compressed against another pod with
//! the same labels, and decodes those that a controller reads.

use crate::{object, pods};
use k8s_openapi::api::core::v1::Pod;
use kubus_client::stored;
use kubus_proto::codec;
use kubus_proto::rng::HashMap;
use kubus_proto::storage::HOSTNAME;
use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// Recently read pods stay decoded: at least this many, and at most twice as many.
const DECODED_COUNT: usize = 4_096;
/// Number of templates below which unused ones are not looked for.
const TEMPLATES_FLOOR: usize = 256;

type Labels = BTreeMap<String, String>;

/// What the pods with one set of labels share.
#[derive(Debug)]
struct Template {
    labels: Arc<Labels>,
    /// The first of them, encoded.
    dictionary: Box<[u8]>,
}

/// One version of a pod, with the facts that controllers filter by before they decode it.
#[derive(Debug)]
pub(crate) struct PackedPod {
    id: u64,
    template: Arc<Template>,
    compressed: Box<[u8]>,
    pub revision: u64,
    pub is_deleting: bool,
    pub is_finished: bool,
    /// Whether it has a volume that is a PersistentVolumeClaim, ephemeral or not.
    pub has_claims: bool,
    /// Whether it may keep other pods from nodes besides its own.
    pub has_wide_anti_affinity: bool,
}

impl PackedPod {
    pub fn labels(&self) -> &Labels {
        &self.template.labels
    }

    /// Decodes it without keeping the result.
    pub fn decode(&self) -> Arc<Pod> {
        let bytes = decompress_size_prepended_with_dict(&self.compressed, &self.template.dictionary);
        // A value may not survive encoding, such as a time before the year 0. This decoder drops it.
        Arc::new(stored::decode(&bytes.expect("compressed by this process")).expect("encoded from a Pod"))
    }
}

fn has_wide_anti_affinity(pod: &Pod) -> bool {
    let rules = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref()?.pod_anti_affinity.as_ref());
    let terms = rules.and_then(|rules| rules.required_during_scheduling_ignored_during_execution.as_ref());
    terms.into_iter().flatten().any(|term| term.topology_key != HOSTNAME)
}

/// Packs pods, and keeps the recently read ones decoded.
#[derive(Debug, Default)]
pub(super) struct Packer {
    next_id: u64,
    templates: HashMap<Arc<Labels>, Weak<Template>>,
    /// The number of templates at which the unused ones are dropped.
    templates_limit: usize,
    /// Decoded pods by id. When the first map is full, it replaces the second.
    decoded: Mutex<[HashMap<u64, Arc<Pod>>; 2]>,
}

impl Packer {
    pub fn pack(&mut self, pod: &Pod) -> PackedPod {
        let bytes = codec::encode(pod).expect("a Pod has no shape that MessagePack lacks");
        let template = self.template(pod.metadata.labels.as_ref().unwrap_or(&Labels::new()), &bytes);
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        self.next_id += 1;
        PackedPod {
            id: self.next_id,
            // A copy, because shrinking an allocation in place may not free the rest.
            compressed: compress_prepend_size_with_dict(&bytes, &template.dictionary).as_slice().into(),
            template,
            revision: object::revision(&pod.metadata),
            is_deleting: object::is_deleting(&pod.metadata),
            is_finished: pods::is_finished(pod),
            has_claims: volumes.any(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some()),
            has_wide_anti_affinity: has_wide_anti_affinity(pod),
        }
    }

    fn template(&mut self, labels: &Labels, bytes: &[u8]) -> Arc<Template> {
        if let Some(template) = self.templates.get(labels).and_then(Weak::upgrade) {
            return template;
        }
        if self.templates.len() >= self.templates_limit {
            self.templates.retain(|_, template| template.strong_count() > 0);
            self.templates_limit = TEMPLATES_FLOOR.max(2 * self.templates.len());
        }
        let template = Arc::new(Template { labels: Arc::new(labels.clone()), dictionary: bytes.into() });
        self.templates.insert(template.labels.clone(), Arc::downgrade(&template));
        template
    }

    /// The decoded pod, which is kept for the next read.
    pub fn read(&self, packed: &PackedPod) -> Arc<Pod> {
        if let Some(pod) = self.decoded()[0].get(&packed.id) {
            return pod.clone();
        }
        let pod = self.take(packed).unwrap_or_else(|| packed.decode());
        self.keep(packed, pod.clone());
        pod
    }

    /// Removes the decoded pod, if it is kept.
    pub fn take(&self, packed: &PackedPod) -> Option<Arc<Pod>> {
        self.decoded().iter_mut().find_map(|pods| pods.remove(&packed.id))
    }

    /// Keeps the decoded form of `packed`.
    pub fn keep(&self, packed: &PackedPod, pod: Arc<Pod>) {
        let [recent, older] = &mut *self.decoded();
        recent.insert(packed.id, pod);
        if recent.len() >= DECODED_COUNT {
            *older = std::mem::take(recent);
        }
    }

    fn decoded(&self) -> MutexGuard<'_, [HashMap<u64, Arc<Pod>>; 2]> {
        self.decoded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::informer::populated::populated;

    #[test]
    fn every_field_survives_and_a_similar_pod_is_small() {
        let (mut packer, mut pod) = (Packer::default(), populated::<Pod>());
        for pod in [&pod, &Pod::default()] {
            assert_eq!(*packer.pack(pod).decode(), *pod);
        }
        let _first = packer.pack(&pod);
        pod.metadata.name = Some("another".to_owned());
        let second = packer.pack(&pod);
        assert_eq!(*second.decode(), pod);
        assert!(second.compressed.len() < second.template.dictionary.len() / 10, "{}", second.compressed.len());
    }

    #[test]
    fn a_pod_with_an_extreme_time_is_still_decoded() {
        for time in ["0000-01-01T00:00:00+01:00", "-009000-01-01T00:00:00Z", "9999-12-30T00:00:00Z"] {
            let pod = serde_json::json!({"metadata": {"name": "a"}, "status": {"phase": "Running", "startTime": time}});
            let decoded = Packer::default().pack(&stored::from_value(&pod).expect("a pod")).decode();
            assert_eq!((object::name(&decoded.metadata), pods::phase(&decoded)), ("a", "Running"), "{time}");
        }
    }

    #[test]
    fn decoded_pods_and_unused_templates_are_bounded() {
        let (mut packer, mut pod) = (Packer::default(), Pod::default());
        for number in 0..3 * DECODED_COUNT {
            pod.metadata.labels = Some([("number".to_owned(), number.to_string())].into());
            let packed = packer.pack(&pod);
            assert!(Arc::ptr_eq(&packer.read(&packed), &packer.read(&packed)));
        }
        assert!(packer.decoded().iter().map(HashMap::len).sum::<usize>() <= 2 * DECODED_COUNT);
        assert!(packer.templates.len() <= TEMPLATES_FLOOR);
    }
}
