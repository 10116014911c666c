//! The ingress directory, and the start of a proxy process.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use stead_sys::command::command;
use stead_sys::tasks::blocking;
use stead_sys::{fs::listen_in, ids};
use tokio::net::UnixStream;

use super::VERB;

/// The working directory of the process, and the only one that it can write.
pub(crate) const LOG_DIR: &str = "log";
/// Standard error of all processes, which only a failure writes to.
const ERROR_FILE: &str = "proxy.stderr";
const MAX_ERROR_FILE_BYTES: u64 = 1 << 20;
const SOCKET_SUFFIX: &str = ".sock";
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(5);
/// hyper allocates a read buffer for each message. By default, glibc would return that memory to the
/// kernel after each burst of requests, and would cache only 7 small blocks of a size per thread.
const MALLOC_TUNABLES: &str = "glibc.malloc.trim_threshold=2097152:\
    glibc.malloc.mmap_threshold=524288:glibc.malloc.tcache_count=64";

/// Returns a string that changes when the file `program` is replaced.
pub(crate) fn build_id(program: &Path) -> io::Result<String> {
    let file = fs::metadata(program)?;
    let (seconds, nanos) = (file.mtime(), file.mtime_nsec());
    Ok(format!("{}-{}-{}-{seconds}.{nanos}", file.dev(), file.ino(), file.len()))
}

/// Returns the names of the control sockets in `dir`.
pub(super) fn sockets(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.ends_with(SOCKET_SUFFIX)).collect()
}

/// Connects through the directory's descriptor, because its path may be too long for an address.
pub(super) async fn connect(dir: &Path, socket: &str) -> io::Result<UnixStream> {
    let dir = File::open(dir)?;
    UnixStream::connect(format!("/proc/self/fd/{}/{socket}", dir.as_raw_fd())).await
}

/// Starts a process, and returns the name of its socket, which already accepts connections.
pub(super) async fn start(dir: &Path, program: &Path) -> io::Result<String> {
    let socket = format!("proxy-{:016x}{SOCKET_SUFFIX}", ids::random_u64());
    let (dir, program, name) = (dir.to_owned(), std::path::absolute(program)?, socket.clone());
    let child = blocking(move || {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir.join(LOG_DIR))?;
        let errors = File::options().create(true).append(true).open(dir.join(ERROR_FILE))?;
        if errors.metadata()?.len() > MAX_ERROR_FILE_BYTES {
            errors.set_len(0)?;
        }
        let control = OwnedFd::from(listen_in(File::open(&dir)?, &name)?);
        let path = std::path::absolute(dir.join(name))?;
        let mut proxy = command(&program);
        proxy.arg0("stead-ingress").arg(VERB).arg(&path).arg(build_id(&program)?);
        proxy.current_dir(dir.join(LOG_DIR)).stdin(control).stdout(Stdio::null()).stderr(errors);
        proxy.env("GLIBC_TUNABLES", MALLOC_TUNABLES);
        // Tokio reaps the process after its handle is dropped.
        let spawned = tokio::process::Command::from(proxy).spawn();
        spawned.inspect_err(|_| fs::remove_file(&path).unwrap_or_default())
    })
    .await?;
    if let Some(pid) = child.id()
        && let Err(error) = move_to_scope(pid).await
    {
        // `KillMode=process` spares the process there too.
        tracing::warn!(%error, "ingress: failed to create a systemd scope; the proxy stays in the agent's unit");
    }
    Ok(socket)
}

/// Moves `pid` to a scope of its own, if the caller is a system service.
async fn move_to_scope(pid: u32) -> io::Result<()> {
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    // sd_booted(3)
    let has_systemd = Path::new("/run/systemd/system").is_dir();
    let Some(service) = system_service(&cgroups).filter(|_| has_systemd) else { return Ok(()) };
    let mut call = command("busctl");
    call.args(["call", "--quiet", "org.freedesktop.systemd1", "/org/freedesktop/systemd1"]);
    call.args(["org.freedesktop.systemd1.Manager", "StartTransientUnit", "ssa(sv)a(sa(sv))"]);
    call.args([&format!("stead-ingress-{pid}.scope"), "fail", "4"]);
    call.args(["PIDs", "au", "1", &pid.to_string()]);
    call.args(["Description", "s", "Ingress proxy of stead"]);
    call.args(["CollectMode", "s", "inactive-or-failed"]);
    // At host shutdown, the agent stops first.
    call.args(["Before", "as", "1", service, "0"]);
    let mut call = tokio::process::Command::from(call);
    let output = tokio::time::timeout(SYSTEMD_TIMEOUT, call.kill_on_drop(true).output()).await??;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// Returns the system service in the text of `/proc/self/cgroup`.
fn system_service(cgroups: &str) -> Option<&str> {
    let (_, path) = cgroups.split_once(":/system.slice/")?;
    let unit = path.split(['/', '\n']).next()?;
    unit.strip_suffix(".service").map(|_| unit)
}

#[cfg(test)]
mod tests {
    use super::system_service;

    #[test]
    fn only_system_services_get_a_scope() {
        assert_eq!(system_service("0::/system.slice/stead.service\n"), Some("stead.service"));
        assert_eq!(system_service("0::/system.slice/docker-1.scope\n"), None);
        assert_eq!(system_service("0::/user.slice/user@0.service/app.slice/a.service\n"), None);
    }
}
