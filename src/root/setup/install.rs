//! Inspects the host's installation and executes the steps from [`super::plan`].

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use nix::sys::statvfs::{FsFlags, statvfs};
use stead_sys::command::command;
use stead_sys::fs::write_atomic;

use super::plan::{
    BINARY, CONFIG, CONFIG_DIR, DATA, DROP_INS, Goal, InstalledState, PACKAGED, PACKAGED_UNIT,
    Step, TOKEN, UNIT,
};
use super::purge::{Volumes, purge};
use crate::agent;

#[doc(hidden)]
pub use crate::compat::setup_install::*;

/// Reads the current installation state. Fails if the host does not run systemd.
pub fn inspect(goal: &Goal) -> anyhow::Result<InstalledState> {
    ensure!(
        // sd_booted(3)
        Path::new("/run/systemd/system").is_dir(),
        "setup requires systemd, which is not running on this host\n\
         hint: start the agent directly with `stead agent`"
    );
    let own = own_binary()?;
    let (data_dir, is_packaged) = (data_dir(), Path::new(PACKAGED_UNIT).exists());
    let unit = fs::read(UNIT).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let is_upgrade = (is_packaged || unit.is_some()) && Path::new(CONFIG_DIR).exists();
    let text_of = |path: &'static str| Some((path, fs::read_to_string(path).ok()?));
    let config = fs::read(CONFIG).ok().map(|bytes| {
        // A file in an unknown encoding must not count as missing, or it would be overwritten.
        stead_sys::text::normalize(&bytes)
            .unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned())
    });
    Ok(InstalledState {
        same_binary: has_same_content(if is_packaged { PACKAGED } else { BINARY }, &own),
        any_binary: Path::new(BINARY).is_file(),
        unit,
        drop_ins: DROP_INS.iter().filter_map(|(path, _)| text_of(path)).collect(),
        flaw: (config.is_some() || is_upgrade).then(config_error).flatten(),
        config,
        is_packaged,
        enabled: systemctl(&["is-enabled", "--quiet", "stead"]).is_ok(),
        active: systemctl(&["is-active", "--quiet", "stead"]).is_ok(),
        data: Path::new(DATA).exists() || data_dir.exists(),
        has_joined: data_dir.join("tls/cert.pem").exists(),
        is_member: match goal {
            Goal::Installed(Some(join)) => agent::is_member(&data_dir, &join.token),
            Goal::Installed(None) | Goal::Removed | Goal::Purged => true,
        },
    })
}

/// Reads the files only if their metadata does not decide the comparison.
fn has_same_content(one: &str, other: &str) -> bool {
    let (Ok(first), Ok(second)) = (fs::metadata(one), fs::metadata(other)) else { return false };
    (first.dev(), first.ino()) == (second.dev(), second.ino())
        || (first.len() == second.len()
            && fs::read(one).is_ok_and(|bytes| Some(bytes) == fs::read(other).ok()))
}

/// Returns the installed configuration, or the last working one if it is invalid.
pub(crate) fn config() -> Option<stead_config::Config> {
    let options = agent::Options { config: vec![CONFIG_DIR.into()], ..agent::Options::default() };
    let files = stead_config::read::read(&options.config).ok()?;
    agent::run::config_for_end_tasks(&files, &options).ok()?
}

/// Whether any installed configuration file has the setting `path`, such as `acl.enabled`.
pub(crate) fn has_setting(path: &str) -> bool {
    let files = stead_config::read::read(&[CONFIG_DIR.into()]).unwrap_or_default();
    let settings = stead_config::changed_settings(&[], &files).unwrap_or_default();
    settings.iter().any(|it| it == path)
}

/// Returns the configured data directory, or the default one if the configuration is unusable.
pub(crate) fn data_dir() -> PathBuf {
    config().map_or_else(|| DATA.into(), |config| config.data_dir)
}

/// Returns the error that would stop this binary's agent from starting.
pub(crate) fn config_error() -> Option<String> {
    let options = agent::Options { config: vec![CONFIG_DIR.into()], ..agent::Options::default() };
    match agent::check(&options) {
        Ok(report) => report.obstacles.into_iter().next(),
        Err(error) => Some(format!("{error:#}")),
    }
}

/// Fails if a step would change a read-only file system, so that setup does not stop halfway.
pub(crate) fn check_writable(steps: &[Step]) -> anyhow::Result<()> {
    let paths = steps.iter().filter_map(|step| match step {
        Step::Copy(path) | Step::Write { path, .. } | Step::Delete(path) => Some(*path),
        Step::Systemctl(["enable" | "disable", ..]) => Some(UNIT),
        Step::Systemctl(_) | Step::EndTasks => None,
    });
    let read_only: BTreeSet<&str> = paths.filter(|path| is_read_only(Path::new(path))).collect();
    ensure!(
        read_only.is_empty(),
        "nothing was changed, because these paths are on a read-only file system: {}\n\
         hint: on NixOS or another declarative system, define the service in the system \
         configuration; see docs/guides/nixos.md",
        Vec::from_iter(read_only).join(", ")
    );
    Ok(())
}

/// Whether the nearest existing directory above `path` is on a read-only file system.
pub(super) fn is_read_only(path: &Path) -> bool {
    let file_system = path.ancestors().skip(1).find_map(|dir| statvfs(dir).ok());
    file_system.is_some_and(|found| found.flags().contains(FsFlags::ST_RDONLY))
}

/// Executes one step.
pub fn execute(step: &Step) -> anyhow::Result<()> {
    match step {
        Step::Copy(to) => {
            let own = own_binary()?;
            let bytes = fs::read(&own).with_context(|| format!("failed to read {own}"))?;
            write(to, &bytes, 0o755)
        }
        Step::Write { path: TOKEN, text, mode } => {
            let dir = data_dir();
            super::restore::create_dir(&dir, 0o711)?;
            write(&dir.join("join-token").to_string_lossy(), text.as_bytes(), *mode)
        }
        Step::Write { path, text, mode } => write(path, text.as_bytes(), *mode),
        Step::Systemctl(arguments) => systemctl(arguments),
        // The installed binary may be a release that deletes the data of allocations.
        Step::EndTasks => run(&own_binary()?, &["agent", "-config", CONFIG_DIR, "-end-tasks"])
            .context("failed to stop the tasks"),
        Step::Delete(dir @ (DATA | CONFIG_DIR)) => purge(Path::new(dir), Volumes::Keep),
        Step::Delete(path) => {
            fs::remove_file(path).with_context(|| format!("failed to delete {path}"))
        }
    }
}

pub(super) fn own_binary() -> anyhow::Result<String> {
    let own = std::env::current_exe().context("failed to locate the running executable")?;
    Ok(own.to_string_lossy().into_owned())
}

fn write(path: &str, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    let path = Path::new(path);
    if let Some(parent) = path.parent() {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(parent)
            .with_context(|| format!("failed to create directory {}", parent.display()))?;
    }
    write_atomic(path, bytes, mode).with_context(|| format!("failed to write {}", path.display()))
}

pub(super) fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    run("systemctl", arguments)
}

pub(super) fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let command_line = format!("{program} {}", arguments.join(" "));
    let output = command(program).args(arguments).output().with_context(|| command_line.clone())?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let hint = if arguments.iter().any(|word| matches!(*word, "start" | "restart")) {
        "\nhint: see the agent's log with `journalctl -u stead -e`"
    } else {
        ""
    };
    bail!("`{command_line}` failed: {} ({}){hint}", stderr.trim(), output.status)
}

/// Returns the local address that this host uses to reach `server`.
pub fn local_address_for(server: &str) -> anyhow::Result<IpAddr> {
    // Connecting a UDP socket only looks up the route. No packet is sent.
    let any = |server: SocketAddr| {
        let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect(server)?;
        socket.local_addr()
    };
    let found = server.to_socket_addrs().or_else(|_| (server, 4647).to_socket_addrs());
    let mut found = found.with_context(|| format!("failed to resolve {server}"))?;
    let server =
        found.next().with_context(|| format!("{server} did not resolve to any address"))?;
    Ok(any(server).with_context(|| format!("failed to find a route to {server}"))?.ip())
}
