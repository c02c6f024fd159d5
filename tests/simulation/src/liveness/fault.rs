//! The faults of hosts and links, as scenario files spell them.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Writes at the API address resume within this time after a crash or a partition.
const CLEAN_LIMIT: Duration = Duration::from_secs(5);
/// The same after a gray failure.
const GRAY_LIMIT: Duration = Duration::from_secs(10);

/// A fault of one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub host: u64,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Its processes have exited, which NATS knows at once.
    Crashed,
    PoweredOff,
    Paused,
    Unplugged,
    /// It receives nothing.
    Deaf,
    /// Nothing that it sends arrives.
    Mute,
    /// A firewall drops connections to the API address.
    Firewalled,
    /// Nothing that it sends arrives at this other host.
    CutTo(u64),
    /// It gets to run about once in this many milliseconds.
    Starved(u64),
    /// It loses this percentage of the packets that it receives.
    Lossy(u64),
    /// Its messages take this many milliseconds longer, each way.
    Distant(u64),
    /// Each commit takes this many milliseconds.
    SlowDisk(u64),
    StalledDisk,
    FullDisk,
}

impl Kind {
    /// Each kind that needs no second host. The gray ones come in two strengths.
    pub const OF_ONE_HOST: [Self; 16] = [
        Self::Crashed,
        Self::PoweredOff,
        Self::Paused,
        Self::Unplugged,
        Self::Deaf,
        Self::Mute,
        Self::Firewalled,
        Self::Starved(200),
        Self::Starved(700),
        Self::Lossy(5),
        Self::Lossy(30),
        Self::Distant(50),
        Self::Distant(150),
        Self::SlowDisk(500),
        Self::StalledDisk,
        Self::FullDisk,
    ];

    pub fn gap_limit(self) -> Duration {
        match self {
            Self::Starved(_) | Self::Lossy(_) | Self::SlowDisk(_) | Self::StalledDisk | Self::FullDisk => GRAY_LIMIT,
            _ => CLEAN_LIMIT,
        }
    }

    fn is_tolerable(self) -> bool {
        matches!(self, Self::CutTo(_) | Self::Lossy(..10) | Self::Distant(_) | Self::SlowDisk(_))
    }

    /// Whether a host with this fault must lose the leadership.
    pub fn disqualifies_leader(self) -> bool {
        !self.is_tolerable() && self != Self::Firewalled
    }

    /// Whether a host with this fault must lose the API address.
    pub fn disqualifies_holder(self) -> bool {
        !self.is_tolerable()
    }

    fn words(self) -> (&'static str, Option<u64>) {
        match self {
            Self::Crashed => ("crashed", None),
            Self::PoweredOff => ("powered-off", None),
            Self::Paused => ("paused", None),
            Self::Unplugged => ("unplugged", None),
            Self::Deaf => ("deaf", None),
            Self::Mute => ("mute", None),
            Self::Firewalled => ("firewalled", None),
            Self::CutTo(host) => ("cut-to", Some(host)),
            Self::Starved(ms) => ("starved", Some(ms)),
            Self::Lossy(percent) => ("lossy", Some(percent)),
            Self::Distant(ms) => ("distant", Some(ms)),
            Self::SlowDisk(ms) => ("slow-disk", Some(ms)),
            Self::StalledDisk => ("stalled-disk", None),
            Self::FullDisk => ("full-disk", None),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind.words() {
            (name, None) => write!(formatter, "{} {name}", self.host),
            (name, Some(number)) => write!(formatter, "{} {name} {number}", self.host),
        }
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers: Vec<u64> = text.split(' ').filter_map(|word| word.parse().ok()).collect();
        let with_number = [Kind::CutTo, Kind::Starved, Kind::Lossy, Kind::Distant, Kind::SlowDisk];
        let number = numbers.get(1).copied().unwrap_or_default();
        let kinds = with_number.map(|kind| kind(number)).into_iter().chain(Kind::OF_ONE_HOST);
        let mut faults = kinds.map(|kind| Self { host: numbers.first().copied().unwrap_or_default(), kind });
        faults.find(|fault| fault.to_string() == text).ok_or_else(|| format!("`{text}` is no fault; see `Kind`"))
    }
}
