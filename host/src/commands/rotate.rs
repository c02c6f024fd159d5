//! `kubus rotate`: replaces keys that may have leaked.

use crate::commands::up;
use crate::config::options::Request;
use crate::config::spec::ClusterSpec;
use crate::membership::tokens;
use crate::processes::{components, configuration, control, supervise};
use crate::security::encryption::{self, Step};
use crate::security::{pki, stored_keys};
use crate::{Home, home};
use anyhow::{Context, ensure};
use kubus_client::certificate;
use kubus_proto::join::SHARED_FILES;
use std::path::{Path, PathBuf};

/// Replace the admin credentials or the certificate authorities
#[derive(clap::Args, Clone, Debug)]
pub struct RotateArgs {
    #[command(subcommand)]
    target: Target,
}

#[derive(clap::Subcommand, Clone, Debug)]
enum Target {
    /// Issue a new admin certificate and NATS key on this host, and revoke the old ones everywhere
    Admin,
    /// Replace every key that the control planes share: the X.509 CA, and the keys for NATS, service account tokens,
    /// encryption and backups. All certificates and tokens become invalid; pods keep running
    Ca {
        /// On each remaining control plane: a copy of the pki directory of the host that was rotated first
        #[arg(long, value_name = "DIR")]
        from: Option<PathBuf>,
    },
}

impl RotateArgs {
    pub(crate) async fn run(self, home: PathBuf) -> anyhow::Result<()> {
        let home = Home::at(home);
        ensure!(
            ClusterSpec::existing(&home)?.is_control_plane(),
            "this host is a worker; it gets new credentials with: kubus join TOKEN"
        );
        let held = home::lock(&home)?;
        let mut spec = ClusterSpec::existing(&home)?;
        match self.target {
            Target::Admin => {
                spec.revoked.extend([pki::admin_key_id(&home)?, pki::public_key(&home, "admin")?]);
                spec.revoked.append(&mut spec.inherited_admin_keys);
                spec.save(&home)?;
                pki::remove_admin_credentials(&home)?;
                configuration::write_configuration(&spec, &home)?;
            }
            Target::Ca { from } => {
                let has_all_members = spec.local().count() == spec.control_planes.len();
                // The API may be down from here on. By the turn of the other hosts, new tokens may exist.
                if !has_all_members && from.is_none() {
                    revoke_tokens(&spec, &home).await;
                }
                replace_authorities(&spec, &home, from.as_deref())?;
                if has_all_members {
                    up::launch(Request::default(), home.clone(), held).await?;
                    revoke_tokens(&spec, &home).await;
                    let is_finished = replace_stored_keys(&home).await?;
                    ensure!(is_finished, "the API does not respond, so the rotation is incomplete; repeat the command");
                } else {
                    // There may be no quorum to wait for until the others follow.
                    control::start_all(&home, &components::all(&spec, &home)?)?;
                    supervise::start_background(&home)?;
                    if from.is_some() && !replace_stored_keys(&home).await? {
                        eprintln!(
                            "Warning: the API has no quorum, so the keys in Secrets are not replaced yet. If this is the \
                             last control plane, repeat the command."
                        );
                    }
                    eprintln!(
                        "Next, on each remaining control plane, with a copy of {}:  kubus rotate ca --from DIR",
                        home.pki("").display()
                    );
                }
                if !spec.is_on_one_machine() {
                    eprintln!("Then, on each worker, before its pods are evicted:  kubus join TOKEN");
                }
                eprintln!(
                    "Pods get new tokens by themselves. Restart those that call the API, so that they load the new CA."
                );
            }
        }
        eprintln!("Earlier copies of {} no longer work.", home.kubeconfig().display());
        Ok(())
    }
}

/// Returns whether the API had a quorum.
async fn replace_stored_keys(home: &Home) -> anyhow::Result<bool> {
    let signs_backups = stored_keys::replace(home).await.context("the rotation is incomplete; repeat the command")?;
    if signs_backups == Some(true) {
        eprintln!("Replace the bucket's credentials, and then switch to the new backup key:  kubus backup upload");
    }
    Ok(signs_backups.is_some())
}

/// Takes the join tokens of the old keys off the list. A failure must not hold up the replacement of leaked keys.
async fn revoke_tokens(spec: &ClusterSpec, home: &Home) {
    if !spec.is_on_one_machine()
        && let Err(error) = tokens::revoke_all(home).await
    {
        eprintln!(
            "Warning: earlier join tokens stop working, but stay listed until they expire or you run \
             `kubus token delete NAME`: {error:#}"
        );
    }
}

fn replace_authorities(spec: &ClusterSpec, home: &Home, from: Option<&Path>) -> anyhow::Result<()> {
    // Issuing everything in a scratch home first validates the new keys before the old ones are deleted.
    let directory = tempfile::tempdir_in(home.root())?;
    let scratch = Home::at(directory.path().to_owned());
    scratch.create()?;
    for (source, name) in from.into_iter().flat_map(|from| SHARED_FILES.map(|name| (from.join(name), name))) {
        let content = std::fs::read(&source).with_context(|| format!("--from: cannot read {}", source.display()))?;
        home::write_private(&scratch.pki(name), &content)?;
    }
    if from.is_some() {
        encryption::check_successor(home, &scratch).context("--from")?;
    } else {
        // Both steps at once: no other API server hears from this one before it has the new CA, and this file with it.
        home::write_private(&encryption::file(&scratch), &std::fs::read(encryption::file(home))?)?;
        [Step::Add, Step::Promote].into_iter().try_for_each(|step| encryption::apply(step, &scratch))?;
    }
    pki::ensure(spec, &scratch).context("the new keys cannot be used")?;

    let _paused = supervise::pause(home)?;
    control::stop_processes(home)?;
    pki::remove_admin_credentials(home)?;
    pki::stored_identities(home)?.iter().try_for_each(|identity| home::remove(&home.credentials(identity)))?;
    // A serving certificate from another CA was installed by the administrator, so it is kept.
    let gateways = spec.gateway_names().into_iter().map(|(name, _)| home.pki(&format!("{name}.crt")));
    let gateways =
        gateways.filter(|file| certificate::read(file).is_some_and(|found| found.issuer.ends_with(pki::CA_NAME)));
    gateways.chain([home.pki("server.crt"), home.pki("server.key")]).try_for_each(|file| home::remove(&file))?;
    // In reverse, so that a host with the new CA has all other new keys.
    SHARED_FILES
        .iter()
        .rev()
        .try_for_each(|name| home::write_private(&home.pki(name), &std::fs::read(scratch.pki(name))?))?;
    configuration::write_configuration(spec, home)
}
