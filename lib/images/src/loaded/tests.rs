//! Archives on their way from a workstation to a node's Docker daemon.

use super::*;
use serde_json::{Value, json};
use std::io::{self, ErrorKind};
use std::time::{Duration, SystemTime};

fn id(data: &[u8]) -> String {
    format!("sha256:{}", digest(data))
}

fn noise(bytes: u32) -> Vec<u8> {
    let block = |index: u32| ring::digest::digest(&ring::digest::SHA512, &index.to_le_bytes()).as_ref().to_vec();
    (0..bytes / 64).map(block).collect::<Vec<_>>().concat()
}

fn encoded(value: Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn config(architecture: &str, layer: &[u8]) -> Vec<u8> {
    encoded(json!({"os": "linux", "architecture": architecture, "rootfs": {"diff_ids": [id(layer)]}}))
}

fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, data) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(data.len() as u64);
        builder.append_data(&mut header, name, *data).expect("an entry");
    }
    builder.into_inner().expect("an archive")
}

fn saved(tags: &[&str], layer: &[u8]) -> Vec<u8> {
    let list = encoded(json!([{"Config": "c", "RepoTags": tags}]));
    tar(&[("l", layer), ("c", &config("amd64", layer)), ("manifest.json", &list)])
}

fn read(mut archive: &[u8]) -> io::Result<(Vec<SavedImage>, Spool)> {
    let mut spool = Spool::new(tempfile::tempfile()?);
    Ok((read_archive(&mut archive, &mut spool)?, spool))
}

/// Returns the image and the bytes that the store lacked.
fn upload(store: &ChunkStore, archive: &[u8]) -> io::Result<(SavedImage, usize)> {
    let (mut images, spool) = read(archive)?;
    let mut sent = 0;
    for digest in store.missing(images[0].chunks.clone())? {
        let packed = pack(&spool.read(&digest)?)?;
        store.put(&digest, &packed)?;
        sent += packed.len();
    }
    Ok((images.remove(0), sent))
}

#[test]
fn insertion_costs_only_nearby_chunks_and_a_sweep_keeps_the_shared_ones() -> io::Result<()> {
    let directory = tempfile::tempdir()?;
    let store = ChunkStore::new(directory.path().to_owned());
    let mut layer = noise(4 << 20);
    let (old, _) = upload(&store, &saved(&["shop:1"], &layer))?;
    assert_eq!(upload(&store, &pack(&saved(&["shop:2"], &layer))?)?.1, 0);
    layer.insert(1 << 20, 7);
    let (new, sent) = upload(&store, &saved(&["shop:1"], &layer))?;
    assert!(sent < 600_000, "{sent}");

    store.sweep(&[], SystemTime::UNIX_EPOCH)?;
    assert!(store.missing(old.chunks.clone())?.is_empty());
    store.sweep(std::slice::from_ref(&new.manifest), SystemTime::now() + Duration::from_secs(1))?;
    assert_eq!(store.missing(old.chunks.clone())?, Vec::from_iter(&old.chunks - &new.chunks));
    let mut archive = Vec::new();
    for part in store.manifest(&new.manifest)?.archive("shop:1")? {
        archive.extend(match part {
            Part::Literal(data) => data,
            Part::Chunk(digest) => store.read(&digest)?.1,
        });
    }
    assert_eq!(read(&archive)?.0[0].manifest, new.manifest);
    Ok(())
}

#[test]
fn index_yields_only_the_platforms_that_were_saved() -> io::Result<()> {
    let configs = [config("arm64", b"layer"), config("amd64", b"absent")];
    let manifests = configs.each_ref().map(|config| encoded(json!({"config": {"digest": id(config)}})));
    let children = [id(&manifests[0]), id(&manifests[1]), id(b"absent")].map(|id| json!({"digest": id}));
    let platforms = encoded(json!({"manifests": children}));
    let entry = json!({"digest": id(&platforms), "annotations": {"io.containerd.image.name": "shop:1"}});
    let (images, _) = read(&tar(&[
        ("a", &configs[0]),
        ("b", &configs[1]),
        ("c", &manifests[0]),
        ("d", &manifests[1]),
        ("e", &platforms),
        ("f", &pack(b"layer")?),
        ("index.json", &encoded(json!({"manifests": [entry]}))),
    ]))?;
    assert_eq!(Vec::from_iter(images.iter().map(|image| &image.architecture)), ["arm64"]);
    assert_eq!(images[0].ids, [id(&configs[0]), id(&platforms)]);
    Ok(())
}

#[test]
fn damaged_or_unnamed_archives_are_refused() {
    let whole = saved(&["shop:1"], b"layer");
    let mut flipped = whole.clone();
    flipped[512] ^= 1;
    let kind = |archive: &[u8]| read(archive).err().map(|error| error.kind());
    for archive in [&flipped[..], &whole[..1_200], b"", &noise(2_048), &saved(&[], b"layer")] {
        assert_eq!(kind(archive), Some(ErrorKind::Other));
    }
}

#[test]
fn store_keeps_no_chunk_that_differs_from_its_digest() -> io::Result<()> {
    let directory = tempfile::tempdir()?;
    let store = ChunkStore::new(directory.path().to_owned());
    let name = digest(b"right");
    assert!(store.put(&name, &pack(b"wrong")?).is_err());
    assert!(store.missing(["../record".to_owned()]).is_err());
    std::fs::write(directory.path().join(&name), "rotten")?;
    assert!(store.read(&name).is_err());
    assert_eq!(store.missing([name.clone()])?, [name]);
    Ok(())
}
