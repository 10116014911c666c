//! Finds out where the user's browser is: on this host's desktop, or at the other end of SSH.

use std::net::IpAddr;
use std::process::Stdio;

use nix::unistd::{User, geteuid, gethostname, getppid};
use stead_sys::command::command;
use stead_sys::escape::ShellWord;

use super::output;

const SSH_CONNECTION: &str = "SSH_CONNECTION";
/// Ancestors that are searched for the variable that sudo dropped: up to two sudo processes, the
/// shell of `sudo -i` and the user's own shell.
const MAX_ANCESTORS: usize = 4;

/// The location of the user's browser.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Browser {
    /// This host has a desktop.
    Local,
    /// The user is connected through SSH, or this host has no display.
    Remote(SshTarget),
}

/// The arguments with which the user reaches this host through SSH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SshTarget {
    /// Empty if the SSH configuration selects the user.
    pub user: String,
    /// The address that the SSH client connected to, or else the hostname.
    pub host: String,
    pub port: u16,
}

impl SshTarget {
    /// Parses `<client address> <client port> <server address> <server port>`.
    fn parse(connection: &str, user: String) -> Option<Self> {
        let mut fields = connection.split_whitespace().skip(2);
        let address: IpAddr = fields.next()?.parse().ok()?;
        Some(Self {
            user,
            host: address.to_canonical().to_string(),
            port: fields.next()?.parse().ok()?,
        })
    }

    /// Returns the command that forwards `local_port` on the user's computer to `remote`.
    pub(super) fn tunnel(&self, local_port: u16, remote: &str) -> String {
        let port = if self.port == 22 { String::new() } else { format!(" -p {}", self.port) };
        let forward = ShellWord(&format!("{local_port}:{remote}")).to_string();
        let login = format!("{}@{}", self.user, self.host);
        format!("ssh -N -L {forward}{port} {}", ShellWord(login.trim_start_matches('@')))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the user who ran this command through sudo or doas.
fn invoking_user() -> Option<String> {
    variable("SUDO_USER").or_else(|| variable("DOAS_USER"))
}

/// Returns the name under which the user logged in.
pub fn user_name() -> String {
    let own = || User::from_uid(geteuid()).ok().flatten().map(|user| user.name);
    invoking_user().or_else(own).unwrap_or_else(|| "root".to_owned())
}

pub fn hostname() -> String {
    let name = gethostname().ok().and_then(|name| name.into_string().ok());
    name.unwrap_or_else(|| "localhost".to_owned())
}

/// Returns `SSH_CONNECTION`. Sudo removes it, so it is then read from the nearest ancestor.
fn ssh_connection() -> Option<String> {
    let parent = |pid: &String| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        Some(status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().to_owned())
    };
    let of_process = |pid: String| {
        let environment = std::fs::read(format!("/proc/{pid}/environ")).ok()?;
        environment.split(|byte| *byte == 0).find_map(|entry| {
            let value = entry.strip_prefix(SSH_CONNECTION.as_bytes())?.strip_prefix(b"=")?;
            String::from_utf8(value.to_vec()).ok()
        })
    };
    variable(SSH_CONNECTION).or_else(|| {
        invoking_user()?;
        let ancestors = std::iter::successors(Some(getppid().to_string()), parent);
        ancestors.take(MAX_ANCESTORS).find_map(of_process)
    })
}

impl Browser {
    pub(super) fn detect() -> Self {
        // With X forwarding, an SSH session has a display too.
        if let Some(target) = ssh_connection().and_then(|it| SshTarget::parse(&it, user_name())) {
            return Self::Remote(target);
        }
        if ["DISPLAY", "WAYLAND_DISPLAY"].into_iter().any(|name| variable(name).is_some()) {
            return Self::Local;
        }
        Self::Remote(SshTarget { user: user_name(), host: hostname(), port: 22 })
    }

    /// Opens `url` on the desktop, and returns whether it tried. It does not for a script, or under
    /// sudo, where the browser would run as root.
    pub(crate) fn open(&self, url: &str) -> bool {
        if *self != Self::Local || invoking_user().is_some() || !output::is_terminal() {
            return false;
        }
        // The browser outlives the command, and must not inherit its token.
        let environment = std::env::vars_os().filter(|(name, _)| {
            !["NOMAD_", "STEAD_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
        });
        let mut opener = command("xdg-open");
        opener.arg(url).envs(environment).stdout(Stdio::null()).stderr(Stdio::null());
        opener.spawn().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tunnel_repeats_the_ssh_connection() {
        let tunnel = |connection, user: &str, remote| {
            SshTarget::parse(connection, user.to_owned()).map(|target| target.tunnel(4646, remote))
        };
        assert_eq!(
            tunnel("192.0.2.1 50000 ::ffff:203.0.113.5 22", "ada", "127.0.0.1:4646").unwrap(),
            "ssh -N -L 4646:127.0.0.1:4646 ada@203.0.113.5"
        );
        assert_eq!(
            tunnel("2001:db8::1 50000 2001:db8::2 2222", "o'x", "[::1]:4646").unwrap(),
            r"ssh -N -L '4646:[::1]:4646' -p 2222 'o'\''x@2001:db8::2'"
        );
        for connection in ["", "a b c d", "192.0.2.1 1 192.0.2.2"] {
            assert_eq!(tunnel(connection, "ada", ""), None, "{connection}");
        }
    }
}
