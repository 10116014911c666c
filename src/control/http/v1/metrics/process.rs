//! Resource usage of the agent process, under the names that Prometheus client libraries use.

use stead_model::gauge::{Gauge, Labels};
use stead_sys::open_files::OpenFiles;

/// `USER_HZ`, the unit of CPU times in `proc_pid_stat(5)`. It is 100 on all supported
/// architectures.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn gauges() -> Vec<Gauge> {
    let read = |file: &str| std::fs::read_to_string(file).unwrap_or_default();
    let status = read("/proc/self/status");
    let status_field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0.0)
    };
    let files = OpenFiles::own().ok();
    let files = files.map_or((0, 0), |files| (files.count, files.most));
    let count = |count: u64| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    let resident = status_field("VmRSS:") * 1024.0;
    [
        ("nomad.runtime.alloc_bytes", resident),
        ("process.resident_memory_bytes", resident),
        ("process.threads", status_field("Threads:")),
        ("process.cpu_seconds_total", cpu_seconds(&read("/proc/self/stat"))),
        ("process.open_fds", count(files.0)),
        ("process.max_fds", count(files.1)),
    ]
    .map(|(name, value)| Gauge::new(name, &Labels::new(), value))
    .into()
}

/// Returns user plus system CPU time from `/proc/<pid>/stat`. The parenthesized process name may
/// contain any character.
fn cpu_seconds(stat: &str) -> f64 {
    let after = stat.rsplit_once(") ").map_or("", |(_, after)| after);
    let ticks = after.split(' ').skip(11).take(2).filter_map(|field| field.parse::<f64>().ok());
    ticks.sum::<f64>() / TICKS_PER_SECOND
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::float_cmp, reason = "the expected values are exact")]
    fn parses_cpu_time_after_any_process_name() {
        assert_eq!(cpu_seconds("7 (a) b) S 1 7 7 0 -1 4 5 0 0 0 150 50 0 0 20 0"), 2.0);
        assert_eq!(cpu_seconds(""), 0.0);
        assert!(gauges().iter().any(|gauge| gauge.name == "process.open_fds" && gauge.value > 2.0));
    }
}
