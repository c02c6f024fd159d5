//! The archives of one upgrade, and which of them a host gets.

use crate::installation::release;
use crate::remote::architecture;
use anyhow::{Context, ensure};
use std::path::PathBuf;

/// A release archive whose checksum matches.
#[derive(Debug)]
pub struct Archive {
    pub path: PathBuf,
    pub sha256: String,
    /// From the file's name. The host still tries the binaries before it installs them.
    architecture: Option<&'static str>,
}

impl Archive {
    fn new(path: PathBuf, sha256: String) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let names = architecture::NAMES.iter().find(|(kernel, other)| name.contains(kernel) || name.contains(other));
        Self { architecture: names.map(|(_, kubernetes)| *kubernetes), path, sha256 }
    }
}

/// At most one archive for each architecture.
#[derive(Debug)]
pub struct Archives(Vec<Archive>);

impl Archives {
    /// Verifies the files against `checksums`, which are in the same order, or else against the lists beside them.
    pub fn verify(paths: &[PathBuf], checksums: &[String]) -> anyhow::Result<Self> {
        ensure!(
            checksums.is_empty() || checksums.len() == paths.len(),
            "give --sha256 once for each archive, in their order"
        );
        let verified = paths.iter().enumerate().map(|(index, path)| {
            let sha256 = release::verify(path, checksums.get(index).map(String::as_str))?;
            Ok(Archive::new(path.clone(), sha256))
        });
        Self::new(verified.collect::<anyhow::Result<_>>()?)
    }

    fn new(archives: Vec<Archive>) -> anyhow::Result<Self> {
        for (index, archive) in archives.iter().enumerate() {
            let path = archive.path.display();
            ensure!(
                archive.architecture.is_some() || archives.len() == 1,
                "the name of {path} has no architecture; name it kubus-VERSION-ARCHITECTURE.tar.gz"
            );
            ensure!(
                archives[..index].iter().all(|earlier| earlier.architecture != archive.architecture),
                "{path} is the second archive for its architecture; give one for each"
            );
        }
        Ok(Self(archives))
    }

    /// The archive for the host `name`.
    pub fn for_host(&self, name: &str, architecture: Option<&str>) -> anyhow::Result<&Archive> {
        if let [only] = &self.0[..]
            && (only.architecture.is_none() || architecture.is_none())
        {
            return Ok(only);
        }
        let architecture = architecture.with_context(|| {
            format!("{name} does not report its architecture; pass --skip {name}, and upgrade it with its own host.sh")
        })?;
        let archive = self.0.iter().find(|archive| archive.architecture == Some(architecture));
        archive.with_context(|| format!("{name} is {architecture}; add the archive for it, or pass --skip {name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archives(names: &[&str]) -> anyhow::Result<Archives> {
        Archives::new(names.iter().map(|name| Archive::new(name.into(), (*name).to_owned())).collect())
    }

    #[test]
    fn each_host_gets_the_archive_of_its_architecture() {
        let both = archives(&["arm64/k-x86_64.tar.gz", "k-aarch64.tar.gz"]).expect("two architectures");
        assert_eq!(both.for_host("a", Some("amd64")).expect("one").sha256, "arm64/k-x86_64.tar.gz");
        assert_eq!(both.for_host("a", Some("arm64")).expect("one").sha256, "k-aarch64.tar.gz");
        assert!(both.for_host("a", None).is_err());

        let single = archives(&["k-x86_64.tar.gz"]).expect("one archive");
        assert!(single.for_host("old", None).is_ok());
        assert!(single.for_host("pi", Some("arm64")).expect_err("none").to_string().contains("pi is arm64"));
        assert!(archives(&["renamed.tgz"]).expect("one archive").for_host("pi", Some("arm64")).is_ok());
    }

    #[test]
    fn ambiguous_archives_are_refused() {
        assert!(archives(&["k-1-x86_64.tar.gz", "k-2-x86_64.tar.gz"]).is_err());
        assert!(archives(&["k-x86_64.tar.gz", "renamed.tgz"]).is_err());
    }
}
