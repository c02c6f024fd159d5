//! Pebble as the CA, and Knot as the name server of the zone `test`, which also stands in for a resolver.

use kubus_tests::testbed::command::output;
use kubus_tests::tools;
use serde_json::json;
use std::fs::File;
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The CA's name in CAA records.
pub const CAA_IDENTITY: &str = "pebble.test";
/// May update the zone's TXT records.
pub const UPDATE_KEY: &str = "hmac-sha256:kubus:b25seSBmb3IgdGhlIHRlc3RzIG9mIEt1YnVzIQ==";
/// For external account binding, with the ID `kubus`.
pub const BINDING_KEY: &str = "b25seSBmb3IgdGhlIHRlc3RzIG9mIEt1YnVzLCBhbmQgbm90IHNlY3JldA";
/// The CA refuses orders with this name.
pub const BLOCKED_NAME: &str = "blocked.example.test";
const ACME_PORT: u16 = 14_000;
const MANAGEMENT_PORT: u16 = 15_000;
const START_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq)]
pub enum Policy {
    Open,
    /// Requires external account binding, and reuses valid authorizations.
    Commercial,
}

/// Dropping it stops both servers.
pub struct AcmeServers {
    address: Ipv4Addr,
    directory: TempDir,
    processes: Vec<Child>,
}

impl AcmeServers {
    /// Listens on `address` in the caller's network namespace. Every order is validated again.
    pub fn start(address: Ipv4Addr, certificate_lifetime: Duration) -> Self {
        Self::with_policy(address, certificate_lifetime, Policy::Open)
    }

    pub fn with_policy(address: Ipv4Addr, certificate_lifetime: Duration, policy: Policy) -> Self {
        let mut servers = Self { address, directory: TempDir::new().expect("a directory"), processes: Vec::new() };
        servers.start_knot();
        servers.start_pebble(certificate_lifetime, policy);
        let began = Instant::now();
        let listens = |port: &u16| TcpStream::connect((address, *port)).is_ok();
        while !([ACME_PORT, MANAGEMENT_PORT].iter().all(listens) && servers.knotc("zone-read test").is_ok()) {
            assert!(began.elapsed() < START_TIMEOUT, "Pebble or Knot has not started");
            kubus_testbed::pause(began);
        }
        servers.write("root.pem", &servers.manage("roots/0", &[]));
        servers
    }

    fn start_knot(&mut self) {
        let address = self.address;
        let directory = self.path("");
        let secret = UPDATE_KEY.rsplit(':').next().expect("a secret");
        let config = include_str!("knot.conf").replace("$ADDRESS", &address.to_string());
        self.write("knot.conf", &config.replace("$DIRECTORY", &directory).replace("$SECRET", secret));
        self.write("test.zone", &format!("$TTL 1\n@ SOA ns admin 1 60 60 60 1\n@ NS ns\nns A {address}\n"));
        self.spawn("knot", Command::new(tools::require("knotd")).args(["-c", "knot.conf"]));
    }

    fn start_pebble(&mut self, lifetime: Duration, policy: Policy) {
        let address = self.address;
        let serving = rcgen::generate_simple_self_signed([address.to_string()]).expect("a certificate");
        self.write("pebble.pem", &serving.cert.pem());
        self.write("pebble.key", &serving.signing_key.serialize_pem());
        let config = json!({"pebble": {
            "listenAddress": format!("{address}:{ACME_PORT}"),
            "managementListenAddress": format!("{address}:{MANAGEMENT_PORT}"),
            "certificate": "pebble.pem", "privateKey": "pebble.key", "keyAlgorithm": "ecdsa",
            "httpPort": 80, "tlsPort": 443, "caaIdentities": [CAA_IDENTITY], "retryAfter": {"authz": 1, "order": 1},
            "domainBlocklist": [BLOCKED_NAME], "externalAccountMACKeys": {"kubus": BINDING_KEY},
            "externalAccountBindingRequired": policy == Policy::Commercial,
            "profiles": {"default": {"description": "default", "validityPeriod": lifetime.as_secs()}},
        }});
        self.write("pebble.json", &config.to_string());
        let mut pebble = Command::new(tools::require("pebble"));
        pebble.args(["-strict", "-config", "pebble.json", "-dnsserver", &format!("{address}:53")]);
        let reuse_percent = if policy == Policy::Commercial { "100" } else { "0" };
        // By default, Pebble does these at random.
        pebble.envs([
            ("PEBBLE_VA_NOSLEEP", "1"),
            ("PEBBLE_WFE_NONCEREJECT", "0"),
            ("PEBBLE_AUTHZREUSE", reuse_percent),
        ]);
        self.spawn("pebble", &mut pebble);
    }

    fn spawn(&mut self, name: &str, command: &mut Command) {
        let log = File::create(self.path(&format!("{name}.log"))).expect("a log");
        command.current_dir(self.directory.path()).stdout(log.try_clone().expect("a log")).stderr(log);
        self.processes.push(command.spawn().expect(name));
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.path(name), content).expect(name);
    }

    fn knotc(&self, line: &str) -> anyhow::Result<String> {
        output(Command::new(tools::require("knotc")).args(["-b", "-s", &self.path("knot.sock")]).args(line.split(' ')))
    }

    fn manage(&self, path: &str, arguments: &[&str]) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*", "--cacert", &self.path("pebble.pem")]).args(arguments);
        output(curl.arg(format!("https://{}:{MANAGEMENT_PORT}/{path}", self.address))).expect(path)
    }

    /// The flags of `kubus up` that select these servers. `--acme-email` is not among them.
    pub fn flags(&self) -> String {
        let address = self.address;
        let ca_file = self.path("pebble.pem");
        format!(
            "--acme-directory=https://{address}:{ACME_PORT}/dir --acme-ca-file={ca_file} --acme-resolvers={address}"
        )
    }

    /// The file that verifies issued certificates.
    pub fn root_file(&self) -> String {
        self.path("root.pem")
    }

    /// Replaces the records of one type of a name that ends in `.test`.
    pub fn set_records(&self, name: &str, kind: &str, values: &[&str]) {
        self.knotc("zone-begin test").expect("a transaction");
        // It fails if there are none.
        _ = self.knotc(&format!("zone-unset test {name}. {kind}"));
        for value in values {
            self.knotc(&format!("zone-set test {name}. 1 {kind} {value}")).expect(value);
        }
        self.knotc("zone-commit test").expect("a commit");
    }

    /// All records, one on each line.
    pub fn zone(&self) -> String {
        self.knotc("zone-read test").expect("the zone")
    }

    /// Moves the renewal window of a certificate, given as PEM, into the past. A new leader reads it at once.
    pub fn ask_for_renewal(&self, certificate: &str) {
        let window = json!({"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}});
        let body = json!({"Certificate": certificate, "ARIResponse": window.to_string()});
        self.manage("set-renewal-info/", &["--data-binary", &body.to_string()]);
    }

    /// The log of `pebble`, which has a line for each request, or that of `knot`.
    pub fn log(&self, server: &str) -> String {
        std::fs::read_to_string(self.path(&format!("{server}.log"))).unwrap_or_default()
    }

    /// The number of orders that the CA has received.
    pub fn orders(&self) -> usize {
        self.log("pebble").matches("POST /order-plz").count()
    }
}

impl Drop for AcmeServers {
    fn drop(&mut self) {
        for process in &mut self.processes {
            _ = process.kill();
            _ = process.wait();
        }
        if std::thread::panicking() {
            println!("{}{}", self.log("knot"), self.log("pebble"));
        }
    }
}
