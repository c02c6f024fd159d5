//! Finds the images in an archive of `docker save`, in Docker's layout or that of OCI.

use super::manifest::{Blob, Manifest};
use super::spool::Spool;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read};

/// A larger file is not read as JSON.
const DOCUMENT_LIMIT_BYTES: u64 = 4 << 20;
const FILES_LIMIT: usize = 100_000;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
/// Those of xz and bzip2.
const UNSUPPORTED_MAGIC: [&[u8]; 2] = [b"\xfd7zXZ\0", b"BZh"];
/// Either annotation in an index may have an image's name. The second often has only its tag.
const NAME_ANNOTATIONS: [&str; 2] = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

/// One name of an image for one platform, with all its layers.
#[derive(Clone, Debug, Default)]
pub struct SavedImage {
    /// As the archive spells it.
    pub name: String,
    /// As in `amd64`.
    pub architecture: String,
    /// As in `v3`; mostly empty.
    pub variant: String,
    /// The digest of its configuration, then that of its entry in the index, if any.
    pub ids: Vec<String>,
    /// The chunks of its [`Manifest`].
    pub manifest: Vec<String>,
    /// Those and all its other chunks.
    pub chunks: BTreeSet<String>,
}

/// Reads `input` into `spool`.
pub fn read_archive(input: &mut dyn Read, spool: &mut Spool) -> io::Result<Vec<SavedImage>> {
    let mut files = Files { spool, digests: BTreeMap::new(), blobs: BTreeMap::new() };
    let mut input = BufReader::new(input);
    let start = input.fill_buf()?;
    if UNSUPPORTED_MAGIC.iter().any(|magic| start.starts_with(magic)) {
        return Err(io::Error::other("it is compressed with xz or bzip2; decompress it first"));
    }
    let mut archive = tar::Archive::new(decompressed(&mut input)?);
    // The library's errors quote the file's bytes.
    let damaged = |_| io::Error::other("it is not a complete archive of `docker save`");
    for (count, entry) in archive.entries()?.enumerate() {
        if count == FILES_LIMIT {
            return Err(io::Error::other(format!(
                "it has over {FILES_LIMIT} files, so `docker save` did not write it"
            )));
        }
        let mut entry = entry.map_err(damaged)?;
        let path = entry.path()?.to_string_lossy().trim_start_matches("./").to_owned();
        let (digest, blob) = files.spool.add(&mut decompressed(&mut entry)?)?;
        files.digests.insert(path, digest.clone());
        files.blobs.insert(digest, blob);
    }
    // This checks a compressed archive's checksum, and lets the writer of a pipe finish.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    files.images()
}

fn decompressed<'a>(input: &'a mut dyn Read) -> io::Result<Box<dyn Read + 'a>> {
    let mut start = Vec::new();
    (&mut *input).take(ZSTD_MAGIC.len() as u64).read_to_end(&mut start)?;
    let input = io::Cursor::new(start.clone()).chain(input);
    Ok(if start.starts_with(GZIP_MAGIC) {
        Box::new(flate2::read::MultiGzDecoder::new(input))
    } else if start == ZSTD_MAGIC {
        Box::new(zstd::Decoder::new(input)?)
    } else {
        Box::new(input)
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The files of one archive.
struct Files<'a> {
    spool: &'a mut Spool,
    /// By path.
    digests: BTreeMap<String, String>,
    /// By the digest of their uncompressed content, which is how a configuration names its layers.
    blobs: BTreeMap<String, Blob>,
}

impl Files<'_> {
    fn digest_at(&self, path: &str) -> String {
        self.digests.get(path.trim_start_matches("./")).cloned().unwrap_or_default()
    }

    /// Null if the file is missing or no JSON.
    fn document(&self, digest: &str) -> io::Result<Value> {
        let blob = self.blobs.get(digest).filter(|blob| blob.bytes <= DOCUMENT_LIMIT_BYTES);
        let chunks = blob.iter().flat_map(|blob| &blob.chunks).map(|chunk| self.spool.read(chunk));
        Ok(serde_json::from_slice(&chunks.collect::<io::Result<Vec<_>>>()?.concat()).unwrap_or_default())
    }

    fn images(&mut self) -> io::Result<Vec<SavedImage>> {
        let list = self.document(&self.digest_at("manifest.json"))?;
        let index = self.document(&self.digest_at("index.json"))?;
        let unnamed =
            || io::Error::other("an image in it has no tag; give it one with `docker tag`, and use that name");
        let incomplete = |name: &str| {
            io::Error::other(format!("a layer of {name} is missing or damaged, or it is not for Linux; save it again"))
        };
        let mut images = Vec::new();
        for entry in items(&index["manifests"]) {
            let mut names = NAME_ANNOTATIONS.iter().map(|key| text(&entry["annotations"][key]));
            let Some(name) = names.find(|name| name.contains(':') && !name.contains('@')) else { continue };
            let found = self.platforms(name, text(&entry["digest"]))?;
            if found.is_empty() && list.is_null() {
                return Err(incomplete(name));
            }
            images.extend(found);
        }
        for entry in items(&list) {
            let config = self.digest_at(text(&entry["Config"]));
            for name in items(&entry["RepoTags"]).map(text) {
                images.push(self.image(name, &config)?.ok_or_else(|| incomplete(name))?);
            }
            if !images.iter().any(|image| image.ids.contains(&config)) {
                return Err(unnamed());
            }
        }
        match images.is_empty() {
            true if index.is_null() => Err(io::Error::other("it has no manifest.json; write it with `docker save`")),
            true => Err(unnamed()),
            false => Ok(images),
        }
    }

    /// The images below an entry of the index. It also lists platforms that were not saved.
    fn platforms(&mut self, name: &str, root: &str) -> io::Result<Vec<SavedImage>> {
        let mut images = Vec::new();
        let mut visited = BTreeSet::new();
        let mut pending = std::collections::VecDeque::from([root.to_owned()]);
        while let Some(digest) = pending.pop_front() {
            let document = self.document(&digest)?;
            let children = items(&document["manifests"]).map(|child| text(&child["digest"]).to_owned());
            pending.extend(children.filter(|child| visited.insert(child.clone())));
            if let Some(mut image) = self.image(name, text(&document["config"]["digest"]))? {
                image.ids.push(root.to_owned());
                images.push(image);
            }
        }
        Ok(images)
    }

    /// `None` if the image is incomplete, or something else, such as a build's attestation.
    fn image(&mut self, name: &str, id: &str) -> io::Result<Option<SavedImage>> {
        let document = self.document(id)?;
        let layers = items(&document["rootfs"]["diff_ids"]).map(|layer| self.blobs.get(text(layer)).cloned()).collect();
        let config = self.blobs.get(id).filter(|_| document["os"] == "linux").cloned();
        let (Some(config), Some(layers)) = (config, layers) else { return Ok(None) };
        let manifest = Manifest { config, layers };
        let (_, stored) = self.spool.add(&mut serde_json::to_vec(&manifest)?.as_slice())?;
        Ok(Some(SavedImage {
            name: name.to_owned(),
            architecture: text(&document["architecture"]).to_owned(),
            variant: text(&document["variant"]).to_owned(),
            ids: vec![id.to_owned()],
            chunks: manifest.chunks().chain(&stored.chunks).cloned().collect(),
            manifest: stored.chunks,
        }))
    }
}
