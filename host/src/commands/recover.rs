//! `kubus recover` and `kubus up --restore`: this host's control plane starts a new epoch from a backup.

use crate::backup::local;
use crate::commands::{purge, up};
use crate::config::options::Request;
use crate::config::spec::ClusterSpec;
use crate::membership::survey::{Quorum, Survey};
use crate::processes::{control, supervise};
use crate::progress::step;
use crate::security::pki;
use crate::{Home, home};
use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use kubus_client::Credentials;
use std::path::{Path, PathBuf};

/// Where a replaced store is kept in its data directory, with the time appended.
const REPLACED: &str = "store.replaced";

/// Recover a cluster that lost its quorum or its store. Other hosts' control planes are dropped, and must join again
#[derive(clap::Args, Clone, Debug)]
pub struct RecoverArgs {
    /// Restore this backup instead of continuing from this host's store
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    /// The members that are lost or stopped. Each member that does not respond must be named, since it may only be cut off
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    lost: Vec<u64>,
}

impl RecoverArgs {
    /// When the backup was written. The file is not older than its objects, so an outdated copy of a claim never passes
    /// for a newer one.
    pub(crate) fn backup_time(&self) -> Option<Timestamp> {
        let modified = self.backup.as_ref()?.metadata().ok()?.modified().ok()?;
        modified.try_into().ok()
    }

    /// Containers keep running, and the old store is kept.
    pub(crate) async fn run(self, home: PathBuf) -> anyhow::Result<()> {
        let home = Home::at(home);
        ensure!(ClusterSpec::existing(&home)?.is_control_plane(), "this host is a worker; run this on a control plane");
        home.create()?;
        let (held, paused) = (home::lock(&home)?, supervise::pause(&home)?);
        let progress = step("Checking that the cluster has no quorum");
        let mut survey = Survey::take(&home).await?;
        survey.declare_lost(&self.lost)?;
        check_quorum_is_lost(&survey, self.backup.is_some())?;
        progress.done(format!("No quorum responds{}", survey.lines()));
        let mut spec = ClusterSpec::existing(&home)?;
        let given = self.backup.as_ref().map(|file| local::verify(&home, file)).transpose()?;
        control::stop_processes(&home)?;
        let progress = step("Reading the objects");
        let own = home.backups().join(format!("recovered-{}.backup", Timestamp::now().as_second()));
        let summary = match given {
            Some(summary) => summary,
            None => local::from_store(&spec, &home, &own)
                .context("recover on another control plane, or with --backup FILE")?,
        };
        progress.done(format!("Recovering {summary}"));
        crate::backup::revocations::keep(
            &mut spec,
            &home,
            self.backup.as_ref().unwrap_or(&own),
            self.backup.is_none(),
        )?;
        if spec.is_hub {
            eprintln!("This hub leaves what is newer in its members as it is; list that with: kubus federation status");
        }
        begin_epoch(&mut spec, &home, &self.backup.unwrap_or(own))?;
        drop(paused);
        up::launch(Request::default(), home, held).await
    }
}

/// A recovery beside a quorum would leave two clusters that accept writes.
fn check_quorum_is_lost(survey: &Survey, has_backup: bool) -> anyhow::Result<()> {
    let reason = match survey.quorum() {
        Quorum::Lost => return survey.check_silent_are_lost(),
        Quorum::Working => "the cluster has a quorum",
        Quorum::Possible => "members that may form a quorum respond",
    };
    let next_step = match survey.quorum() {
        _ if has_backup => ". To go back to the backup, first run `kubus down` on every control plane",
        Quorum::Possible => {
            ". If their stores are lost, first run `kubus down` on them. If other machines have their addresses, add --lost IDS"
        }
        _ => "",
    };
    bail!(
        "{reason}, so nothing was changed{}\nRun `kubus status` on each control plane, and check the network between them{next_step}",
        survey.lines()
    )
}

/// Checks `--restore`. It changes nothing.
pub fn check_restore(spec: &ClusterSpec, home: &Home, file: &Path) -> anyhow::Result<()> {
    std::fs::File::open(file).with_context(|| format!("--restore: cannot read {}", file.display()))?;
    ensure!(spec.is_control_plane(), "--restore: this host is a worker; run this on a control plane");
    if spec.local().any(|one| home.store_bytes(one.id).is_some()) {
        bail!(
            "--restore: {} holds a cluster's objects; to replace them: kubus recover --backup {}",
            home.data("").display(),
            file.display()
        );
    }
    local::verify(home, file).map(drop).context("--restore")
}

/// Refuses a store without its keys, and a missing store that has no watermark yet, as in a home of format 1. The audit log
/// shows that there was a store.
pub fn check_stores(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    // New keys would lock out every other host, and could not decrypt the store.
    ensure!(
        spec.local().all(|one| home.store_bytes(one.id).is_none()) || !home::names(&home.pki(""))?.is_empty(),
        "the cluster's keys in {} are missing; mount their disk, or put a copy of the directory there",
        home.pki("").display()
    );
    // A member that is still joining has no store yet, and its ID may have had one here before a recovery.
    if spec.awaits_vote {
        return Ok(());
    }
    for id in spec.local().map(|one| one.id).filter(|id| spec.restore.is_none() && !spec.learners.contains(id)) {
        if home.store_bytes(id).is_none()
            && !home.watermark(id).exists()
            && home.log(&format!("apiserver-{id}-audit")).exists()
        {
            bail!(
                "the store of apiserver-{id} is missing; mount its disk, or run `kubus member repair {id}` or `kubus recover --backup FILE`"
            );
        }
    }
    Ok(())
}

/// Makes this host's stopped control planes the only ones, starting from `file`.
pub fn begin_epoch(spec: &mut ClusterSpec, home: &Home, file: &Path) -> anyhow::Result<()> {
    spec.control_planes = spec.local().copied().collect();
    (spec.joined, spec.awaits_vote, spec.learners) = (false, false, Vec::new());
    // From the clock, because a restore into a new home does not know the last epoch.
    spec.epoch = (spec.epoch + 1).max(Timestamp::now().as_second().unsigned_abs());
    spec.restore = Some(std::path::absolute(file)?);
    for identity in pki::stored_identities(home)? {
        pki::save_credentials(
            home,
            &Credentials { servers: spec.servers(0), ..Credentials::load(&home.credentials(&identity))? },
        )?;
    }
    discard_stores(spec, home, &spec.local().map(|one| one.id).collect::<Vec<_>>())
}

/// Moves stores aside and saves `spec`, which says what replaces them. The watermarks go last, so after a crash in between the
/// members refuse to start.
pub fn discard_stores(spec: &ClusterSpec, home: &Home, ids: &[u64]) -> anyhow::Result<()> {
    set_stores_aside(home, ids)?;
    spec.save(home)?;
    ids.iter().try_for_each(|id| home::remove(&home.watermark(*id)))
}

/// Moves the stores of stopped members to where no API server opens them.
pub fn set_stores_aside(home: &Home, ids: &[u64]) -> anyhow::Result<()> {
    for data in ids.iter().map(|id| home.data(&format!("apiserver-{id}"))) {
        let aside = data.join(format!("{REPLACED}-{}", Timestamp::now().as_millisecond()));
        for name in home::names(&data)?.iter().filter(|name| purge::is_store_file(name) && !name.starts_with(REPLACED))
        {
            std::fs::create_dir_all(&aside)?;
            std::fs::rename(data.join(name), aside.join(name))?;
        }
        if aside.exists() {
            eprintln!("The old store is kept in {}; delete it when you no longer need it", aside.display());
        }
    }
    Ok(())
}
