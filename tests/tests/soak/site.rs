//! Five hosts with the shop, and the CA and the bucket beside them.

use super::client::{Client, DOMAIN, PROBE_ROW};
use super::plan::{CONTROL_PLANES, FIRST_DATABASE_HOST, HOSTS};
use crate::acme::servers::AcmeServers;
use crate::offsite::bucket::Bucket;
use anyhow::{Context, ensure};
use kubus_tests::cluster::program;
use kubus_tests::standby::is_protected;
use kubus_tests::testbed;
use kubus_tests::testbed::{Host, Size, Testbed, command};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

/// The sandbox's own address, and its resolver.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);
pub const WEBHOOK: &str = "198.51.100.2:9094";
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(90 * 86_400);
/// Scheduled backups are frequent, so that they meet the other steps and expire during a run.
const BACKUP_FLAGS: &str = "--backup-interval=4m --backup-retention=3 --backup-keep-daily=0 --backup-keep-weekly=0";
const COMMAND_TIMEOUT: &str = "15m";
/// A command that takes longer has its progress printed, which says what it waited for.
const SLOW_COMMAND: Duration = Duration::from_secs(90);
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_secs(2);

pub struct Site {
    pub testbed: Testbed,
    pub acme: AcmeServers,
    pub client: Client,
    /// The API address, which serves the shop too.
    pub address: Ipv4Addr,
    /// The control plane on which commands run.
    pub admin: usize,
    bucket: Bucket,
}

/// The directory of the binaries under test.
pub fn current_release() -> PathBuf {
    program("kubus").with_file_name("")
}

/// Repeats `attempt` until it succeeds. Problems take longer to begin and end than [`Testbed::wait`] allows.
pub fn eventually<T>(what: &str, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || began.elapsed() > WAIT_TIMEOUT {
            return result.with_context(|| format!("timed out waiting for {what}"));
        }
        std::thread::sleep(POLL);
    }
}

/// Writes the application's manifest, and returns its path.
pub fn manifest(version: &str) -> anyhow::Result<String> {
    let mut items: Vec<Value> =
        serde_saphyr::from_str(&include_str!("application.yaml").replace("@VERSION@", version))?;
    for spec in items.iter_mut().filter_map(|item| item.pointer_mut("/spec/template/spec")) {
        kubus_tests::tools::add_to_pod(spec, "pg_amcheck");
    }
    let path = temporary("application.json");
    std::fs::write(&path, json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())?;
    Ok(path)
}

fn temporary(name: &str) -> String {
    std::env::temp_dir().join(name).display().to_string()
}

impl Site {
    /// Hosts that have the binaries of `release`, and no cluster yet.
    pub fn new(release: &Path) -> anyhow::Result<Self> {
        let testbed = Testbed::without_cluster(Self::size(), release)?;
        testbed.hosts.iter().try_for_each(testbed::add_node_disk)?;
        let [a, b, c, _] = testbed.hosts[0].address.octets();
        let address = Ipv4Addr::new(a, b, c, 100);
        let acme = AcmeServers::start(OUTSIDE, CERTIFICATE_LIFETIME);
        acme.set_records(DOMAIN, "A", &[&address.to_string()]);
        let client = Client::new(&acme.root_file())?;
        Ok(Self { testbed, acme, client, address, admin: 0, bucket: Bucket::start(OUTSIDE.into()) })
    }

    fn size() -> Size {
        let workers = HOSTS - CONTROL_PLANES;
        Size { control_planes: CONTROL_PLANES as u8, workers: workers as u8, has_engines: true, ..Size::default() }
    }

    pub fn host(&self, index: usize) -> &Host {
        &self.testbed.hosts[index]
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = self.host(self.admin).command("timeout");
        command.args([COMMAND_TIMEOUT, "kubus"]).args(line.split_whitespace()).stdin(Stdio::null());
        command
    }

    /// Returns the standard output of a command that must end with the exit code `expected`.
    pub fn kubus_exits(&self, expected: i32, line: &str) -> anyhow::Result<String> {
        let began = Instant::now();
        let Output { status, stdout, stderr } = self.command(line).output()?;
        if began.elapsed() > SLOW_COMMAND {
            println!("    kubus {line} took {:.0?}:\n{}", began.elapsed(), String::from_utf8_lossy(&stderr));
        }
        let stdout = String::from_utf8(stdout)?;
        ensure!(
            status.code() == Some(expected),
            "kubus {line}: {status}\n{stdout}{}",
            String::from_utf8_lossy(&stderr)
        );
        Ok(stdout)
    }

    pub fn kubus(&self, line: &str) -> anyhow::Result<String> {
        self.kubus_exits(0, line)
    }

    pub fn field(&self, object: &str, path: &str) -> anyhow::Result<String> {
        self.kubus(&format!("get {object} -o jsonpath={{{path}}}"))
    }

    /// The Raft ID of a host, unless it is a worker.
    pub fn member(&self, host: usize) -> anyhow::Result<Option<String>> {
        let daemons = testbed::daemons(self.host(host))?;
        Ok(daemons.iter().find_map(|(name, _)| name.strip_prefix("apiserver-")).map(str::to_owned))
    }

    /// The database's VolumeStandby.
    pub fn standby(&self) -> anyhow::Result<Value> {
        Ok(self.kubus("get volumestandbys -o json")?.parse::<Value>()?["items"][0].take())
    }

    /// The hosts of the database and of its standby. Fails unless that is current.
    pub fn roles(&self) -> anyhow::Result<[usize; 2]> {
        let object = self.standby()?;
        ensure!(is_protected(&object), "the standby is not current: {} {}", object["spec"], object["status"]);
        let host = |role| self.testbed.hosts.iter().position(|host| object["spec"][role] == host.name).context(role);
        Ok([host("primary")?, host("standby")?])
    }

    /// Forms the cluster, and returns when the shop serves.
    pub fn install(&self) -> anyhow::Result<()> {
        let credentials = temporary("s3.env");
        std::fs::write(&credentials, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n")?;
        let recipient = self.kubus(&format!("backup key {}", temporary("recovery.key")))?;
        let flags = format!(
            "--api-address={} --acme-email=admin@example.test {} {BACKUP_FLAGS} --backup-bucket={} \
             --backup-credentials={credentials} --backup-recipient={recipient}",
            self.address,
            self.acme.flags(),
            self.bucket.url
        );
        testbed::form_cluster(&self.testbed, Self::size(), &Vec::from_iter(flags.split_whitespace()))?;

        let others = format!("-l kubernetes.io/hostname!={}", self.host(FIRST_DATABASE_HOST).name);
        self.kubus(&format!("cordon {others}"))?;
        self.kubus(&format!("apply -f {}", manifest("first")?))?;
        eventually("the database", || self.kubus("wait pod/db-0 --for=condition=Ready"))?;
        self.kubus(&format!("uncordon {others}"))?;
        eventually("the shop", || self.client.insert(self.address, PROBE_ROW))?;
        self.kubus(&format!("notify set soak --type=webhook --url=http://{WEBHOOK}")).map(drop)
    }

    /// Runs the installed release's `kubus upgrade` with an archive of the current one.
    pub fn upgrade(&self) -> anyhow::Result<()> {
        let pack = r#"mkdir release; ln -s "$@" release; tar -ch release | gzip -1 >release.tar.gz
            sha256sum release.tar.gz >SHA256SUMS"#;
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/vm/host.sh");
        let components = ["apiserver", "controllers", "gateway", "ingress", "nodeagent", "scheduler"];
        let mut shell = Command::new("sh");
        shell.args(["-ec", pack, "sh"]).args([script, program("kubus")]);
        shell.args(components.map(|name| program(&format!("kubus-{name}"))));
        command::output(shell.current_dir(std::env::temp_dir()))?;
        self.kubus(&format!("upgrade {}", temporary("release.tar.gz")))?;

        let version = command::output(Command::new(program("kubus")).arg("--version"))?;
        for host in &self.testbed.hosts {
            ensure!(host.kubus(&["--version"])? == version, "{} was not upgraded", host.name);
            // The host would boot with the old release's script.
            _ = std::fs::remove_file(host.programs.join("host.sh"));
        }
        // Until then only the first host has the bucket.
        eventually("the shared settings", || {
            let bucket = self.field("clustersettings/cluster", ".spec.backup-bucket")?;
            ensure!(bucket.trim() == self.bucket.url, "the cluster's bucket is {bucket:?}");
            Ok(())
        })
    }
}
