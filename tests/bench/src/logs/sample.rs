//! Seeded log lines with the variety of real ones: addresses, ids, sizes and latencies that differ in every line.

use rand::prelude::*;
use std::fmt::Write;

const PATHS: [&str; 8] =
    ["/", "/healthz", "/api/v1/orders/", "/api/v1/users/", "/api/v1/cart/", "/static/app.js", "/search?q=", "/login"];
const AGENTS: [&str; 4] = [
    "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/126.0.0.0 Safari/537.36",
    "Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) AppleWebKit/605.1.15 Mobile/15E148",
    "kube-probe/1.34",
    "curl/8.5.0",
];
const MESSAGES: [&str; 5] = ["request served", "cache miss", "query finished", "order stored", "retrying upstream"];
const STATUSES: [u16; 8] = [200, 200, 200, 200, 200, 304, 404, 500];
/// Lines of one JSON request, which share its trace id.
const LINES_PER_TRACE: u64 = 4;

/// A log format.
#[derive(Clone, Copy, Debug)]
pub enum Format {
    /// An HTTP server's access log.
    Text,
    /// An application's structured log.
    Json,
}

/// Writes the lines of one log.
pub struct Sample {
    format: Format,
    random: StdRng,
    number: u64,
    trace: u128,
    line: String,
    /// The time of the last line, in Unix nanoseconds.
    pub time_ns: i64,
}

impl Sample {
    pub fn new(format: Format, time_ns: i64) -> Self {
        Self { format, random: StdRng::seed_from_u64(1), number: 0, trace: 0, line: String::new(), time_ns }
    }

    /// The next line, without a newline.
    pub fn line(&mut self) -> &str {
        let random = &mut self.random;
        self.time_ns += random.random_range(1_000..2_000_000);
        if self.number.is_multiple_of(LINES_PER_TRACE) {
            self.trace = random.random();
        }
        self.number += 1;
        let time = jiff::Timestamp::from_nanosecond(self.time_ns.into()).unwrap_or_default();
        let mut pick = |count: usize| random.random_range(0..count);
        let (path, status) = (PATHS[pick(PATHS.len())], STATUSES[pick(STATUSES.len())]);
        let id = if path.len() > 1 && path.ends_with(['/', '=']) { pick(50_000).to_string() } else { String::new() };
        self.line.clear();
        _ = match self.format {
            Format::Text => {
                let (client, time, bytes) = (pick(2_000), time.strftime("%d/%b/%Y:%T +0000"), pick(20_000));
                let (network, host, agent) = (client / 250, client % 250, AGENTS[client % AGENTS.len()]);
                write!(
                    self.line,
                    r#"10.4.{network}.{host} - - [{time}] "GET {path}{id} HTTP/1.1" {status} {bytes} "-" "{agent}""#
                )
            }
            Format::Json => write!(
                self.line,
                r#"{{"time":"{time:.3}","level":"{}","logger":"shop.api","message":"{}","trace_id":"{:032x}","method":"GET","path":"{path}{id}","status":{status},"duration_ms":{}}}"#,
                if status >= 500 { "error" } else { "info" },
                MESSAGES[pick(MESSAGES.len())],
                self.trace,
                pick(400)
            ),
        };
        &self.line
    }
}
