//! Reads the counters of a task for `docker stats`. All calls block.

use std::fs;

use stead_docker::{Host, Interface, Usage};
use stead_driver::TaskHandle;
use stead_model::Timestamp;
use stead_sys::clock;

use crate::history::host;

/// Maximum number of processes whose threads are counted. Each further one counts as one thread.
const MAX_PROCESSES: usize = 256;

/// Returns `None` if the task has no running process.
pub(crate) fn read(handle: &TaskHandle, node: &Host) -> Option<Usage> {
    let pid = handle.process()?.pid;
    let has_own_network = host::namespace_of(pid) != host::namespace_of("self");
    let table = has_own_network.then(|| fs::read_to_string(format!("/proc/{pid}/net/dev")).ok());
    let (stats, uptime) = (handle.stats().ok()?, clock::uptime());
    // This fails if the process has exited, so the PID above was not another process's.
    let counters = handle.counters(&host::disks().0)?;
    let threads = |pid: &i32| fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    let counted: usize = stats.pids.iter().take(MAX_PROCESSES).map(threads).sum();
    let in_use = counters.memory_bytes.unwrap_or(stats.memory_usage);
    Some(Usage {
        time: Timestamp(stats.at),
        cpu_nanos: stats.cpu_total,
        cpu_user_nanos: stats.cpu_user,
        cpu_system_nanos: stats.cpu_system,
        host_cpu_nanos: u64::try_from(uptime.as_nanos()).unwrap_or(0).wrapping_mul(node.cores),
        cores: node.cores,
        throttled_periods: stats.throttled_periods,
        throttled_nanos: stats.throttled_time,
        memory_bytes: stats.memory_usage,
        memory_peak_bytes: stats.memory_max_usage,
        memory_limit_bytes: counters.memory_limit_bytes.unwrap_or(node.memory_bytes),
        anonymous_bytes: stats.memory_rss,
        cache_bytes: stats.memory_cache,
        inactive_cache_bytes: stats.memory_usage.saturating_sub(in_use),
        threads: (counted + stats.pids.len().saturating_sub(MAX_PROCESSES)) as u64,
        disk_bytes: counters.disk_bytes,
        interfaces: interfaces(&table.flatten().unwrap_or_default()),
    })
}

/// Parses `/proc/<pid>/net/dev`, which has eight columns for each direction.
fn interfaces(table: &str) -> Vec<Interface> {
    let parse = |line: &str| {
        let (name, fields) = line.trim_start().split_once(':').filter(|(name, _)| *name != "lo")?;
        let fields: Vec<u64> = fields.split_whitespace().map_while(|it| it.parse().ok()).collect();
        let (received, sent) = (*fields.first_chunk()?, *fields.get(8..)?.first_chunk()?);
        Some(Interface { name: name.to_owned(), received, sent })
    };
    table.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_omit_the_header_and_loopback() {
        let table = "Inter-| Receive\n    lo: 9 1 0 0 0 0 0 0 9 1 0 0 0 0 0 0\n  \
                     eth0:100 2 3 4 0 0 0 0 200 5 6 7 0 0 0 0\n";
        let (received, sent) = ([100, 2, 3, 4], [200, 5, 6, 7]);
        assert_eq!(interfaces(table), [Interface { name: "eth0".to_owned(), received, sent }]);
    }
}
