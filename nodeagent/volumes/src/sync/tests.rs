//! Passes between two directories.

use super::attributes::Attributes;
use super::record::{CHUNK_BYTES, Record};
use super::{Index, receive, send};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Each entry's mode, modification time, link count and digest or target.
fn describe(top: &Path) -> BTreeMap<PathBuf, String> {
    let mut described = BTreeMap::new();
    let mut pending = vec![top.to_owned()];
    while let Some(path) = pending.pop() {
        let found = path.symlink_metadata().expect("an entry");
        let content = if found.is_dir() {
            pending.extend(fs::read_dir(&path).expect("a directory").map(|entry| entry.expect("an entry").path()));
            String::new()
        } else if found.is_file() {
            format!("{} {:?}", found.nlink(), super::record::digest(&fs::read(&path).expect("a file")))
        } else {
            format!("{:?}", fs::read_link(&path).ok())
        };
        let facts = format!("{:o} {:?} {content}", found.mode(), found.modified().expect("a time"));
        described.insert(path.strip_prefix(top).expect("inside").to_owned(), facts);
    }
    described
}

fn pass(source: &Path, target: &Path, began: SystemTime, earlier: Index) -> (Index, u64) {
    let mut stream = Vec::new();
    let index = send(source, began, earlier, &mut stream).expect("sent");
    let bytes = receive(target, &mut stream.as_slice(), || Ok(())).expect("received");
    assert_eq!(describe(source), describe(target));
    (index, bytes)
}

#[test]
fn the_copy_equals_the_source_after_each_pass_of_random_changes() {
    let mut state = 48_u64;
    let mut below = |limit: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % limit
    };
    let source = tempfile::tempdir().expect("a directory");
    let target = tempfile::tempdir().expect("a directory");
    let names = ["a", "b", "c", "a/a", "a/b", "b/a"];
    let mut index = Index::default();
    for _ in 0..40 {
        for _ in 0..8 {
            let path = source.path().join(names[below(6) as usize]);
            let other = source.path().join(names[below(6) as usize]);
            let offset = below(6) * CHUNK_BYTES as u64 / 2;
            let open = || File::options().write(true).create(true).truncate(false).open(&path);
            // Many do not apply to what is at the path, and fail.
            let _ = match below(10) {
                0 | 1 => open().and_then(|file| file.write_all_at(&[1 + below(2) as u8; 9], offset)),
                2 => open().and_then(|file| file.write_all_at(&[0; 9], offset)),
                3 => open().and_then(|file| file.set_len(offset + below(2))),
                4 => fs::create_dir(&path),
                5 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
                6 if other.is_file() => fs::hard_link(&other, &path),
                7 => fs::rename(&other, &path),
                8 => symlink("missing/file", &path),
                _ => fs::set_permissions(&path, fs::Permissions::from_mode(0o700 + below(0o100) as u32)),
            };
        }
        index = pass(source.path(), target.path(), SystemTime::now(), index).0;
    }
}

#[test]
fn a_later_pass_sends_only_changed_chunks() {
    let source = tempfile::tempdir().expect("a directory");
    let target = tempfile::tempdir().expect("a directory");
    for name in ["changed", "unchanged"] {
        fs::write(source.path().join(name), vec![1; 3 * CHUNK_BYTES]).expect("written");
    }
    let (index, bytes) = pass(source.path(), target.path(), SystemTime::now(), Index::default());
    assert_eq!(bytes, 6 * CHUNK_BYTES as u64);
    let changed = File::options().write(true).open(source.path().join("changed")).expect("a file");
    changed.write_all_at(&[2], CHUNK_BYTES as u64).expect("written");
    // From this pass on, the files count as settled.
    let later = SystemTime::now() + Duration::from_secs(60);
    let (index, bytes) = pass(source.path(), target.path(), later, index);
    assert_eq!(bytes, CHUNK_BYTES as u64);
    assert_eq!(pass(source.path(), target.path(), later, index).1, 0);
}

#[test]
fn a_copy_keeps_links_special_files_and_holes() {
    let source = tempfile::tempdir().expect("a directory");
    let target = tempfile::tempdir().expect("a directory");
    let at = |name: &str| source.path().join(name);
    File::create(at("sparse")).and_then(|file| file.set_len(1 << 20)).expect("created");
    nix::unistd::mkfifo(&at("fifo"), nix::sys::stat::Mode::S_IRWXU).expect("created");
    fs::hard_link(at("sparse"), at("file link"))
        .and_then(|()| fs::hard_link(at("fifo"), at("fifo link")))
        .expect("linked");
    symlink("/etc", at("outside")).expect("linked");
    super::copy(source.path(), target.path()).expect("copied");
    assert_eq!(describe(source.path()), describe(target.path()));
    let copied = |name: &str| target.path().join(name).metadata().expect("a file");
    assert_eq!((copied("sparse").blocks(), copied("fifo").nlink()), (0, 2));
}

#[test]
fn a_damaged_or_hostile_stream_is_refused_and_writes_nothing_outside() {
    let parent = tempfile::tempdir().expect("a directory");
    let outside = parent.path().join("outside");
    fs::write(&outside, "kept").expect("written");
    let name = |text: &str| ByteBuf::from(text.as_bytes());
    let attributes = || Attributes::from_metadata(&outside.metadata().expect("a file"));
    let link = |target: &str| Record::Symlink { name: name("link"), target: name(target), attributes: attributes() };
    let open = |text: &str, is_new| Record::Open { name: name(text), bytes: 0, is_new };
    for (records, expected) in [
        (vec![open("../outside", true)], "invalid name"),
        (vec![Record::Enter { name: name("..") }], "invalid name"),
        (vec![link("../outside"), open("link", false)], "is missing"),
        (vec![link(".."), Record::HardLink { name: name("x"), target: name("link/outside") }], "not in the volume"),
        (vec![open("x", true), Record::Chunk { offset: 0, digest: [1; 32], data: name("x") }], "checksum"),
        (vec![open("x", true), Record::Close { attributes: attributes() }], "fill whole buffer"),
    ] {
        let top = tempfile::tempdir_in(parent.path()).expect("a directory");
        let mut stream = Vec::new();
        records.iter().for_each(|record| record.write(&mut stream).expect("encoded"));
        let error = receive(top.path(), &mut stream.as_slice(), || Ok(())).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(fs::read(&outside).expect("a file"), b"kept");
    }
}
