//! Transient systemd units that place the stop of the tasks in a host shutdown. They need no unit
//! file, have no process, and outlive the agent. systemd stops, in this order:
//!
//! ```text
//! stead.service                      stops the tasks, if it runs
//! stead-shutdown.service             `stead __halt` stops those that still run
//! stead-{tasks,helpers}.scope        shims, proxies and the interim DNS server; also the network
//! stead-shutdown-disks-<n>.service   only carries the order
//! every mounted disk, and each tunnel of `wg-quick`
//! ```
//!
//! The dependencies of a running unit cannot change, so a new disk replaces the unit of the disks.
//! A unit that names a scope must end with it: systemd keeps a stopped unit loaded while another
//! refers to it, and then refuses to create it again.

use std::collections::BTreeSet;
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use stead_driver::service;
use stead_model::Nanos;
use stead_sys::command::command;
use stead_sys::escape::SystemdEnvValue;
use stead_sys::file_system::FileSystems;
use stead_sys::fs::write_atomic;
use stead_sys::tasks::{TaskSet, blocking};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::VERB;
use crate::ClientConfig;

/// Units that tasks may need while they stop.
const NETWORK_UNITS: &str = "network.target network-online.target nss-lookup.target tailscaled.service \
     netbird.service zerotier-one.service cni-dhcp.service";
const WIREGUARD_DIR: &str = "/etc/wireguard";
/// Types of file systems that store nothing on a disk of their own.
const VIRTUAL_KINDS: [&str; 6] = ["devtmpfs", "nsfs", "overlay", "proc", "squashfs", "tmpfs"];
const VIRTUAL_TREES: [&str; 4] = ["/dev", "/proc", "/sys", "/run/credentials"];
const MAX_DISKS: usize = 2048;
const MAX_UNIT_NAME_BYTES: usize = 255;
const MAX_LINK_NAME_BYTES: usize = 15;
/// The default timeout of a D-Bus call.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(25);
/// Minimum time between two reads of the mount table, which each start of a task changes.
const MOUNT_DEBOUNCE: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// Returns whether systemd is shutting down the host.
pub async fn is_host_shutting_down() -> bool {
    let state = systemctl(&["is-system-running"]).await;
    state.is_ok_and(|output| output.stdout.starts_with(b"stopping"))
}

/// Creates and maintains the units, if this process is a systemd service.
pub fn spawn(config: &ClientConfig, tasks: &TaskSet) {
    let Some(service) = service::own_unit() else { return };
    let units = Units {
        prefix: service::shutdown_name(&service),
        service,
        state_dir: config.state_dir.clone(),
        alloc_dir: config.alloc_dir.clone(),
        max_kill_timeout: config.max_kill_timeout,
    };
    let stop = tasks.stop_token();
    tasks.spawn("shutdown units", async move {
        while let Some(Err(error)) = stop.run_until_cancelled(Box::pin(units.maintain())).await {
            tracing::warn!(%error, "failed to create a systemd unit; a host shutdown may not stop tasks in order");
            stop.run_until_cancelled(tokio::time::sleep(RETRY_INTERVAL)).await;
        }
    });
}

struct Units {
    /// The agent's unit.
    service: String,
    prefix: String,
    state_dir: PathBuf,
    alloc_dir: PathBuf,
    max_kill_timeout: Nanos,
}

impl Units {
    /// Returns only after a failure.
    #[expect(unsafe_code, reason = "`AsyncFd` registration requires the descriptor to stay open")]
    async fn maintain(&self) -> io::Result<()> {
        self.start_halt_unit().await?;
        self.order_old_scope().await?;
        let table = File::open("/proc/self/mountinfo")?;
        // SAFETY: the `AsyncFd` owns the file, so the descriptor stays open while it is registered.
        let changes = unsafe { AsyncFd::register_with_interest(table, Interest::READABLE) }?;
        let (mut ordered, mut current) = (BTreeSet::new(), None);
        loop {
            // The file is always readable, and each change of the table triggers a new edge.
            changes.readable().await?.clear_ready();
            let alloc_dir = self.alloc_dir.clone();
            let mounts = blocking(move || {
                let mut units = mount_units(&FileSystems::read()?, &alloc_dir);
                units.extend(tunnel_units(Path::new(WIREGUARD_DIR)));
                Ok(units)
            })
            .await?;
            if !mounts.is_subset(&ordered) {
                if let Some(old) = current.replace(self.start_disks_unit(&mounts).await?) {
                    systemctl(&["stop", &old]).await?;
                }
                ordered = mounts;
            }
            tokio::time::sleep(MOUNT_DEBOUNCE).await;
        }
    }

    async fn start_halt_unit(&self) -> io::Result<()> {
        let unit = format!("{}.service", self.prefix);
        let program = std::env::current_exe()?.display().to_string();
        let variables = format!(
            "PROGRAM={}\nSTATE={}\nLIMIT={}\n",
            SystemdEnvValue(program.trim_end_matches(" (deleted)")),
            SystemdEnvValue(&std::path::absolute(&self.state_dir)?.to_string_lossy()),
            self.max_kill_timeout.0
        );
        // systemd reads the file at the stop, so the unit of an earlier agent remains valid.
        let file = format!("/run/{}.env", self.prefix);
        write_atomic(Path::new(&file), variables.as_bytes(), 0o600)?;
        // After a reload, recent systemd expands no variable in a transient unit's command.
        let script = format!("/run/{}.sh", self.prefix);
        let text = format!("exec \"$PROGRAM\" {VERB} \"$STATE\" \"$LIMIT\"\n");
        write_atomic(Path::new(&script), text.as_bytes(), 0o600)?;
        if systemctl(&["start", "--no-block", &unit]).await?.status.success() {
            return Ok(());
        }
        let properties = [
            format!("EnvironmentFile={file}"),
            // The binary may have been uninstalled by then.
            format!("ExecStop=-/bin/sh {script}"),
            format!("Before={}", self.service),
            format!("After={NETWORK_UNITS}"),
            "TimeoutStopSec=infinity".to_owned(),
            "LimitNOFILE=524288".to_owned(),
            "SyslogIdentifier=stead".to_owned(),
        ];
        start(&unit, "Stop of stead's tasks at shutdown", &properties).await
    }

    /// Orders the tasks' scope if 0.2.0 has created it, which knows only the agent's unit.
    async fn order_old_scope(&self) -> io::Result<()> {
        const SCOPE: &str = "stead-tasks.scope";
        let [halt, unit] = ["", "-scope"].map(|part| format!("{}{part}.service", self.prefix));
        let before = systemctl(&["show", "--value", "--property=Before", SCOPE]).await?.stdout;
        let before = String::from_utf8_lossy(&before);
        let precedes = |name: &str| before.split_whitespace().any(|it| it == name);
        if !precedes(&self.service) || precedes(&halt) || precedes(&unit) {
            return Ok(());
        }
        let properties =
            [format!("BindsTo={SCOPE}"), format!("After={SCOPE}"), format!("Before={halt}")];
        start(&unit, "Order of stead's tasks at shutdown", &properties).await
    }

    /// Returns the name of the unit.
    async fn start_disks_unit(&self, mounts: &BTreeSet<String>) -> io::Result<String> {
        let Self { service, prefix, .. } = self;
        let mut hasher = DefaultHasher::new();
        mounts.hash(&mut hasher);
        let unit = format!("{prefix}-disks-{:08x}.service", hasher.finish() >> 32);
        if !systemctl(&["is-active", &unit]).await?.status.success() {
            let mut properties = vec![format!("Before={service} {prefix}.service stead.slice")];
            properties.extend(mounts.iter().map(|mount| format!("After={mount}")));
            start(&unit, "Disks of stead's tasks", &properties).await?;
        }
        Ok(unit)
    }
}

/// Starts a unit that stays active without a process.
async fn start(unit: &str, description: &str, properties: &[String]) -> io::Result<()> {
    let mut run = command("systemd-run");
    run.args([
        "--quiet",
        "--collect",
        "--no-block",
        "--remain-after-exit",
        "--service-type=oneshot",
    ]);
    run.args(["--unit", unit, "--description", description]);
    run.args(properties.iter().map(|property| format!("--property={property}")));
    run.arg("true");
    let Output { status, stderr, .. } = output(run).await?;
    if status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{unit}: {}", String::from_utf8_lossy(&stderr).trim())))
}

async fn systemctl(arguments: &[&str]) -> io::Result<Output> {
    let mut systemctl = command("systemctl");
    systemctl.args(arguments);
    output(systemctl).await
}

async fn output(command: Command) -> io::Result<Output> {
    let mut command = tokio::process::Command::from(command);
    tokio::time::timeout(COMMAND_TIMEOUT, command.kill_on_drop(true).output()).await?
}

/// Returns the units of all disks. A task's own mounts would omit the disks that a `raw_exec` task
/// or a union file system uses.
fn mount_units(table: &FileSystems, alloc_dir: &Path) -> BTreeSet<String> {
    let mut disks = table.below(Path::new("/"));
    disks.retain(|disk| {
        let point = &disk.mount_point;
        !VIRTUAL_KINDS.contains(&disk.kind.as_str())
            && !VIRTUAL_TREES.iter().any(|tree| point.starts_with(tree))
            && (point == alloc_dir || !point.starts_with(alloc_dir))
    });
    let names = disks.iter().take(MAX_DISKS).map(|disk| mount_unit(&disk.mount_point));
    // Some versions of `systemd-run` remove one level of backslashes. An unknown unit is harmless.
    let spellings = names.flat_map(|name| [name.replace('\\', r"\\"), name]);
    spellings.filter(|name| name.len() <= MAX_UNIT_NAME_BYTES).collect()
}

/// Returns the unit of each configuration in `dir`. These units start after the network's targets,
/// so they would stop alongside the agent, which needs its tunnel for a handover.
fn tunnel_units(dir: &Path) -> impl Iterator<Item = String> {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.take(MAX_DISKS).filter_map(|file| {
        let name = file.file_name();
        let link = name.to_str()?.strip_suffix(".conf")?;
        let is_valid = (1..=MAX_LINK_NAME_BYTES).contains(&link.len())
            && link.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.-".contains(&it));
        is_valid.then(|| format!("wg-quick@{link}.service"))
    })
}

/// Escapes a mount point as `systemd-escape --path --suffix=mount` does.
fn mount_unit(point: &Path) -> String {
    let bytes = point.as_os_str().as_bytes().iter().skip(1).enumerate();
    let escaped = bytes.map(|(index, &byte)| match byte {
        b'/' => "-".to_owned(),
        b'.' if index > 0 => ".".to_owned(),
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b':' | b'_' => char::from(byte).to_string(),
        _ => format!(r"\x{byte:02x}"),
    });
    escaped.chain([".mount".to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_and_network_disks_are_named_as_systemd_names_them() {
        let table = FileSystems::parse(
            b"21 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
              22 21 8:17 / /mnt/HC_Volume_1 rw - xfs /dev/sdb rw\n\
              23 21 0:40 / /my-nas rw - nfs4 nas:/ rw\n\
              24 21 0:41 / /run rw - tmpfs tmpfs rw\n\
              25 21 8:1 /usr /alloc/1/usr rw - ext4 /dev/sda1 rw\n",
        );
        let units = Vec::from_iter(mount_units(&table, Path::new("/alloc")));
        assert_eq!(units, ["mnt-HC_Volume_1.mount", r"my\\x2dnas.mount", r"my\x2dnas.mount"]);
        assert_eq!(mount_unit(Path::new("/.a/b c.d")), r"\x2ea-b\x20c.d.mount");
    }
}
