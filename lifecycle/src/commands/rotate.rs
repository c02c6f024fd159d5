//! `kubus rotate`: replaces keys that may have leaked.

use crate::commands::up;
use crate::config::options::Request;
use crate::config::spec::ClusterSpec;
use crate::membership::tokens;
use crate::processes::{components, configuration, control, supervise};
use crate::security::pki;
use crate::{Home, home};
use anyhow::{Context, ensure};
use kubus_client::certificate;
use std::path::{Path, PathBuf};

/// The X.509 CA, and the NATS operator and account keys.
const CA_FILES: [&str; 3] = ["ca.key", "bus.json", "ca.crt"];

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
    /// Replace the X.509 CA and the NATS signing keys. All certificates and NATS tokens become invalid; pods keep running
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
                } else {
                    // There may be no quorum to wait for until the others follow.
                    control::start_all(&home, &components::all(&spec, &home)?)?;
                    supervise::start_background(&home)?;
                    eprintln!(
                        "Next, on each remaining control plane, with a copy of {}:  kubus rotate ca --from DIR",
                        home.pki("").display()
                    );
                }
                if !spec.is_on_one_machine() {
                    eprintln!("Then, on each worker, before its pods are evicted:  kubus join TOKEN");
                }
                eprintln!("Restart the pods that call the API, so that they load the new CA.");
            }
        }
        eprintln!("Earlier copies of {} no longer work.", home.kubeconfig().display());
        Ok(())
    }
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
    for (source, name) in from.into_iter().flat_map(|from| CA_FILES.map(|name| (from.join(name), name))) {
        let content = std::fs::read(&source).with_context(|| format!("--from: cannot read {}", source.display()))?;
        home::write_private(&scratch.pki(name), &content)?;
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
    CA_FILES.iter().try_for_each(|name| home::write_private(&home.pki(name), &std::fs::read(scratch.pki(name))?))?;
    configuration::write_configuration(spec, home)
}
