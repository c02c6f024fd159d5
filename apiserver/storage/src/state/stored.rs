//! An object in memory, plain or compressed. Pods and Events are most of a large cluster, and each differs little from
//! its neighbours, so LZ4 with a neighbour as the dictionary leaves a fraction of it.

use super::Object;
use crate::store::layout;
use kubus_proto::typed;
use std::sync::{Arc, OnceLock};

/// Larger objects stay plain, in bytes. LZ4 cannot use more than this of a dictionary.
const SIZE_LIMIT: usize = 64 << 10;
/// Number of objects that share a dictionary at most, so that it stays similar to them.
const DICTIONARY_USES: usize = 64;

/// An object that may be compressed.
#[derive(Clone, Debug)]
pub struct Stored(Form);

#[derive(Clone, Debug)]
enum Form {
    Plain(Arc<Object>),
    Compressed(Arc<Compressed>),
}

#[derive(Debug)]
struct Compressed {
    revision: u64,
    checksum: u32,
    /// Size before compression, in bytes.
    size: u32,
    /// See [`Object::size`].
    object_size: u32,
    dictionary: Arc<[u8]>,
    block: Box<[u8]>,
    /// The copy that [`Stored::borrow`] returns.
    borrowed: OnceLock<Arc<Object>>,
}

impl Compressed {
    fn decompress(&self) -> Arc<Object> {
        let row = lz4_flex::block::decompress_with_dict(&self.block, self.size as usize, &self.dictionary);
        match row.ok().and_then(|row| typed::msgpack::from_slice(&row).ok()) {
            Some(object) => Arc::new(object),
            // Going on without the object would make this replica diverge.
            None => unreachable!("the object of revision {} is damaged in memory", self.revision),
        }
    }
}

impl From<Arc<Object>> for Stored {
    fn from(object: Arc<Object>) -> Self {
        Self(Form::Plain(object))
    }
}

impl Stored {
    /// The object's revision, without decompressing it.
    pub fn revision(&self) -> u64 {
        match &self.0 {
            Form::Plain(object) => object.revision,
            Form::Compressed(compressed) => compressed.revision,
        }
    }

    /// About the object's encoded size in bytes, without decompressing it.
    pub fn encoded_size(&self) -> usize {
        match &self.0 {
            Form::Plain(object) => object.bytes.len(),
            Form::Compressed(compressed) => compressed.size as usize,
        }
    }

    /// See [`Object::checksum`].
    pub(super) fn checksum(&self) -> u32 {
        match &self.0 {
            Form::Plain(object) => object.checksum(),
            Form::Compressed(compressed) => compressed.checksum,
        }
    }

    /// See [`Object::size`]. It is the size before compression, so the quota also limits decompressed copies.
    pub(crate) fn size(&self) -> u64 {
        match &self.0 {
            Form::Plain(object) => object.size(),
            Form::Compressed(compressed) => compressed.object_size.into(),
        }
    }

    /// The object. Decompressing takes a few microseconds.
    pub fn load(&self) -> Arc<Object> {
        match &self.0 {
            Form::Plain(object) => object.clone(),
            Form::Compressed(compressed) => {
                compressed.borrowed.get().cloned().unwrap_or_else(|| compressed.decompress())
            }
        }
    }

    /// Like [`Stored::load`], but the decompressed copy stays in memory until the object is compressed again.
    pub(super) fn borrow(&self) -> &Arc<Object> {
        match &self.0 {
            Form::Plain(object) => object,
            Form::Compressed(compressed) => compressed.borrowed.get_or_init(|| compressed.decompress()),
        }
    }

    /// The object, if it is in memory uncompressed.
    pub(super) fn plain(&self) -> Option<&Arc<Object>> {
        match &self.0 {
            Form::Plain(object) => Some(object),
            Form::Compressed(compressed) => compressed.borrowed.get(),
        }
    }
}

/// Compresses a sequence of similar objects.
#[derive(Clone, Debug, Default)]
pub(super) struct Compressor {
    dictionary: Arc<[u8]>,
    uses_left: usize,
}

impl Compressor {
    /// Returns `None` for an object above [`SIZE_LIMIT`].
    pub fn compress(&mut self, object: &Object) -> Option<Stored> {
        let row = (object.bytes.len() <= SIZE_LIMIT).then(|| layout::encode(object))?;
        let shared = (self.uses_left > 0).then(|| lz4_flex::block::compress_with_dict(&row, &self.dictionary));
        let block = shared.filter(|block| block.len() <= row.len() / 2).unwrap_or_else(|| {
            *self = Self { dictionary: row.as_slice().into(), uses_left: DICTIONARY_USES };
            lz4_flex::block::compress_with_dict(&row, &self.dictionary)
        });
        self.uses_left -= 1;
        Some(Stored(Form::Compressed(Arc::new(Compressed {
            revision: object.revision,
            checksum: object.checksum(),
            size: u32::try_from(row.len()).ok()?,
            object_size: u32::try_from(object.size()).ok()?,
            dictionary: self.dictionary.clone(),
            // A copy, because the allocator may keep a shrunk vector at its old size.
            block: block.as_slice().into(),
            borrowed: OnceLock::new(),
        }))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Draft;
    use proptest::prelude::*;
    use serde_json::json;

    fn pod(number: u64, note: &str) -> Object {
        let env: Vec<_> =
            (0..40_u64).map(|i| json!({"name": format!("V{i}"), "value": i.pow(9).to_string()})).collect();
        let pod = json!({
            "metadata": {"name": format!("web-{number}"), "uid": number.to_string(), "annotations": {"note": note}},
            "spec": {"nodeName": format!("node-{number}"), "containers": [{"name": "web", "env": env}]},
        });
        Draft::encode(&kubus_proto::kinds::pod::ROW, &pod).expect("encodes").complete(number)
    }

    proptest! {
        #[test]
        fn any_sequence_comes_back(notes in prop::collection::vec("a{0,9}|.{0,2000}", 0..8)) {
            let mut compressor = Compressor::default();
            let pods: Vec<Object> = (1..).zip(&notes).map(|(number, note)| pod(number, note)).collect();
            let all: Vec<Stored> = pods.iter().map(|pod| compressor.compress(pod).expect("is small")).collect();
            for (pod, stored) in pods.iter().zip(all) {
                let loaded = stored.load();
                prop_assert_eq!((&*loaded, stored.revision(), stored.checksum()), (pod, pod.revision, pod.checksum()));
                prop_assert!(stored.plain().is_none());
                prop_assert_eq!(&**stored.borrow(), pod);
            }
        }
    }

    #[test]
    fn similar_objects_share_a_dictionary_and_large_ones_stay_plain() {
        let (mut compressor, mut plain, mut kept) = (Compressor::default(), 0, 0);
        for pod in (1..200).map(|number| pod(number, "")) {
            let Some(Stored(Form::Compressed(compressed))) = compressor.compress(&pod) else { panic!("it is plain") };
            let is_first_use = compressor.uses_left + 1 == DICTIONARY_USES;
            kept += compressed.block.len() + if is_first_use { compressed.dictionary.len() } else { 0 };
            plain += pod.bytes.len();
        }
        assert!(kept < plain / 5, "{kept} of {plain} bytes");
        assert!(compressor.compress(&pod(1, &"x".repeat(SIZE_LIMIT))).is_none());
    }
}
