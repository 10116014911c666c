//! Validates the `security_opt` key of a docker config. Pure: no I/O, clock or randomness.

use super::apparmor::DEFAULT_PROFILE;
use crate::config::Keys;
use crate::{DriverError, Settings};

const MAX_PROFILE_NAME_BYTES: usize = 255;

/// A container's security options, with the node's defaults applied.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SecurityOptions {
    pub no_new_privileges: bool,
    pub seccomp: bool,
    /// AppArmor profile. `None` means unconfined.
    pub apparmor: Option<String>,
}

/// As in Docker, the job's options override the node's defaults.
pub(super) fn parse(keys: &Keys<'_>, settings: &Settings) -> Result<SecurityOptions, DriverError> {
    let is_confined = settings.apparmor && !keys.flag("privileged")?;
    let mut options = SecurityOptions {
        no_new_privileges: settings.no_new_privileges,
        seccomp: true,
        apparmor: is_confined.then(|| DEFAULT_PROFILE.to_owned()),
    };
    for option in keys.strings("security_opt")? {
        match option.split_once(['=', ':']).unwrap_or((&option, "")) {
            ("no-new-privileges", "" | "true" | "1") => options.no_new_privileges = true,
            ("no-new-privileges", "false" | "0") => options.no_new_privileges = false,
            ("seccomp", "unconfined") => options.seccomp = false,
            ("seccomp", "builtin" | "default") => options.seccomp = true,
            ("apparmor", "unconfined") => options.apparmor = None,
            ("apparmor", "docker-default") => options.apparmor = Some(DEFAULT_PROFILE.to_owned()),
            ("apparmor", name) if is_profile_name(name) => options.apparmor = Some(name.to_owned()),
            // No SELinux label is applied, so there is nothing to disable.
            ("label", "disable") => {}
            _ => {
                let reason = format!(
                    "`{}` is not supported: expected `no-new-privileges`, `seccomp=unconfined`, \
                     `apparmor=<profile>` or `label=disable`",
                    option.escape_debug()
                );
                return Err(keys.invalid("security_opt", reason));
            }
        }
    }
    Ok(options)
}

pub(super) fn is_profile_name(name: &str) -> bool {
    (1..=MAX_PROFILE_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control)
}
