//! Reads the node's CPU, disk and network counters, and those of a task's network namespace.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::fingerprint;

const SECTOR_BYTES: u64 = 512;

/// Two cumulative counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Pair {
    /// Identifies the devices or the process that were counted.
    pub origin: u64,
    pub values: [u64; 2],
}

impl Pair {
    pub(super) fn new(origin: impl Hash, values: [u64; 2]) -> Self {
        let mut hasher = DefaultHasher::new();
        origin.hash(&mut hasher);
        Self { origin: hasher.finish(), values }
    }

    /// Returns the increase, or `None` if the counters were reset or count something else now.
    pub(super) fn since(self, before: Self) -> Option<[u64; 2]> {
        let increase = |index: usize| self.values[index].checked_sub(before.values[index]);
        Some([increase(0)?, increase(1)?]).filter(|_| self.origin == before.origin)
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Returns the busy and the total time of all cores, in clock ticks.
pub(super) fn cpu() -> Option<Pair> {
    parse_cpu(&read("/proc/stat"))
}

fn parse_cpu(stat: &str) -> Option<Pair> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
    // Guest time follows, which is part of user time.
    let times: Vec<u64> = fields.take(8).map_while(|field| field.parse().ok()).collect();
    let (total, idle) = (times.iter().sum::<u64>(), times.get(3)? + times.get(4)?);
    Some(Pair::new((), [total - idle, total]))
}

/// Returns the `major:minor` of the physical disks, and the bytes read from and written to them.
pub(crate) fn disks() -> (Vec<String>, Option<Pair>) {
    parse_disks(&read("/proc/diskstats"), |name| {
        // With NVMe multipath, `nvme0c0n1` is a path to `nvme0n1`.
        let is_path = name.starts_with("nvme") && name.contains('c');
        !is_path && Path::new("/sys/block").join(name).join("device").exists()
    })
}

fn parse_disks(stats: &str, is_physical: impl Fn(&str) -> bool) -> (Vec<String>, Option<Pair>) {
    let (mut devices, mut bytes) = (Vec::new(), [0_u64; 2]);
    for line in stats.lines() {
        let fields: Vec<&str> = line.split_whitespace().take(10).collect();
        let [major, minor, name, _, _, read, _, _, _, written] = fields[..] else { continue };
        if is_physical(name) {
            devices.push(format!("{major}:{minor}"));
            for (sum, sectors) in bytes.iter_mut().zip([read, written]) {
                let sectors = sectors.parse::<u64>().unwrap_or(0);
                *sum = sum.saturating_add(sectors.saturating_mul(SECTOR_BYTES));
            }
        }
    }
    let pair = (!devices.is_empty()).then(|| Pair::new(&devices, bytes));
    (devices, pair)
}

/// Returns the used and the usable bytes of the file system of `path`, as `df` does.
pub(super) fn disk_space(path: &Path) -> Option<[u64; 2]> {
    let stat = nix::sys::statvfs::statvfs(path).ok()?;
    let used = stat.blocks().saturating_sub(stat.blocks_free());
    let blocks = [used, used.saturating_add(stat.blocks_available())];
    Some(blocks.map(|blocks| blocks.saturating_mul(stat.fragment_size())))
}

/// Returns the bytes received and sent on the physical interfaces. Bridges, bonds and tunnels carry
/// the same traffic again. A node in a container has none, and uses its default route's interface.
pub(super) fn network() -> Option<Pair> {
    let table = read("/proc/net/dev");
    let is_physical = |name: &str| Path::new("/sys/class/net").join(name).join("device").exists();
    parse_network(&table, is_physical).or_else(|| {
        let default = fingerprint::default_route()?;
        parse_network(&table, |name| name == default)
    })
}

/// Identifies the network namespace of a process. `pid` may be `self`.
pub(crate) fn namespace_of(pid: impl std::fmt::Display) -> Option<u64> {
    Some(fs::metadata(format!("/proc/{pid}/ns/net")).ok()?.ino())
}

/// Returns the bytes received and sent in the network namespace of a process, except on loopback.
pub(super) fn network_of(pid: i32) -> Option<Pair> {
    parse_network(&read(&format!("/proc/{pid}/net/dev")), |name| name != "lo")
}

fn parse_network(table: &str, is_counted: impl Fn(&str) -> bool) -> Option<Pair> {
    let (mut names, mut bytes) = (Vec::new(), [0_u64; 2]);
    for (name, fields) in table.lines().filter_map(|line| line.trim_start().split_once(':')) {
        if is_counted(name) {
            names.push(name);
            // Eight columns for received traffic, then eight for sent traffic.
            for (sum, field) in bytes.iter_mut().zip(fields.split_whitespace().step_by(8)) {
                *sum = sum.saturating_add(field.parse().unwrap_or(0));
            }
        }
    }
    (!names.is_empty()).then(|| Pair::new(names, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_parsed() {
        let cpu = parse_cpu("cpu  10 1 5 80 3 0 1 0 7 0\ncpu0 1 1 1 1\n").unwrap();
        assert_eq!(cpu.values, [17, 100]);
        let stats = " 8 0 sda 1 0 4 0 1 0 2 0 0\n 8 1 sda1 1 0 4 0 1 0 2 0 0\n 7 0 loop0 0\n";
        let (devices, disks) = parse_disks(stats, |name| name == "sda");
        assert_eq!((devices, disks.unwrap().values), (vec!["8:0".to_owned()], [2048, 1024]));
        let table = "Inter-| Receive\n face |bytes\n    lo: 9 1 0 0 0 0 0 0 9 1 0 0 0 0 0 0\n  \
                     eth0:100 1 0 0 0 0 0 0 200 1 0 0 0 0 0 0\n";
        assert_eq!(parse_network(table, |name| name != "lo").unwrap().values, [100, 200]);
        assert_eq!(parse_network(table, |_| false), None);
    }

    #[test]
    fn a_reset_or_another_device_gives_no_increase() {
        let before = Pair::new("eth0", [100, 200]);
        assert_eq!(Pair::new("eth0", [150, 200]).since(before), Some([50, 0]));
        assert_eq!(Pair::new("eth0", [150, 10]).since(before), None);
        assert_eq!(Pair::new("eth1", [9_000, 9_000]).since(before), None);
    }
}
