//! A copy equals its source, or else is refused or reports what it lacks. These tests need root, but no cluster.
//! `PROPTEST_RNG_SEED` chooses other trees.

mod control_plane;
mod host;
mod tree;

use host::{Host, TARGET};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::{Command, Stdio};
use tree::{change, differences, flagged, run, set_attribute};

const PLAIN: &str = "data";
const SIZED: &str = "data.sized";
const TREES: usize = 8;
const CHANGES: usize = 120;
const HOLE_BYTES: u64 = 2 << 20;
/// Writes each byte of its input to a mapped file, and then prints it.
const MAPPED_WRITER: &str = "import mmap, os, sys
page = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 1)
while byte := os.read(0, 1): page[:1] = byte; os.write(1, byte)";

/// The files must be equal, and every difference in these `flags` must be in the `report`.
#[track_caller]
fn assert_equal(source: &Path, copy: &Path, flags: &str, report: &str) {
    let unreported = differences(source, copy);
    assert!(unreported.is_empty(), "{unreported:#?}\nreported: {report}");
    for flag in flags.chars().filter(|flag| !report.contains(&format!("the flag {flag} "))) {
        assert_eq!(flagged(source, flag), flagged(copy, flag), "the flag {flag}");
    }
}

#[test]
fn generated_trees_survive_every_kind_of_copy() -> anyhow::Result<()> {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(Ok(1), |seed| seed.parse())?;
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    for name in [PLAIN, SIZED] {
        let mut host = Host::new()?;
        let source = &host.create(name, None)?;
        let trees: Vec<_> = (0..TREES).map(|number| source.join(number.to_string())).collect();
        trees.iter().try_for_each(fs::create_dir)?;
        let mut change_trees = |count| trees.iter().for_each(|tree| change(tree, count, &mut random));
        change_trees(CHANGES);
        File::create(source.join("sparse"))?.write_all_at(b"end", HOLE_BYTES - 3)?;
        fs::write(source.join("mapped"), "0")?;
        let mut python = Command::new("python3");
        python.args(["-c", MAPPED_WRITER]).arg(source.join("mapped"));
        let mut writer = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut write_mapped = |byte: u8| {
            writer.stdin.as_mut().expect("a pipe").write_all(&[byte])?;
            writer.stdout.as_mut().expect("a pipe").read_exact(&mut [0])
        };

        host.pass(name, 0, false, || change_trees(1))?;
        write_mapped(1)?;
        host.pass(name, 1, false, || change_trees(1))?;
        write_mapped(2)?;
        host.back_up(name)?;
        write_mapped(3)?;
        change_trees(CHANGES);
        writer.wait()?;

        let report = host.back_up(name)?;
        assert_equal(source, &host.restore(&format!("incremental-{name}"))?.0, "AdC", &report);
        host.pass(name, 2, true, || {})?;
        let moved = host.mount(TARGET, name)?;
        assert_equal(source, &moved, "AdC", "");
        let cloned = host.clone_volume(name)?;
        assert_equal(source, &cloned, "AdC", "");
        let restored = host.snapshot_and_restore(name)?;
        assert_equal(source, &restored, "Ad", "");
        // The snapshot is on ext4, so its files get the image's default, which has checksums.
        assert!(flagged(&restored, 'C').is_empty());
        for copy in [moved, cloned, restored] {
            assert!(copy.join("sparse").metadata()?.blocks() <= 16, "{copy:?} has filled a hole");
        }
    }
    Ok(())
}

#[test]
fn no_copy_lacks_the_files_on_or_under_a_mount() -> anyhow::Result<()> {
    let mut host = Host::new()?;
    let source = &host.create(PLAIN, None)?;
    let inner = source.join("inner");
    let assert_refused = |result: anyhow::Result<()>| {
        let error = result.expect_err("refused").to_string();
        assert!(error.contains("a file system is mounted"), "{error}");
    };
    run(Command::new("mount").args(["-t", "tmpfs", "tmpfs"]).arg(source));
    fs::create_dir(&inner)?;
    assert_refused(host.back_up(PLAIN).map(drop));
    assert_refused(host.pass(PLAIN, 0, false, || {}));
    assert_refused(kubus_volumes::set_aside(source).map(drop).map_err(anyhow::Error::from));
    assert!(host.clone_volume(PLAIN)?.join("inner").is_dir());
    run(Command::new("umount").arg(source));

    fs::create_dir(&inner)?;
    run(Command::new("mount").args(["-t", "tmpfs", "tmpfs"]).arg(&inner));
    assert_refused(host.pass(PLAIN, 0, false, || {}));
    assert_refused(host.snapshot_and_restore(PLAIN).map(drop));
    assert_refused(host.back_up(PLAIN).map(drop));
    Ok(())
}

#[test]
fn what_a_disk_cannot_store_is_restored_refused_or_reported() -> anyhow::Result<()> {
    let mut host = Host::new()?;
    let source = &host.create(SIZED, None)?;
    let photo = source.join("photo");
    fs::write(&photo, "data")?;
    ["user.a", "user.b"].iter().try_for_each(|name| set_attribute(&photo, name, &[1; 2_500]))?;
    host.back_up(SIZED)?;
    let (restored, warnings) = host.restore(SIZED)?;
    assert_eq!(warnings, "[]");
    assert_equal(source, &restored, "C", "");
    for (copy, report) in [host.restore(PLAIN)?, host.restore_full_backup(source, SIZED, "full")?] {
        assert!(report.contains("lack extended attributes") && report.contains("photo"), "{report}");
        assert_eq!(fs::read(copy.join("photo"))?, b"data");
    }
    let refused = host.restore_full_backup(source, SIZED, "full.sized");
    assert!(refused.is_err_and(|error| error.to_string().contains("would lack extended attributes")));
    assert!(host.snapshot_and_restore(SIZED).is_err_and(|error| error.to_string().contains("2500 bytes")));
    run(Command::new("chattr").arg("+i").arg(&photo));
    assert!(host.pass(SIZED, 0, false, || {}).is_err_and(|error| error.to_string().contains("chattr -i")));
    Ok(())
}

#[test]
fn reflinks_and_a_renamed_directory_fit_into_a_copy() -> anyhow::Result<()> {
    let host = Host::new()?;
    let source = &host.create(SIZED, None)?;
    fs::create_dir(source.join("open"))?;
    let mut segment = File::create(source.join("open/segment"))?;
    std::io::copy(&mut File::open("/dev/urandom")?.take(130 << 20), &mut segment)?;
    run(Command::new("cp").args(["--reflink=always", "segment", "copy"]).current_dir(source.join("open")));
    host.pass(SIZED, 0, false, || {})?;
    fs::rename(source.join("open"), source.join("closed"))?;
    host.pass(SIZED, 1, true, || {})?;
    assert_equal(source, &host.mount(TARGET, SIZED)?, "C", "");
    assert_equal(source, &host.snapshot_and_restore(SIZED)?, "C", "");
    Ok(())
}

#[test]
fn restore_writes_through_no_link() -> anyhow::Result<()> {
    let mut host = Host::new()?;
    let source = &host.create(PLAIN, None)?;
    fs::create_dir(source.join("inner"))?;
    fs::write(source.join("inner/file"), "data")?;
    fs::write(source.join("beside"), "data")?;
    host.back_up(PLAIN)?;
    // restic itself writes no snapshot with a link and a directory of one name, so the link is there beforehand.
    let outside = tempfile::tempdir()?;
    let target = tempfile::tempdir()?;
    let link = target.path().join(PLAIN).join("inner");
    fs::create_dir(target.path().join(PLAIN))?;
    std::os::unix::fs::symlink(outside.path(), &link)?;
    host.extract(target.path())?;
    assert_eq!(fs::read_dir(outside.path())?.count(), 0);
    assert!(target.path().join(PLAIN).join("beside").exists());
    assert!(link.is_dir(), "other threads still follow links");
    Ok(())
}

#[test]
fn test_restore_needs_no_room_for_the_holes_that_restic_keeps() -> anyhow::Result<()> {
    let mut host = Host::new()?;
    let source = &host.create(PLAIN, None)?;
    File::create(source.join("sparse"))?.write_all_at(b"end", 96 << 20)?;
    host.back_up(PLAIN)?;
    match host.test_restore(PLAIN, 64 << 20) {
        Ok(verdict) => assert!(verdict.contains("Passed"), "{verdict}"),
        Err(error) if super::restic::program::restores_holes() => return Err(error),
        Err(error) => assert!(error.to_string().contains("times the size of the data"), "{error:#}"),
    }
    Ok(())
}
