//! Locates the API socket of the agent on this host, which only root and the admin user can open.

use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use stead_network::port_owner::{self, PortOwnerInfo};
use stead_network::types::Protocol;

use super::{Config, DATA_DIR, HTTP_PORT};

/// Name of the socket in the data directory.
pub const SOCKET: &str = "api.sock";
/// Name of the lock file that a running agent holds open in the data directory.
pub const LOCK: &str = "lock";
/// Parent of the directories from [`user_dir`].
const USER_DIRS: &str = "/run/stead-admin";

/// Returns the directory of a second socket for the admin user, who cannot find or may be unable to
/// enter a custom data directory.
pub fn user_dir(uid: u32, http_port: u16) -> PathBuf {
    Path::new(USER_DIRS).join(format!("{uid}-{http_port}"))
}

/// Finds the calling user's socket of an agent on any port.
fn any_user_socket() -> Option<PathBuf> {
    let prefix = format!("{}-", nix::unistd::geteuid());
    let dirs = std::fs::read_dir(USER_DIRS).ok()?.flatten();
    let own = dirs.filter(|dir| dir.file_name().to_string_lossy().starts_with(&prefix));
    own.map(|dir| dir.path().join(SOCKET)).filter(is_listening).min()
}

/// Returns the admin socket address of the local agent, where the caller needs no token. Tries the
/// default data directory first, then the agent on the default port.
pub fn admin_address() -> Option<String> {
    let default_socket = Path::new(DATA_DIR).join(SOCKET);
    if is_listening(&default_socket) {
        Some(address(&default_socket))
    } else {
        default_port_admin_address().or_else(|| any_user_socket().map(|path| address(&path)))
    }
}

/// Returns the admin socket address of the agent that listens on the default HTTP port.
pub fn default_port_admin_address() -> Option<String> {
    let own = user_dir(nix::unistd::geteuid().as_raw(), HTTP_PORT).join(SOCKET);
    Some(own).filter(is_listening).or_else(default_port_socket).map(|path| address(&path))
}

/// Makes `acl.admin_user` the owner of the socket, and returns that user's ID. Returns root's ID
/// without such a user, so that a deleted account does not stop the agent from starting.
pub fn share(config: &Config) -> u32 {
    let Some(name) = &config.process.admin_user else { return 0 };
    let shared = || {
        let user = nix::unistd::User::from_name(name)?;
        let uid = user.ok_or_else(|| std::io::Error::other("no such user"))?.uid.as_raw();
        std::os::unix::fs::lchown(config.data_dir.join(SOCKET), Some(uid), None).map(|()| uid)
    };
    shared().unwrap_or_else(|error| {
        tracing::warn!(user = name, %error, "failed to give acl.admin_user the admin socket");
        0
    })
}

fn address(socket: &Path) -> String {
    format!("unix://{}", socket.display())
}

fn is_listening(path: &PathBuf) -> bool {
    UnixStream::connect(path).is_ok()
}

/// Finds the socket of the agent on the default port, if it runs as the calling user. The socket is
/// next to the lock file that the process holds open.
fn default_port_socket() -> Option<PathBuf> {
    let found = port_owner::find(Protocol::Tcp, Ipv4Addr::LOCALHOST.into(), HTTP_PORT);
    let PortOwnerInfo::Process(holder) = found else { return None };
    let process = PathBuf::from(format!("/proc/{}", holder.pid));
    let owner = std::fs::metadata(&process).ok()?.uid();
    if owner != nix::unistd::geteuid().as_raw() {
        return None;
    }
    let open = std::fs::read_dir(process.join("fd")).ok()?.flatten();
    let open = open.filter_map(|entry| std::fs::read_link(entry.path()).ok());
    let mut locks = open.filter(|file| file.file_name().is_some_and(|name| name == LOCK));
    locks.find_map(|lock| Some(lock.with_file_name(SOCKET)).filter(is_listening))
}
