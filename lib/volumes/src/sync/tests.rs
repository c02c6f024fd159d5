//! Passes between two directories.

use super::attributes::Attributes;
use super::record::{CHUNK_BYTES, Record, write_framed};
use super::{receive, send};
use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lremovexattr, lsetxattr};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const ACCESS_ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";

fn set(path: &Path, name: &str, value: &[u8]) -> io::Result<()> {
    Ok(lsetxattr(path, name, value, XattrFlags::empty())?)
}

/// `u::rwx,u:USER:rw,g::-,m::rw,o::-` in the kernel's encoding.
fn acl(user: u32) -> Vec<u8> {
    let entries = [(1, 7, u32::MAX), (2, 6, user), (4, 0, u32::MAX), (16, 6, u32::MAX), (32, 0, u32::MAX)];
    let words = entries.into_iter().flat_map(|(tag, permissions, id)| [tag | (permissions << 16), id]);
    [2].into_iter().chain(words).flat_map(u32::to_le_bytes).collect()
}

/// Shares no code with the copy, whose faults it must show.
fn extended(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut buffer = vec![0; 1 << 16];
    let length = llistxattr(path, &mut buffer[..]).expect("listed");
    let names = String::from_utf8_lossy(&buffer[..length]).into_owned();
    let with_value = |name: &str| {
        let length = lgetxattr(path, name, &mut buffer[..]).expect("read");
        (name.to_owned(), buffer[..length].to_vec())
    };
    names.split_terminator('\0').filter(|name| *name != "security.selinux").map(with_value).collect()
}

/// Each entry's mode, owner, modification time, extended attributes, link count and digest or target.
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
        let modified = found.modified().expect("a time");
        let facts =
            format!("{:o} {}:{} {modified:?} {:?} {content}", found.mode(), found.uid(), found.gid(), extended(&path));
        described.insert(path.strip_prefix(top).expect("inside").to_owned(), facts);
    }
    described
}

fn pass(source: &Path, target: &Path, began: SystemTime, state: &Path) -> u64 {
    let mut stream = Vec::new();
    send(source, began, &state.join("index"), &mut stream).expect("sent");
    let bytes = receive(target, &mut stream.as_slice(), || Ok(())).expect("received");
    assert_eq!(describe(source), describe(target));
    bytes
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
    let sender = tempfile::tempdir().expect("a directory");
    for _ in 0..40 {
        for _ in 0..12 {
            let path = source.path().join(names[below(6) as usize]);
            let other = source.path().join(names[below(6) as usize]);
            let offset = below(6) * CHUNK_BYTES as u64 / 2;
            let open = || File::options().write(true).create(true).truncate(false).open(&path);
            let attribute = ["user.a", "user.b", "trusted.a", ACCESS_ACL, DEFAULT_ACL][below(5) as usize];
            let path_or_top = if below(4) == 0 { source.path() } else { &path };
            // Many do not apply to what is at the path, and fail.
            let _ = match below(15) {
                0 | 1 => open().and_then(|file| file.write_all_at(&[1 + below(2) as u8; 9], offset)),
                2 => open().and_then(|file| file.write_all_at(&[0; 9], offset)),
                3 => open().and_then(|file| file.set_len(offset + below(2))),
                4 => fs::create_dir(&path),
                5 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
                6 if other.is_file() => fs::hard_link(&other, &path),
                7 => fs::rename(&other, &path),
                8 => symlink("missing/file", &path),
                9..=11 => set(path_or_top, attribute, &acl(below(3) as u32)),
                12 | 13 => lremovexattr(path_or_top, attribute).map_err(io::Error::from),
                _ => fs::set_permissions(&path, fs::Permissions::from_mode(0o700 + below(0o100) as u32)),
            };
        }
        pass(source.path(), target.path(), SystemTime::now(), sender.path());
    }
}

#[test]
fn a_later_pass_sends_only_changed_chunks() {
    let source = tempfile::tempdir().expect("a directory");
    let target = tempfile::tempdir().expect("a directory");
    for name in ["changed", "unchanged"] {
        fs::write(source.path().join(name), vec![1; 3 * CHUNK_BYTES]).expect("written");
    }
    let sender = tempfile::tempdir().expect("a directory");
    let bytes = pass(source.path(), target.path(), SystemTime::now(), sender.path());
    assert_eq!(bytes, 6 * CHUNK_BYTES as u64);
    let changed = File::options().write(true).open(source.path().join("changed")).expect("a file");
    changed.write_all_at(&[2], CHUNK_BYTES as u64).expect("written");
    // From this pass on, the files count as settled.
    let later = SystemTime::now() + Duration::from_secs(60);
    let bytes = pass(source.path(), target.path(), later, sender.path());
    assert_eq!(bytes, CHUNK_BYTES as u64);
    assert_eq!(pass(source.path(), target.path(), later, sender.path()), 0);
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
    super::copy_exactly(source.path(), target.path(), || Ok(())).expect("copied");
    assert_eq!(describe(source.path()), describe(target.path()));
    let copied = |name: &str| target.path().join(name).metadata().expect("a file");
    assert_eq!((copied("sparse").blocks(), copied("fifo").nlink()), (0, 2));
}

#[test]
fn every_kind_of_file_keeps_its_extended_attributes_and_inherits_none() {
    let source = tempfile::tempdir().expect("a directory");
    let at = |name: &str| source.path().join(name);
    fs::create_dir_all(at("shared/without")).expect("created");
    for name in ["binary", "read-only", "shared/private"] {
        fs::write(at(name), name).expect("written");
    }
    nix::unistd::mkfifo(&at("fifo"), nix::sys::stat::Mode::S_IRWXU).expect("created");
    symlink("binary", at("link")).expect("linked");
    for name in [".", "shared", "read-only", "fifo"] {
        set(&at(name), ACCESS_ACL, &acl(77)).expect("set");
    }
    for name in [".", "shared", "read-only"] {
        set(&at(name), "user.empty", b"").expect("set");
        // Debian's `/etc/xattr.conf` has cp skip this name.
        set(&at(name), "user.Beagle.index", &[0xff; 3_000]).expect("set");
    }
    set(&at("shared"), DEFAULT_ACL, &acl(78)).expect("set");
    if nix::unistd::geteuid().is_root() {
        fs::set_permissions(at("read-only"), fs::Permissions::from_mode(0o440)).expect("changed");
        lchown(at("binary"), Some(5), Some(6)).expect("changed");
        fs::set_permissions(at("binary"), fs::Permissions::from_mode(0o6755)).expect("changed");
        let net_bind_service = [0x0200_0001, 1 << 10, 0, 0, 0].map(u32::to_le_bytes).concat();
        set(&at("binary"), "security.capability", &net_bind_service).expect("set");
        // Root in a container may lack the right.
        _ = set(&at("link"), "trusted.origin", b"link");
    }
    let target = tempfile::tempdir().expect("a directory");
    set(target.path(), DEFAULT_ACL, &acl(79)).expect("set");
    super::copy_exactly(source.path(), target.path(), || Ok(())).expect("copied");
    assert_eq!(describe(source.path()), describe(target.path()));
    assert_eq!(extended(&target.path().join("fifo"))[ACCESS_ACL], acl(77));
}

#[test]
fn the_largest_attribute_is_copied_or_fails_the_copy() {
    let value = vec![7; 1 << 16];
    let source = tempfile::tempdir_in("/dev/shm").expect("a directory");
    let file = source.path().join("file");
    fs::write(&file, "").expect("written");
    if let Err(error) = set(&file, "user.large", &value) {
        eprintln!("skipped, since this kernel's tmpfs has no user attributes: {error}");
        return;
    }
    // ext4 and Btrfs cannot store it.
    for parent in ["/dev/shm", "/var/tmp"] {
        let target = tempfile::tempdir_in(parent).expect("a directory");
        let fits = set(target.path(), "user.probe", &value).is_ok();
        match super::copy_exactly(source.path(), target.path(), || Ok(())) {
            Ok(()) => assert!(describe(source.path()) == describe(target.path())),
            Err(error) => assert!(!fits && error.to_string().contains("user.large (65536 bytes)"), "{error}"),
        }
    }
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
        (vec![link("../outside"), Record::Release { path: name("link"), kept_bytes: 1 }], "is missing"),
        (vec![link(".."), Record::Release { path: name("link/outside"), kept_bytes: 0 }], "not in the volume"),
        (vec![open("x", true), Record::Chunk { offset: 0, digest: [1; 32], data: name("x") }], "checksum"),
        (vec![open("x", true), Record::Close { attributes: attributes() }], "fill whole buffer"),
    ] {
        let top = tempfile::tempdir_in(parent.path()).expect("a directory");
        let mut stream = Vec::new();
        records.iter().for_each(|record| write_framed(record, &mut stream).expect("encoded"));
        let error = receive(top.path(), &mut stream.as_slice(), || Ok(())).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(fs::read(&outside).expect("a file"), b"kept");
    }
}
