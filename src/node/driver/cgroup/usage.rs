//! Reads the few counters that the usage history samples. Unlike [`super::stats`], this runs
//! periodically for every task, so it opens as few files as possible.

use std::path::Path;

use super::Cgroup;
use super::limits::Version;
use super::stats::{field, text};

/// Maximum number of processes per task whose I/O is added up on cgroup v1.
const MAX_PROCESSES: usize = 128;
/// On cgroup v1, an unlimited cgroup has a memory limit above this.
const UNLIMITED_BYTES: u64 = 1 << 62;

/// Cumulative counters and current memory of a task. `None` if the kernel does not provide one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskCounters {
    /// CPU time, in nanoseconds.
    pub cpu_nanos: Option<u64>,
    /// Memory without the inactive page cache, in bytes, as in `docker stats`.
    pub memory_bytes: Option<u64>,
    /// Hard memory limit, in bytes.
    pub memory_limit_bytes: Option<u64>,
    /// Bytes read from and written to disks.
    pub disk_bytes: Option<[u64; 2]>,
}

/// Reads the counters. On cgroup v2, only I/O on `disks` (`major:minor`) is counted.
pub(crate) fn read(cgroup: &Cgroup, disks: &[String]) -> TaskCounters {
    match cgroup.version() {
        Version::V1 => read_v1(cgroup),
        Version::V2 => cgroup.dir("cgroup").map(|dir| read_v2(&dir, disks)).unwrap_or_default(),
    }
}

fn number(dir: &Path, file: &str) -> Option<u64> {
    text(dir, file).trim().parse().ok()
}

fn read_v1(cgroup: &Cgroup) -> TaskCounters {
    let memory = cgroup.dir("memory");
    let stat = memory.as_ref().map(|dir| text(dir, "memory.stat")).unwrap_or_default();
    let inactive = field(&stat, "total_inactive_file").unwrap_or(0);
    let usage = memory.and_then(|dir| number(&dir, "memory.usage_in_bytes"));
    let limit = field(&stat, "hierarchical_memory_limit");
    TaskCounters {
        cpu_nanos: cgroup.dir("cpuacct").and_then(|dir| number(&dir, "cpuacct.usage")),
        memory_bytes: usage.map(|usage| usage.saturating_sub(inactive)),
        memory_limit_bytes: limit.filter(|limit| *limit < UNLIMITED_BYTES),
        disk_bytes: cgroup.dir("pids").and_then(|dir| process_io(&text(&dir, "cgroup.procs"))),
    }
}

/// Adds up the I/O of processes, which includes that of the children that they have reaped. The v1
/// `blkio` controller misses buffered writes, and only containers join it.
fn process_io(pids: &str) -> Option<[u64; 2]> {
    let read = |pid: &str| {
        let io = text(&Path::new("/proc").join(pid), "io");
        Some([field(&io, "read_bytes:")?, field(&io, "write_bytes:")?])
    };
    pids.lines().take(MAX_PROCESSES).filter_map(read).reduce(add)
}

fn read_v2(dir: &Path, disks: &[String]) -> TaskCounters {
    let cpu = field(&text(dir, "cpu.stat"), "usage_usec");
    let inactive = field(&text(dir, "memory.stat"), "inactive_file").unwrap_or(0);
    let io = std::fs::read_to_string(dir.join("io.stat")).ok();
    TaskCounters {
        cpu_nanos: cpu.map(|micros| micros.saturating_mul(1000)),
        memory_bytes: number(dir, "memory.current").map(|usage| usage.saturating_sub(inactive)),
        memory_limit_bytes: number(dir, "memory.max"),
        disk_bytes: io.map(|io| disk_io(&io, disks)),
    }
}

/// Parses `io.stat`. It lists the same I/O for a RAID or LVM device and for the disks below it.
fn disk_io(stat: &str, disks: &[String]) -> [u64; 2] {
    let of_disk = |line: &str| {
        // A device without I/O has no fields and no line break before the next device.
        let (devices, fields) = line.split_once(" rbytes=")?;
        let device = devices.rsplit(' ').next()?;
        let mut fields = fields.split(' ');
        let bytes = [fields.next()?, fields.next()?.strip_prefix("wbytes=")?];
        let is_counted = disks.is_empty() || disks.iter().any(|disk| disk == device);
        is_counted.then(|| bytes.map(|number| number.parse().unwrap_or(0)))
    };
    stat.lines().filter_map(of_disk).fold([0; 2], add)
}

fn add(one: [u64; 2], other: [u64; 2]) -> [u64; 2] {
    [one[0].saturating_add(other[0]), one[1].saturating_add(other[1])]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn v2_usage_omits_inactive_cache_and_stacked_devices() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        let disks = ["8:0".to_owned(), "8:16".to_owned()];
        assert_eq!(read_v2(dir.path(), &disks), TaskCounters::default());
        write("cpu.stat", "usage_usec 1500\nuser_usec 1000\n");
        write("memory.current", "4096\n");
        write("memory.max", "max\n");
        write("memory.stat", "anon 1024\nactive_file 8\ninactive_file 1000\n");
        let io = "9:2 rbytes=30 wbytes=5 rios=1\n7:0 8:0 rbytes=10 wbytes=5 rios=1\n\
                  8:16 rbytes=20 wbytes=5 rios=1\n";
        write("io.stat", io);
        let expected = TaskCounters {
            cpu_nanos: Some(1_500_000),
            memory_bytes: Some(3096),
            memory_limit_bytes: None,
            disk_bytes: Some([30, 10]),
        };
        assert_eq!(read_v2(dir.path(), &disks), expected);
    }
}
