//! The block I/O counters of a cgroup, v1 or v2: <https://docs.kernel.org/admin-guide/cgroup-v2.html#io>.

use std::collections::BTreeMap;
use std::fs;

const CGROUPS: &str = "/sys/fs/cgroup";

/// Bytes read, bytes written, reads and writes.
type Counters = [u64; 4];

/// What a cgroup did on one device.
pub struct Device {
    /// Its path, such as `/dev/sda`.
    pub name: String,
    pub counters: Counters,
}

/// The devices that a cgroup has used; none if it has no I/O controller.
pub fn read(cgroup: &str) -> Vec<Device> {
    let v1 = |name: &str| fs::read_to_string(format!("{CGROUPS}/blkio{cgroup}/blkio.throttle.{name}_recursive"));
    let by_number = match fs::read_to_string(format!("{CGROUPS}{cgroup}/io.stat")) {
        Ok(stat) => unified(&stat),
        Err(_) => legacy(&v1("io_service_bytes").unwrap_or_default(), &v1("io_serviced").unwrap_or_default()),
    };
    by_number.into_iter().map(|(number, counters)| Device { name: device_name(&number), counters }).collect()
}

fn device_name(number: &str) -> String {
    let link = fs::read_link(format!("/sys/dev/block/{number}")).unwrap_or_default();
    link.file_name().map_or_else(|| number.to_owned(), |name| format!("/dev/{}", name.display()))
}

/// Reads lines such as `8:0 rbytes=1 wbytes=2 rios=3 wios=4`.
fn unified(stat: &str) -> BTreeMap<String, Counters> {
    let device = |line: &str| {
        let value = |key: &str| line.split(' ').find_map(|word| word.strip_prefix(key)?.parse().ok());
        let counters = [value("rbytes=")?, value("wbytes=")?, value("rios=")?, value("wios=")?];
        Some((line.split(' ').next()?.to_owned(), counters))
    };
    stat.lines().filter_map(device).collect()
}

/// Reads two files with lines such as `8:0 Read 1`.
fn legacy(bytes: &str, operations: &str) -> BTreeMap<String, Counters> {
    let mut devices = BTreeMap::<String, Counters>::new();
    for (first, text) in [(0, bytes), (2, operations)] {
        for line in text.lines() {
            if let [number, direction @ ("Read" | "Write"), count] = line.split(' ').collect::<Vec<_>>()[..] {
                let counters = devices.entry(number.to_owned()).or_default();
                counters[first + usize::from(direction == "Write")] = count.parse().unwrap_or(0);
            }
        }
    }
    devices
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_cgroup_versions_give_the_same_counters() {
        let expected = BTreeMap::from([("8:0".to_owned(), [1, 2, 3, 4])]);
        assert_eq!(unified("8:16 \n8:0 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=5 dios=6\n"), expected);
        assert_eq!(legacy("8:0 Read 1\n8:0 Write 2\n8:0 Sync 9\nTotal 3\n", "8:0 Read 3\n8:0 Write 4\n"), expected);
    }
}
