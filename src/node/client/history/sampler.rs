//! Measures the node and its running tasks, and turns counters into rates. All calls block.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use stead_driver::{ProcessId, TaskHandle};
use stead_model::{Allocation, Node};
use stead_sys::clock;

use super::format::{
    CPU, DISK_READ, DISK_USED, DISK_WRITE, MEMORY, NETWORK_IN, NETWORK_OUT, Sample, Source, Values,
    stored_name,
};
use super::host::{self, Pair};
use crate::alloc::handle::AllocHandle;
use crate::endpoint::host_memory;
use crate::run::AllocHandles;

/// Longest period of one sample. A longer pause is a gap.
pub(super) const MAX_PERIOD: Duration = Duration::from_mins(15);
const NANOS_PER_SEC: u64 = 1_000_000_000;

/// Identifies a pair of counters between two samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Counter {
    NodeCpu,
    NodeDisk,
    NodeNetwork,
    /// By the PID and the start time of the task's main process.
    TaskCpu(i32, u64),
    TaskDisk(i32, u64),
    /// By the inode of the network namespace.
    Network(u64),
}

/// The counters of the previous sample.
#[derive(Debug)]
pub(super) struct Sampler {
    /// A directory on the file system whose used space is recorded.
    data_dir: PathBuf,
    counters: BTreeMap<Counter, Pair>,
    taken: Instant,
    /// Wall clock time of `taken`, in Unix nanoseconds.
    taken_unix: i64,
}

/// One sample in progress.
struct Pass {
    before: BTreeMap<Counter, Pair>,
    now: BTreeMap<Counter, Pair>,
    elapsed: Duration,
    /// A task that started after this Unix time in nanoseconds had zero counters then.
    since_unix: i64,
    core_khz: u64,
    disks: Vec<String>,
    host_namespace: Option<u64>,
}

impl Sampler {
    pub(super) fn new(data_dir: PathBuf) -> Self {
        let (taken, taken_unix) = (clock::monotonic(), clock::unix_nanos());
        Self { data_dir, counters: BTreeMap::new(), taken, taken_unix }
    }

    /// Returns the usage since the previous call, as a sample that ends at `time`.
    pub(super) fn sample(&mut self, time: u64, node: &Node, allocs: &AllocHandles) -> Sample {
        let (now, now_unix) = (clock::monotonic(), clock::unix_nanos());
        let mut elapsed = now - std::mem::replace(&mut self.taken, now);
        let mut since_unix = std::mem::replace(&mut self.taken_unix, now_unix);
        if elapsed > MAX_PERIOD {
            self.counters.clear();
            (elapsed, since_unix) = (Duration::from_secs(1), now_unix);
        }
        let cpu = &node.node_resources.cpu;
        let total_khz = kilohertz(cpu.cpu_shares);
        let (disks, disk_bytes) = host::disks();
        let mut pass = Pass {
            before: std::mem::take(&mut self.counters),
            now: BTreeMap::new(),
            elapsed,
            since_unix,
            core_khz: total_khz / u64::from(cpu.total_cpu_cores).max(1),
            disks,
            host_namespace: host::namespace_of("self"),
        };
        let space = host::disk_space(&self.data_dir);
        let mut rows = vec![pass.node(total_khz, disk_bytes, space)];
        for runner in allocs.values() {
            pass.alloc(runner, &mut rows);
        }
        self.counters = pass.now;
        let duration = (elapsed + Duration::from_millis(500)).as_secs().max(1);
        Sample { time, duration, rows }
    }
}

fn kilohertz(mhz: i64) -> u64 {
    u64::try_from(mhz).unwrap_or(0).saturating_mul(1_000)
}

/// Returns `value × factor / divisor`, rounded up so that any activity stays visible.
fn scale(value: u64, factor: u64, divisor: u128) -> u64 {
    let scaled = (u128::from(value) * u128::from(factor)).div_ceil(divisor.max(1));
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

impl Pass {
    /// Stores a reading, and returns the increase since the previous sample.
    fn increase(&mut self, counter: Counter, now: Option<Pair>, is_new: bool) -> Option<[u64; 2]> {
        let now = now?;
        self.now.insert(counter, now);
        match self.before.get(&counter) {
            Some(before) => now.since(*before),
            None => is_new.then_some(now.values),
        }
    }

    /// Like [`Self::increase`], per second.
    fn rates(&mut self, counter: Counter, now: Option<Pair>, is_new: bool) -> [Option<u64>; 2] {
        let (increase, nanos) = (self.increase(counter, now, is_new), self.elapsed.as_nanos());
        increase.map_or([None; 2], |both| both.map(|one| Some(scale(one, NANOS_PER_SEC, nanos))))
    }

    fn node(&mut self, khz: u64, disk: Option<Pair>, space: Option<[u64; 2]>) -> (Source, Values) {
        let (memory, mut values) = (host_memory(), Values::default());
        let ticks = self.increase(Counter::NodeCpu, host::cpu(), false);
        values[CPU] = ticks.map(|[busy, total]| scale(busy.min(total), khz, total.into()));
        values[MEMORY] = Some(memory.used).filter(|_| memory.total > 0);
        values[DISK_USED] = space.map(|[used, _]| used);
        [values[DISK_READ], values[DISK_WRITE]] = self.rates(Counter::NodeDisk, disk, false);
        [values[NETWORK_IN], values[NETWORK_OUT]] =
            self.rates(Counter::NodeNetwork, host::network(), false);
        let limits = [khz, memory.total, space.map_or(0, |[_, usable]| usable)];
        (Source { limits, ..Source::default() }, values)
    }

    fn alloc(&mut self, runner: &AllocHandle, rows: &mut Vec<(Source, Values)>) {
        let alloc = std::sync::Arc::clone(&runner.snapshot.borrow().alloc);
        for (name, task) in &runner.tasks {
            let handle = task.snapshot.borrow().handle.clone();
            rows.extend(handle.and_then(|handle| self.task(&alloc, name, &handle)));
        }
    }

    fn task(
        &mut self,
        alloc: &Allocation,
        name: &str,
        handle: &TaskHandle,
    ) -> Option<(Source, Values)> {
        let ProcessId { pid, start_time } = handle.process()?;
        let namespace = host::namespace_of(pid);
        let host_network = namespace.is_some() && namespace == self.host_namespace;
        // The first task in a namespace records its traffic.
        let network = namespace.filter(|_| !host_network).map(Counter::Network);
        let network = network.filter(|counter| !self.now.contains_key(counter));
        let traffic = network.and_then(|_| host::network_of(pid));
        // This fails if the process has exited, so the PID above was not another process's.
        let counters = handle.counters(&self.disks)?;
        let is_new = handle.started_at().is_some_and(|started| started >= self.since_unix);
        let mut values = Values::default();
        let cpu = counters.cpu_nanos.map(|nanos| Pair::new((), [nanos, 0]));
        let cpu = self.increase(Counter::TaskCpu(pid, start_time), cpu, is_new);
        values[CPU] = cpu.map(|[nanos, _]| scale(nanos, self.core_khz, self.elapsed.as_nanos()));
        values[MEMORY] = counters.memory_bytes;
        let disk = counters.disk_bytes.map(|bytes| Pair::new((), bytes));
        [values[DISK_READ], values[DISK_WRITE]] =
            self.rates(Counter::TaskDisk(pid, start_time), disk, is_new);
        if let Some(network) = network {
            // The namespace outlives a restart of its tasks, and its inode can be reused.
            let traffic = traffic.map(|pair| Pair::new((pair.origin, &alloc.id), pair.values));
            [values[NETWORK_IN], values[NETWORK_OUT]] = self.rates(network, traffic, false);
        }
        let resources = alloc.allocated_resources.tasks.get(name);
        let reserved = resources.map_or(0, |resources| kilohertz(resources.cpu.cpu_shares));
        // With `memory_max = -1`, the cgroup's limit is the memory of the node, which tasks share.
        let task = alloc.group().and_then(|group| group.tasks.iter().find(|it| it.name == name));
        let is_limited = task.is_none_or(|task| task.resources.memory_max_mb >= 0);
        let source = Source {
            alloc: stored_name(alloc.id.as_str()),
            task: stored_name(name),
            namespace: stored_name(&alloc.namespace),
            job: stored_name(&alloc.job_id),
            parent: alloc.job.as_ref().map(|job| stored_name(&job.parent_id)).unwrap_or_default(),
            group: stored_name(&alloc.task_group),
            host_network,
            limits: [reserved, counters.memory_limit_bytes.filter(|_| is_limited).unwrap_or(0), 0],
        };
        Some((source, values))
    }
}
