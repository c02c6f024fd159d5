//! Creates and checks hostPath volumes by their `type`.
//! <https://kubernetes.io/docs/concepts/storage/volumes/#hostpath-volume-types>

use super::error::Cause;
use std::fs::{FileType, Permissions};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

/// Mode of a world-writable directory.
const OPEN: u32 = 0o777;

/// A file type check and its name in errors.
type Wanted = (fn(&FileType) -> bool, &'static str);

/// The runtime creates a missing directory, but before Docker 23 not if either end of the mount has a colon.
pub fn create_for_mount(path: &Path, target: &str) {
    if (path.to_string_lossy().contains(':') || target.contains(':')) && !path.exists() {
        _ = std::fs::create_dir_all(path);
    }
}

/// Makes what may be made and checks that it is what it must be.
pub fn check(path: &Path, kind: &str, open: bool) -> Result<(), Cause> {
    let wanted: Wanted = match kind {
        "" => {
            create_for_mount(path, "");
            return Ok(());
        }
        "DirectoryOrCreate" if !path.exists() => {
            std::fs::create_dir_all(path)?;
            if open {
                std::fs::set_permissions(path, Permissions::from_mode(OPEN))?;
            }
            return Ok(());
        }
        "FileOrCreate" if !path.exists() => return Ok(std::fs::File::create(path).map(drop)?),
        "Directory" | "DirectoryOrCreate" => (FileType::is_dir, "directory"),
        "File" | "FileOrCreate" => (FileType::is_file, "file"),
        "Socket" => (FileTypeExt::is_socket, "socket file"),
        "CharDevice" => (FileTypeExt::is_char_device, "character device"),
        "BlockDevice" => (FileTypeExt::is_block_device, "block device"),
        other => return Err(Cause::HostPathType(other.to_owned())),
    };
    let (is, expected) = wanted;
    match std::fs::metadata(path) {
        Ok(found) if is(&found.file_type()) => Ok(()),
        Ok(_) | Err(_) => Err(Cause::HostPathMismatch { path: path.to_owned(), expected }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_made_or_checked() {
        let folder = tempfile::tempdir().expect("folder");
        let at = |name: &str| folder.path().join(name);
        std::fs::create_dir(at("dir")).expect("dir");
        std::fs::write(at("file"), "x").expect("file");
        let _socket = std::os::unix::net::UnixListener::bind(at("socket")).expect("socket");
        for (name, kind, problem) in [
            ("missing", "", ""),
            ("dir", "Directory", ""),
            ("file", "Directory", "a directory"),
            ("missing", "Directory", "a directory"),
            ("new/deep", "DirectoryOrCreate", ""),
            ("file", "DirectoryOrCreate", "a directory"),
            ("file", "File", ""),
            ("dir", "File", "a file"),
            ("new/file", "FileOrCreate", ""),
            ("socket", "Socket", ""),
            ("file", "Socket", "a socket file"),
            ("file", "CharDevice", "a character device"),
            ("file", "BlockDevice", "a block device"),
        ] {
            let answer = check(&at(name), kind, false).map_err(|error| error.to_string());
            let expected = match problem {
                "" => Ok(()),
                what => Err(format!("hostPath type check failed: {} is not {what}", at(name).display())),
            };
            assert_eq!(answer, expected, "{name} {kind}");
        }
        check(Path::new("/dev/null"), "CharDevice", false).expect("a device");
        check(&at("claim"), "DirectoryOrCreate", true).expect("made");
        assert_eq!(std::fs::metadata(at("claim")).expect("there").permissions().mode() & 0o777, OPEN);
    }
}
