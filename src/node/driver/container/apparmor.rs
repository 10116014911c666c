//! Loads the default AppArmor profile, and selects the profile of a container.
//!
//! The profile is loaded when the first container needs it. A host that cannot load it runs
//! containers without it.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Mutex, PoisonError};

pub(super) const DEFAULT_PROFILE: &str = "stead-default";
const DEFAULT_PROFILE_TEXT: &str = include_str!("apparmor.profile");
/// Lists the loaded profiles. Exists only if AppArmor is enabled.
const LOADED_PROFILES: &str = "/sys/kernel/security/apparmor/profiles";

/// Result of loading the default profile.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Load {
    #[default]
    Pending,
    Done,
    Failed,
}

/// The host's AppArmor profiles.
#[derive(Debug, Default)]
pub(crate) struct Profiles {
    /// Held while the parser runs, so that concurrent starts wait for one load.
    default: Mutex<Load>,
}

impl Profiles {
    /// Returns the profile to apply, or `None` if `name` is the default and is unavailable. Blocks
    /// while the default profile is compiled.
    pub(crate) fn select(&self, name: String) -> Result<Option<String>, String> {
        if name == DEFAULT_PROFILE {
            return Ok((is_enabled() && self.ensure_default()).then_some(name));
        }
        if is_loaded(&name) {
            return Ok(Some(name));
        }
        Err(if is_enabled() {
            format!(
                "AppArmor profile `{name}` is not loaded on this node; hint: load it with \
                 `apparmor_parser -r`"
            )
        } else {
            format!(
                "cannot apply AppArmor profile `{name}`: AppArmor is not enabled on this node; \
                 hint: remove it from `security_opt`"
            )
        })
    }

    /// Replaces the profile of an earlier version once, and loads it again if it was removed.
    fn ensure_default(&self) -> bool {
        let mut state = self.default.lock().unwrap_or_else(PoisonError::into_inner);
        if *state != Load::Pending && is_loaded(DEFAULT_PROFILE) {
            return true;
        }
        if *state == Load::Failed {
            return false;
        }
        *state = match load_default() {
            Ok(()) => Load::Done,
            Err(error) => {
                tracing::warn!(%error, "failed to load the AppArmor profile for containers");
                Load::Failed
            }
        };
        is_loaded(DEFAULT_PROFILE)
    }
}

/// Returns a warning if the kernel has AppArmor but containers do not get the default profile.
pub(crate) fn warning(is_wanted: bool) -> Option<String> {
    let cause = if !is_enabled() {
        return None;
    } else if !is_wanted {
        "`safe_defaults` is off; hint: set `safe_defaults = true` in the agent configuration"
    } else if parser().is_none() && !is_loaded(DEFAULT_PROFILE) {
        "`apparmor_parser` is missing; hint: install the `apparmor` package and restart the agent"
    } else {
        return None;
    };
    Some(format!("containers run without an AppArmor profile because {cause}"))
}

/// Confines the calling process at once. libcontainer only arranges that for the next exec.
pub(super) fn enter(profile: &str) -> io::Result<()> {
    let mut current = OpenOptions::new().write(true).open("/proc/self/attr/apparmor/current")?;
    current.write_all(format!("changeprofile {profile}").as_bytes())
}

fn is_enabled() -> bool {
    Path::new(LOADED_PROFILES).exists()
}

fn is_loaded(name: &str) -> bool {
    // Each line is `<name> (<mode>)`.
    let listed = fs::read_to_string(LOADED_PROFILES).unwrap_or_default();
    listed.lines().any(|line| line.rsplit_once(" (").is_some_and(|(loaded, _)| loaded == name))
}

fn parser() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    dirs.map(|dir| dir.join("apparmor_parser")).find(|file| file.is_file())
}

fn load_default() -> io::Result<()> {
    let parser = parser().ok_or_else(|| io::Error::other("`apparmor_parser` is not installed"))?;
    let mut child = stead_sys::command::command(parser)
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    // The profile fits in the pipe. If the parser exits early, its status reports the cause.
    drop(child.stdin.take().map(|mut stdin| stdin.write_all(DEFAULT_PROFILE_TEXT.as_bytes())));
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_profile_is_an_error() {
        let error = Profiles::default().select("no-such-profile".to_owned()).unwrap_err();
        assert!(error.contains("`no-such-profile`") && error.contains("hint: "), "{error}");
    }
}
