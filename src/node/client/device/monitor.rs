//! Keeps the inventory current, and reports its changes to the servers and to tasks.
//!
//! On a host without such hardware, the monitor ends after one check. Otherwise it scans whenever
//! `/dev` changes, which also covers a driver that loads after the agent. Only NVIDIA GPUs are
//! polled, because they can fail without any change there.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stead_model::Node;
use stead_sys::backoff::Backoff;
use stead_sys::inotify::{Wanted, Watch};
use stead_sys::tasks::{self, CancellationToken};
use tokio::sync::{oneshot, watch};

use super::host_root::HostRoot;
use super::inventory::{self, Change, Family, HostDevice, Scan};
use super::probe;
use super::sysfs::{self, Presence};
use super::usage::has_device;
use crate::context::ClientContext;
use crate::run::AllocHandles;
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand, TaskRunnerHandle};
use crate::task::restart::ExitReason;

/// Time for the kernel and udev to create all nodes of a new device.
const SETTLE_TIME: Duration = Duration::from_millis(300);
/// A driver must respond within the fingerprint period, clamped to this range.
const MIN_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay before the first retry of a failed scan. It doubles up to the fingerprint period.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// Nomad's list of container runtimes, which jobs use to find nodes with NVIDIA GPUs.
const RUNTIMES_ATTRIBUTE: &str = "driver.docker.runtimes";

/// Runs the monitor until `stop`.
pub(crate) async fn run(
    client: Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    stop: CancellationToken,
) {
    let mut monitor = Monitor { client, allocs, errors: Vec::new() };
    stop.run_until_cancelled(Box::pin(monitor.run())).await;
}

struct Monitor {
    client: Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    /// The errors of the last scan.
    errors: Vec<String>,
}

impl Monitor {
    async fn run(&mut self) {
        let settings = Arc::clone(&self.client.devices.settings);
        let (root, period) = (self.client.devices.root(), settings.fingerprint_period);
        let (mut watch, mut retry) = (None, Backoff::new(FIRST_RETRY, period).start());
        loop {
            let own = Arc::clone(&settings);
            let present =
                tasks::blocking(move || Ok(sysfs::presence(&own))).await.unwrap_or_default();
            if !present.nvidia && !present.others && self.client.devices.current().is_empty() {
                self.client.devices.inventory.send_replace(Some(Arc::default()));
                return;
            }
            // Watch before scanning, so that no change is missed.
            if let Err(error) = watch_dev(&mut watch, &root) {
                tracing::debug!(%error, "failed to watch /dev; polling for devices instead");
                watch = None;
            }
            self.scan(present, period.clamp(MIN_TIMEOUT, MAX_TIMEOUT)).await;
            let has_nvidia =
                self.client.devices.current().iter().any(|one| one.family == Family::Nvidia);
            let pause = if self.errors.is_empty() {
                retry.reset();
                (has_nvidia || watch.is_none()).then_some(period)
            } else {
                Some(retry.advance())
            };
            wait(watch.as_ref(), pause).await;
        }
    }

    async fn scan(&mut self, present: Presence, timeout: Duration) {
        let client = Arc::clone(&self.client);
        let (settings, before) = (&client.devices.settings, client.devices.current());
        let (nvidia, others) = tokio::join!(
            async {
                if present.nvidia {
                    probe::nvidia(settings, timeout).await
                } else {
                    Scan::default()
                }
            },
            async {
                if present.others {
                    probe::others(settings, timeout).await
                } else {
                    Scan::default()
                }
            },
        );
        let now = inventory::merge(&before, &nvidia, &others, |id| !self.tasks_of(id).is_empty());
        let changes = inventory::changes(&before, &now);
        let errors: Vec<String> = nvidia.error.into_iter().chain(others.error).collect();
        for error in errors.iter().filter(|error| !self.errors.contains(error)) {
            if changes.iter().all(|change| !change.message.ends_with(error.as_str())) {
                client.emit_node_event(&format!("Failed to fingerprint devices: {error}"));
            }
        }
        self.errors = errors;
        // A task that waits for its device starts with the new inventory, and needs no restart.
        for change in &changes {
            self.notify_tasks(change);
        }
        publish(&client, &now);
        client.devices.inventory.send_replace(Some(now.into()));
        for change in &changes {
            client.emit_node_event(&change.message);
        }
    }

    /// Returns the tasks of live allocations that were assigned the device.
    fn tasks_of(&self, id: &str) -> Vec<TaskRunnerHandle> {
        let mut found = Vec::new();
        for handle in self.allocs.borrow().values() {
            let snapshot = handle.snapshot.borrow();
            let tasks = snapshot.alloc.allocated_resources.tasks.iter();
            let users = tasks.filter(|(_, task)| !snapshot.ended && has_device(task, id));
            found.extend(users.filter_map(|(name, _)| handle.tasks.get(name)).cloned());
        }
        found
    }

    fn notify_tasks(&self, change: &Change) {
        for task in self.tasks_of(&change.id) {
            let message = change.message.clone();
            let command = if change.needs_restart && task.snapshot.borrow().running {
                let reply = oneshot::channel().0;
                TaskCommand::Restart { reason: message, counted_as: ExitReason::Asked, reply }
            } else {
                TaskCommand::Emit(TaskEventKind::Source { source: "Device", message })
            };
            // A busy task must not delay the others.
            if task.commands.try_send(command).is_err() {
                tracing::debug!(device = %change.id, "failed to notify a task of a device change");
            }
        }
    }
}

/// Updates the node, which registers it again if its devices have changed.
fn publish(client: &ClientContext, devices: &[HostDevice]) {
    let groups = inventory::node_devices(devices);
    let has_nvidia = devices.iter().any(|device| device.family == Family::Nvidia);
    client.node_out.send_if_modified(|node| {
        if node.node_resources.devices == groups {
            return false;
        }
        let node: &mut Node = Arc::make_mut(node);
        node.node_resources.devices = groups;
        if has_nvidia {
            node.attributes.insert(RUNTIMES_ATTRIBUTE.to_owned(), "nvidia,runc".to_owned());
        }
        true
    });
}

/// Watches the directories in which device nodes appear, as far as they exist.
fn watch_dev(watch: &mut Option<Watch>, root: &HostRoot) -> io::Result<()> {
    const USB: &str = "/dev/bus/usb";
    let created = watch.take().map_or_else(Watch::new, Ok)?;
    let watch = watch.insert(created);
    let mask = Wanted::IN_CREATE | Wanted::IN_DELETE | Wanted::IN_MOVE;
    watch.add(File::open(root.join("/dev"))?, mask)?;
    let fixed = ["/dev/dri", "/dev/bus", USB, "/dev/serial", sysfs::SERIAL_BY_ID].map(Into::into);
    let buses = root.list(USB).into_iter().map(|bus| Path::new(USB).join(bus));
    for dir in buses.chain(fixed).filter_map(|dir| File::open(root.join(dir)).ok()) {
        watch.add(dir, mask)?;
    }
    Ok(())
}

/// Waits for a change in `/dev`, or until `pause` has passed.
async fn wait(watch: Option<&Watch>, pause: Option<Duration>) {
    let changed = async {
        let Some(watch) = watch else { return std::future::pending().await };
        drop(watch.changed().await);
        tokio::time::sleep(SETTLE_TIME).await;
    };
    match pause {
        Some(pause) => drop(tokio::time::timeout(pause, changed).await),
        None => changed.await,
    }
}
