//! Reads the arguments of `kubus image load`: files, standard input, or images of the local Docker daemon.

use kubus_lifecycle::internal::step;
use kubus_registry::internal::loaded::{SavedImage, Spool, read_archive};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

pub const STANDARD_INPUT: &str = "-";
/// `/tmp` is often in memory.
const LARGE_FILES: &str = "/var/tmp";

/// The images of each argument, and their chunks. Blocks.
pub fn read_all(arguments: &[String]) -> io::Result<(Vec<Vec<SavedImage>>, Spool)> {
    let file = match std::env::var_os("TMPDIR") {
        Some(_) => tempfile::tempfile(),
        None => tempfile::tempfile_in(LARGE_FILES).or_else(|_| tempfile::tempfile()),
    };
    let file =
        file.map_err(|error| io::Error::other(format!("cannot create a temporary file: {error}; set TMPDIR")))?;
    let mut spool = Spool::new(file);
    let mut archives = Vec::new();
    for argument in arguments {
        let _progress = step(format!("Reading {argument}"));
        let images = read(argument, &mut spool);
        archives.push(images.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other(format!("{argument} is truncated; save it again")),
            kind => io::Error::new(kind, format!("{argument}: {error}")),
        })?);
    }
    Ok((archives, spool))
}

fn read(argument: &str, spool: &mut Spool) -> io::Result<Vec<SavedImage>> {
    if argument == STANDARD_INPUT {
        return read_archive(&mut io::stdin().lock(), spool);
    }
    if Path::new(argument).metadata().is_ok_and(|metadata| !metadata.is_dir()) {
        return read_archive(&mut File::open(argument)?, spool);
    }
    let save = Command::new("docker").args(["save", "--", argument]).stdout(Stdio::piped()).spawn();
    let mut save =
        save.map_err(|error| io::Error::other(format!("it is no file, and docker cannot be run: {error}")))?;
    let images = save.stdout.take().ok_or_else(|| io::ErrorKind::BrokenPipe.into()).and_then(|output| {
        let mut output = BufReader::new(output);
        // Docker has printed its reason.
        if output.fill_buf()?.is_empty() {
            return Err(io::Error::other("it is neither a file nor a local image"));
        }
        read_archive(&mut output, spool)
    });
    // Its exit code adds nothing, since every layer is checked against its digest.
    save.wait()?;
    images
}
