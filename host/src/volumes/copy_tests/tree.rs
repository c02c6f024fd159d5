//! Generates directory trees, and compares them with tools that share no code with the copies.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rustix::fs::{CWD, FileType, IFlags, Mode, XattrFlags};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

const NAMES: [&[u8]; 10] =
    [b"a", b"a.b", b".hidden", b"-rf", b"new\nline", b"\xff\xfe", b"*[?]\\ ", "é".as_bytes(), b"files", &[b'x'; 255]];
const DEPTH_LIMIT: usize = 3;

pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn set_attribute(path: &Path, name: &str, value: &[u8]) -> io::Result<()> {
    Ok(rustix::fs::lsetxattr(path, name, value, XattrFlags::empty())?)
}

/// `u::rwx,u:USER:rw,g::-,m::rw,o::-` in the kernel's encoding.
fn acl(user: u32) -> Vec<u8> {
    let entries = [(1, 7, u32::MAX), (2, 6, user), (4, 0, u32::MAX), (16, 6, u32::MAX), (32, 0, u32::MAX)];
    let words = entries.into_iter().flat_map(|(tag, permissions, id)| [tag | (permissions << 16), id]);
    [2].into_iter().chain(words).flat_map(u32::to_le_bytes).collect()
}

fn random_path(top: &Path, random: &mut StdRng) -> PathBuf {
    let mut path = top.to_owned();
    for _ in 0..DEPTH_LIMIT {
        path.push(OsStr::from_bytes(NAMES.choose(random).expect("a name")));
        if !path.is_dir() || random.random_ratio(1, 8) {
            break;
        }
    }
    path
}

/// Makes random changes below `top`. Many do not apply to what is at their path, and fail.
pub fn change(top: &Path, count: usize, random: &mut StdRng) {
    for _ in 0..count {
        _ = change_one(&random_path(top, random), &random_path(top, random), random);
    }
}

fn change_one(path: &Path, other: &Path, random: &mut StdRng) -> io::Result<()> {
    let can_write = path.is_file() || !path.exists();
    let open = || File::options().write(true).create(true).truncate(false).open(path);
    let offset = random.random_range(0..6) * 60_000;
    let data = vec![random.random_range(0..4_u8); *[1, 4_096, 140_000].choose(random).expect("a size")];
    match random.random_range(0..22) {
        0..=3 => fs::create_dir(path),
        4..=6 if can_write => open()?.write_all_at(&data, offset),
        7 if can_write => open()?.set_len(offset),
        8 if can_write && other.is_file() => Ok(rustix::fs::ioctl_ficlone(open()?, File::open(other)?)?),
        9 if other.is_file() => fs::hard_link(other, path),
        10 => fs::rename(other, path),
        11 => fs::remove_file(path).or_else(|_| fs::remove_dir(path)),
        12 => symlink("../missing/file", path),
        13 => Ok(rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::RWXU, 0)?),
        14 => lchown(path, Some(random.random_range(0..3_000_000)), Some(random.random_range(0..9))),
        15 => fs::set_permissions(path, fs::Permissions::from_mode(random.random_range(0..0o10000))),
        16 if !path.is_symlink() => {
            let name = ["user.a", "user.b=c", "trusted.a"].choose(random).expect("a name");
            set_attribute(path, name, &data[..data.len() % 256])
        }
        17 => set_attribute(path, "system.posix_acl_access", &acl(random.random_range(1..9))),
        18 => set_attribute(path, "system.posix_acl_default", &acl(random.random_range(1..9))),
        19 if path.is_file() => {
            set_attribute(path, "security.capability", &[0x0200_0001, 1 << 10, 0, 0, 0].map(u32::to_le_bytes).concat())
        }
        20 | 21 if path.is_file() || path.is_dir() => {
            let file = File::open(path)?;
            let flags = [IFlags::NOCOW, IFlags::NODUMP, IFlags::NOATIME];
            let toggled = rustix::fs::ioctl_getflags(&file)? ^ *flags.choose(random).expect("a flag");
            Ok(rustix::fs::ioctl_setflags(&file, toggled)?)
        }
        _ => Ok(()),
    }
}

/// A line for each difference, other than in inode flags.
pub fn differences(source: &Path, copy: &Path) -> Vec<String> {
    let mut rsync = Command::new("rsync");
    rsync.args(["-naHAXci", "--numeric-ids", "--delete", "--modify-window=-1"]).arg(source.join("")).arg(copy);
    run(&mut rsync).lines().map(str::to_owned).collect()
}

/// The paths that have this inode flag.
pub fn flagged(top: &Path, flag: char) -> BTreeSet<String> {
    let mut find = Command::new("find");
    find.current_dir(top)
        .args([".", "-xdev", "-type", "f,d", "!", "-name", "mounted", "-exec", "lsattr", "-d", "{}", "+"]);
    let listing = run(&mut find).replace("new\nline", "new line");
    let entries = listing.lines().filter_map(|line| line.split_once(' '));
    entries.filter(|(flags, _)| flags.contains(flag)).map(|(_, path)| path.to_owned()).collect()
}
