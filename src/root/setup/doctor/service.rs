//! Checks that a running service also starts at boot.

use stead_sys::command::command;

use super::checks::{Finding, good, warning};
use super::probe::is_active;

const CHECK: &str = "service";
const UNIT: &str = "stead";

/// Returns nothing unless systemd runs the service.
pub(super) fn finding() -> Option<Finding> {
    if !is_active(UNIT) {
        return None;
    }
    let output = command("systemctl").args(["is-enabled", UNIT]).output().ok()?;
    let enable = "run `sudo systemctl enable stead`";
    let (state, hint) = match String::from_utf8_lossy(&output.stdout).trim() {
        "enabled" => return Some(good(CHECK, "running, and enabled at boot".to_owned())),
        "disabled" | "linked" | "linked-runtime" => ("disabled", enable),
        "enabled-runtime" => ("enabled only for this boot", enable),
        "masked" => {
            ("masked", "run `sudo systemctl unmask stead` and `sudo systemctl enable stead`")
        }
        _ => return None,
    };
    let found = format!("stead.service is running but {state}, so no job starts after a reboot");
    Some(warning(CHECK, found, hint))
}
