//! Lists the chunks of an image, and lays them out as an archive for `docker load`. Pure.

use serde::{Deserialize, Serialize};
use serde_json::json;
use std::io;

const BLOCK_BYTES: u64 = 512;
const CONFIG_FILE: &str = "config.json";

/// A file of an image.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Blob {
    pub bytes: u64,
    pub chunks: Vec<String>,
}

/// One image for one architecture. It has no name, so a further tag costs nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub(super) config: Blob,
    pub(super) layers: Vec<Blob>,
}

/// A section of an archive.
pub enum Part {
    /// A header, padding or the list of images.
    Literal(Vec<u8>),
    /// The chunk with this digest.
    Chunk(String),
}

impl Manifest {
    /// The digests of its chunks, which may repeat.
    pub fn chunks(&self) -> impl Iterator<Item = &String> {
        self.layers.iter().chain([&self.config]).flat_map(|blob| &blob.chunks)
    }

    /// An archive with this image under `name`, which both of Docker's image stores read.
    pub fn archive(&self, name: &str) -> io::Result<Vec<Part>> {
        let layer_files: Vec<String> = (0..self.layers.len()).map(|index| format!("{index}.tar")).collect();
        let mut parts = Vec::new();
        for (file, blob) in
            layer_files.iter().map(String::as_str).zip(&self.layers).chain([(CONFIG_FILE, &self.config)])
        {
            append(&mut parts, file, blob.bytes, blob.chunks.iter().cloned().map(Part::Chunk).collect())?;
        }
        // Last, so that an archive that breaks off names no image.
        let list = json!([{"Config": CONFIG_FILE, "RepoTags": [name], "Layers": layer_files}]).to_string();
        append(&mut parts, "manifest.json", list.len() as u64, vec![Part::Literal(list.into_bytes())])?;
        parts.push(zeroes(2 * BLOCK_BYTES));
        Ok(parts)
    }
}

fn append(parts: &mut Vec<Part>, file: &str, bytes: u64, content: Vec<Part>) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_path(file)?;
    header.set_mode(0o644);
    header.set_size(bytes);
    header.set_cksum();
    parts.push(Part::Literal(header.as_bytes().to_vec()));
    parts.extend(content);
    parts.push(zeroes((BLOCK_BYTES - bytes % BLOCK_BYTES) % BLOCK_BYTES));
    Ok(())
}

fn zeroes(bytes: u64) -> Part {
    Part::Literal(vec![0; bytes as usize])
}
