//! Measures the resource usage of allocations and of the host, in the format of Nomad's API.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use stead_driver::TaskStats;
use stead_model::Timestamp;

use crate::alloc::handle::AllocHandle;
use crate::context;
use crate::task::handle::TaskRunnerHandle;

/// Per-CPU time counters, described in `proc(5)`.
const PROC_STAT: &str = "/proc/stat";

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Returns the CPU lines of `/proc/stat`.
pub(super) fn host_cpu_counters() -> String {
    read(PROC_STAT).split_inclusive('\n').take_while(|line| line.starts_with("cpu")).collect()
}

/// Cumulative usage counters of each task of an allocation.
pub(super) type Counters = BTreeMap<String, TaskStats>;

/// Resource usage of an allocation.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AllocUsage {
    /// Sum over all tasks.
    pub resource_usage: Usage,
    /// Usage of each task.
    pub tasks: BTreeMap<String, TaskUsage>,
    /// Time of the measurement.
    pub timestamp: Timestamp,
}

/// Resource usage of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskUsage {
    /// Sum over all its processes.
    pub resource_usage: Usage,
    /// Time of the measurement.
    pub timestamp: Timestamp,
    /// The task's PIDs. Per-process usage is not measured and is always zero.
    pub pids: Option<BTreeMap<String, Usage>>,
}

/// CPU and memory usage.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Usage {
    /// Memory usage.
    pub memory_stats: MemoryStats,
    /// CPU usage.
    pub cpu_stats: CpuStats,
    /// Usage of the assigned GPUs, including other tasks' share.
    pub device_stats: Vec<serde_json::Value>,
}

/// Memory usage, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MemoryStats {
    #[serde(rename = "RSS")]
    pub rss: u64,
    pub cache: u64,
    pub swap: u64,
    pub mapped_file: u64,
    pub usage: u64,
    pub max_usage: u64,
    pub kernel_usage: u64,
    pub kernel_max_usage: u64,
    pub measured: Option<Vec<&'static str>>,
}

/// CPU usage, in percent of one core. `total_ticks` is in MHz.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CpuStats {
    pub system_mode: f64,
    pub user_mode: f64,
    pub total_ticks: f64,
    pub throttled_periods: u64,
    pub throttled_time: u64,
    pub percent: f64,
    pub measured: Option<Vec<&'static str>>,
}

/// Shortest period of a CPU average.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Reads the current counters of the allocation's running tasks.
pub(super) fn task_counters(runner: &AllocHandle) -> Counters {
    let read = |(name, runner): (&String, &TaskRunnerHandle)| {
        let handle = runner.snapshot.borrow().handle.clone()?;
        Some((name.clone(), handle.stats().ok()?))
    };
    runner.tasks.iter().filter_map(read).collect()
}

/// Returns the usage of an allocation or of one task. CPU usage is the average between `before` and
/// `now`.
pub(super) fn alloc(
    runner: &AllocHandle,
    task: Option<&str>,
    core_mhz: i64,
    before: &Counters,
    now: &Counters,
) -> AllocUsage {
    let timestamp = context::now();
    let mut usage = AllocUsage { timestamp, ..AllocUsage::default() };
    for (name, runner) in runner.tasks.iter().filter(|(name, _)| task.is_none_or(|t| t == *name)) {
        let Some(stats) = now.get(name) else { continue };
        // If the task restarted between the samples, average from its start.
        let handle = runner.snapshot.borrow().handle.clone();
        let started = handle.and_then(|handle| handle.started_at()).unwrap_or(stats.at);
        let before = before.get(name).filter(|before| before.at >= started);
        let shortest = i64::try_from(SAMPLE_INTERVAL.as_nanos()).unwrap_or(i64::MAX);
        let nanos = stats.at.saturating_sub(before.map_or(started, |one| one.at)).max(shortest);
        let task_usage =
            usage_between(stats, &before.cloned().unwrap_or_default(), nanos, core_mhz);
        add(&mut usage.resource_usage, &task_usage);
        let pids = stats.pids.iter().map(|pid| (pid.to_string(), Usage::default())).collect();
        let entry = TaskUsage { resource_usage: task_usage, timestamp, pids: Some(pids) };
        usage.tasks.insert(name.clone(), entry);
    }
    usage
}

#[expect(clippy::cast_precision_loss, reason = "percentages do not need 53 bits of precision")]
fn usage_between(stats: &TaskStats, before: &TaskStats, nanos: i64, core_mhz: i64) -> Usage {
    let share = |now: u64, before: u64| now.saturating_sub(before) as f64 / nanos as f64 * 100.0;
    let total = share(stats.cpu_total, before.cpu_total);
    Usage {
        memory_stats: MemoryStats {
            rss: stats.memory_rss,
            cache: stats.memory_cache,
            swap: stats.memory_swap,
            usage: stats.memory_usage,
            max_usage: stats.memory_max_usage,
            kernel_usage: stats.memory_kernel,
            measured: Some(vec!["RSS", "Cache", "Swap", "Usage", "Max Usage", "Kernel Usage"]),
            ..MemoryStats::default()
        },
        cpu_stats: CpuStats {
            system_mode: share(stats.cpu_system, before.cpu_system),
            user_mode: share(stats.cpu_user, before.cpu_user),
            percent: total,
            total_ticks: total / 100.0 * core_mhz as f64,
            throttled_periods: stats.throttled_periods,
            throttled_time: stats.throttled_time,
            measured: Some(vec![
                "System Mode",
                "User Mode",
                "Percent",
                "Throttled Periods",
                "Throttled Time",
            ]),
        },
        device_stats: Vec::new(),
    }
}

fn add(sum: &mut Usage, task_usage: &Usage) {
    let (all, one) = (&mut sum.memory_stats, &task_usage.memory_stats);
    all.rss += one.rss;
    all.cache += one.cache;
    all.swap += one.swap;
    all.usage += one.usage;
    all.max_usage += one.max_usage;
    all.kernel_usage += one.kernel_usage;
    all.measured.clone_from(&one.measured);
    let (all, one) = (&mut sum.cpu_stats, &task_usage.cpu_stats);
    all.system_mode += one.system_mode;
    all.user_mode += one.user_mode;
    all.percent += one.percent;
    all.total_ticks += one.total_ticks;
    all.throttled_periods += one.throttled_periods;
    all.throttled_time += one.throttled_time;
    all.measured.clone_from(&one.measured);
}

/// Resource usage of the host.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostUsage {
    pub memory: HostMemory,
    #[serde(rename = "CPU")]
    pub cpu: Vec<CoreUsage>,
    pub disk_stats: Vec<DiskUsage>,
    pub alloc_dir_stats: DiskUsage,
    pub device_stats: Option<Vec<serde_json::Value>>,
    pub uptime: u64,
    #[serde(rename = "CPUTicksConsumed")]
    pub cpu_ticks_consumed: f64,
    pub timestamp: Timestamp,
}

/// Usage of one core, in percent.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CoreUsage {
    #[serde(rename = "CPU")]
    pub cpu: String,
    pub user: f64,
    pub system: f64,
    pub idle: f64,
    pub total_percent: f64,
    pub total_ticks: f64,
}

/// Memory of the host, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostMemory {
    pub total: u64,
    pub available: u64,
    pub used: u64,
    pub free: u64,
}

/// Usage of a filesystem.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DiskUsage {
    pub device: String,
    pub mountpoint: String,
    pub size: u64,
    pub used: u64,
    pub available: u64,
    pub used_percent: f64,
    pub inodes_used_percent: f64,
}

pub(crate) fn host_memory() -> HostMemory {
    let memory_info = read("/proc/meminfo");
    let bytes = |name: &str| {
        let line = memory_info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.and_then(|rest| rest.trim().strip_suffix("kB")?.trim().parse::<u64>().ok())
            .unwrap_or(0)
            * 1024
    };
    let (total, free) = (bytes("MemTotal"), bytes("MemFree"));
    let used =
        total.saturating_sub(free + bytes("Buffers") + bytes("Cached") + bytes("SReclaimable"));
    HostMemory { total, available: bytes("MemAvailable"), used, free }
}

/// Measures the host. `before` and `now` are two reads of `/proc/stat`.
pub(super) fn host(alloc_dir: &Path, core_mhz: i64, before: &str, now: &str) -> HostUsage {
    let (cpu, cpu_ticks_consumed) = core_usage(before, now, core_mhz);
    let mut disk_stats = vec![disk(Path::new("/")), disk(alloc_dir)];
    disk_stats.dedup_by(|one, other| one.device == other.device);
    let uptime = read("/proc/uptime");
    let uptime = uptime.split('.').next().and_then(|secs| secs.parse().ok()).unwrap_or(0);
    HostUsage {
        memory: host_memory(),
        cpu,
        disk_stats,
        // Nomad leaves the device and mount point empty here.
        alloc_dir_stats: DiskUsage {
            device: String::new(),
            mountpoint: String::new(),
            ..disk(alloc_dir)
        },
        device_stats: None,
        uptime,
        cpu_ticks_consumed,
        timestamp: context::now(),
    }
}

#[expect(clippy::cast_precision_loss, reason = "percentages do not need 53 bits of precision")]
fn core_usage(before: &str, now: &str, core_mhz: i64) -> (Vec<CoreUsage>, f64) {
    let mut ticks = 0.0;
    let times = |line: &str| -> Vec<f64> {
        line.split_whitespace().skip(1).filter_map(|field| field.parse().ok()).collect()
    };
    let one = |line: &str| -> Option<CoreUsage> {
        let name = line.split_whitespace().next();
        let name = name.filter(|name| name.starts_with("cpu") && name.len() > 3)?;
        let old = before.lines().find(|old| old.split_whitespace().next() == Some(name));
        let (new, old) = (times(line), old.map(times).unwrap_or_default());
        let at = |n: usize| {
            (new.get(n).copied().unwrap_or(0.0) - old.get(n).copied().unwrap_or(0.0)).max(0.0)
        };
        let all: f64 = (0..8).map(at).sum::<f64>().max(1.0);
        let percent = |time: f64| time / all * 100.0;
        let busy = percent(all - at(3) - at(4));
        let mhz = busy / 100.0 * core_mhz as f64;
        ticks += mhz;
        Some(CoreUsage {
            cpu: name.to_owned(),
            user: percent(at(0)),
            system: percent(at(2)),
            idle: percent(at(3)),
            total_percent: busy,
            total_ticks: mhz,
        })
    };
    let list = now.lines().filter_map(one).collect();
    (list, ticks)
}

#[expect(clippy::cast_precision_loss, reason = "percentages do not need 53 bits of precision")]
fn disk(path: &Path) -> DiskUsage {
    let (device, mountpoint) = mount_of(&read("/proc/self/mounts"), path);
    let Ok(stat) = nix::sys::statvfs::statvfs(path) else { return DiskUsage::default() };
    let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
    let share = |part: u64, whole: u64| part as f64 / whole.max(1) as f64 * 100.0;
    let used = bytes(stat.blocks().saturating_sub(stat.blocks_free()));
    let (size, available) = (bytes(stat.blocks()), bytes(stat.blocks_available()));
    let inodes = stat.files().saturating_sub(stat.files_free());
    DiskUsage {
        device,
        mountpoint,
        size,
        used,
        available,
        used_percent: share(used, used + available),
        inodes_used_percent: share(inodes, stat.files()),
    }
}

/// Returns the device and mount point of `path`, from a `proc_pid_mounts(5)` table. The last of
/// several mounts at one point wins.
fn mount_of(mounts: &str, path: &Path) -> (String, String) {
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.next()?, fields.next()?))
    });
    let containing = mounts.filter(|(_, at)| path.starts_with(at));
    let nearest = containing.max_by_key(|(_, at)| at.len()).unwrap_or_default();
    (nearest.0.to_owned(), nearest.1.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_belongs_to_the_nearest_mount() {
        let mounts = "/dev/sda1 / ext4 rw 0 0\ntmpfs /var/lib tmpfs rw 0 0\n/dev/sdb1 /var/lib ext4 rw 0 0\n/dev/sdc1 /var/lib/steady ext4 rw 0 0\n";
        let on = |path: &str| mount_of(mounts, Path::new(path)).0;
        assert_eq!([on("/"), on("/var/lib/stead/alloc")], ["/dev/sda1", "/dev/sdb1"]);
        assert_eq!(mount_of("", Path::new("/")), <(String, String)>::default());
    }

    #[test]
    #[expect(clippy::float_cmp, reason = "these numbers are exact")]
    fn core_usage_is_the_difference_of_two_samples() {
        let before = "cpu  9 9 9 9\ncpu0 1000 0 1000 8000 0 0 0 0\n";
        let now = "cpu  9 9 9 9\ncpu0 1020 0 1005 8075 0 0 0 0\nintr 1\n";
        let (list, ticks) = core_usage(before, now, 2000);
        assert_eq!(list.len(), 1);
        assert_eq!((list[0].total_percent, ticks), (25.0, 500.0));
        assert_eq!(core_usage("", before, 2000).0[0].idle, 80.0);
    }
}
