//! Computes a container's capability set. Pure: no I/O, clock or randomness.

use crate::DriverError;

/// Docker's default set without `CAP_NET_RAW`, as in Nomad. That capability lets a container spoof
/// its neighbours on the bridge (CVE-2021-32575). Ping works without it through
/// `net.ipv4.ping_group_range`.
pub const DEFAULT: [&str; 13] = [
    "CAP_AUDIT_WRITE",
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_MKNOD",
    "CAP_NET_BIND_SERVICE",
    "CAP_SETFCAP",
    "CAP_SETGID",
    "CAP_SETPCAP",
    "CAP_SETUID",
    "CAP_SYS_CHROOT",
];

/// The entry with which `allow_caps` adds to the defaults and to grants, instead of limiting them.
pub(crate) const KEEP_DEFAULTS: &str = "default";

/// Whether an `allow_caps` list rules out the capabilities that it does not name.
pub(crate) fn is_limit(allowed: &[String]) -> bool {
    !allowed.is_empty() && allowed.iter().all(|name| name != KEEP_DEFAULTS)
}

/// All Linux capabilities, in numeric order.
const ALL: [&str; 41] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_DAC_READ_SEARCH",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETPCAP",
    "CAP_LINUX_IMMUTABLE",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_BROADCAST",
    "CAP_NET_ADMIN",
    "CAP_NET_RAW",
    "CAP_IPC_LOCK",
    "CAP_IPC_OWNER",
    "CAP_SYS_MODULE",
    "CAP_SYS_RAWIO",
    "CAP_SYS_CHROOT",
    "CAP_SYS_PTRACE",
    "CAP_SYS_PACCT",
    "CAP_SYS_ADMIN",
    "CAP_SYS_BOOT",
    "CAP_SYS_NICE",
    "CAP_SYS_RESOURCE",
    "CAP_SYS_TIME",
    "CAP_SYS_TTY_CONFIG",
    "CAP_MKNOD",
    "CAP_LEASE",
    "CAP_AUDIT_WRITE",
    "CAP_AUDIT_CONTROL",
    "CAP_SETFCAP",
    "CAP_MAC_OVERRIDE",
    "CAP_MAC_ADMIN",
    "CAP_SYSLOG",
    "CAP_WAKE_ALARM",
    "CAP_BLOCK_SUSPEND",
    "CAP_AUDIT_READ",
    "CAP_PERFMON",
    "CAP_BPF",
    "CAP_CHECKPOINT_RESTORE",
];

/// A task's requested changes to the default capability set.
#[derive(Debug, Clone, Copy)]
pub(super) struct CapabilityRequest<'a> {
    pub driver: &'static str,
    pub add: &'a [String],
    pub drop: &'a [String],
    /// The plugin's `allow_caps`. Empty means the default set.
    pub allowed: &'a [String],
}

fn canonical(driver: &'static str, key: &str, name: &str) -> Result<String, DriverError> {
    let upper = name.trim().to_ascii_uppercase();
    if upper == "ALL" {
        return Ok(upper);
    }
    let full = if upper.starts_with("CAP_") { upper } else { format!("CAP_{upper}") };
    if ALL.contains(&full.as_str()) {
        return Ok(full);
    }
    Err(DriverError::InvalidValue {
        driver,
        key: key.to_owned(),
        why: format!("unknown capability `{name}`"),
    })
}

/// Returns the task's capabilities in numeric order.
pub(super) fn resolve(request: CapabilityRequest<'_>) -> Result<Vec<String>, DriverError> {
    let names = |key: &str, list: &[String]| -> Result<Vec<String>, DriverError> {
        list.iter().map(|name| canonical(request.driver, key, name)).collect()
    };
    let (add, drop) = (names("cap_add", request.add)?, names("cap_drop", request.drop)?);
    // `allow_caps = [""]` is Nomad's way to allow none.
    let listed = request.allowed.iter().filter(|name| !name.is_empty() && *name != KEEP_DEFAULTS);
    let allowed = names("allow_caps", &listed.cloned().collect::<Vec<_>>())?;
    let is_allowed = |cap: &str| {
        allowed.iter().any(|name| name == "ALL" || name == cap)
            || (!is_limit(request.allowed) && DEFAULT.contains(&cap))
    };
    for cap in &add {
        let requested: &[&str] = if cap == "ALL" { &ALL } else { &[cap.as_str()] };
        if let Some(denied) = requested.iter().find(|cap| !is_allowed(cap)) {
            return Err(DriverError::NotAllowed {
                driver: request.driver,
                what: format!("cap_add {denied}"),
                setting: "allow_caps",
            });
        }
    }
    let has = |list: &[String], cap: &str| list.iter().any(|name| name == "ALL" || name == cap);
    let is_granted = |cap: &str| {
        let by_default = DEFAULT.contains(&cap) && is_allowed(cap);
        // `cap_add` overrides `cap_drop = ["all"]`, but not a drop by name.
        let added = has(&add, cap) && !drop.iter().any(|name| name == cap);
        added || (by_default && !has(&drop, cap))
    };
    Ok(ALL.iter().filter(|cap| is_granted(cap)).map(|cap| (*cap).to_owned()).collect())
}

/// Returns whether `capabilities` is the full set.
pub(super) fn is_all(capabilities: &[String]) -> bool {
    capabilities.len() == ALL.len()
}

/// Parses the bounding set from `/proc/<pid>/status`, as one bit per capability.
pub(super) fn bounding_set(status: &str) -> u64 {
    let mask = status.lines().find_map(|line| line.strip_prefix("CapBnd:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(u64::MAX)
}

/// Returns whether the bounding set contains the capability.
pub(super) fn has(bounding_set: u64, name: &str) -> bool {
    ALL.iter().position(|cap| *cap == name).is_some_and(|number| bounding_set >> number & 1 == 1)
}

/// Returns the capabilities that a program with this `security.capability` attribute requires and
/// that `bounding_set` lacks. The kernel refuses to execute such a program; see capabilities(7).
pub(super) fn missing_for_file(attribute: &[u8], bounding_set: u64) -> Vec<&'static str> {
    /// `VFS_CAP_REVISION_2` with `VFS_CAP_FLAGS_EFFECTIVE`.
    const EFFECTIVE: u32 = 0x0200_0001;
    let words: Vec<u32> = attribute.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
    let [EFFECTIVE, low, _, high, _] = words[..] else { return Vec::new() };
    let missing = (u64::from(high) << 32 | u64::from(low)) & !bounding_set;
    ALL.into_iter().filter(|cap| has(missing, cap)).collect()
}

/// Returns the full set, for privileged containers.
pub(super) fn all() -> Vec<String> {
    ALL.iter().map(|cap| (*cap).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(add: &[&str], drop: &[&str], allowed: &[&str]) -> Result<Vec<String>, DriverError> {
        let own = |list: &[&str]| list.iter().map(|s| (*s).to_owned()).collect::<Vec<_>>();
        let (add, drop, allowed) = (own(add), own(drop), own(allowed));
        resolve(CapabilityRequest { driver: "docker", add: &add, drop: &drop, allowed: &allowed })
    }

    #[test]
    fn the_default_is_nomads_set() {
        let caps = resolved(&[], &[], &[]).unwrap();
        let bits = ALL
            .iter()
            .enumerate()
            .filter(|(_, cap)| caps.iter().any(|c| c == *cap))
            .fold(0_u64, |bits, (number, _)| bits | (1 << number));
        assert_eq!(bits, 0xa804_05fb);
    }

    #[test]
    fn a_bounding_set_is_read() {
        let bounding_set = bounding_set("Name:\tx\nCapBnd:\t0000000000000003\nSeccomp:\t0\n");
        assert!(has(bounding_set, "CAP_CHOWN") && has(bounding_set, "CAP_DAC_OVERRIDE"));
        assert!(!has(bounding_set, "CAP_SYS_RESOURCE") && !has(bounding_set, "nonsense"));
    }

    #[test]
    fn disallowed_capability_cannot_be_added() {
        let error = resolved(&["sys_admin"], &[], &[]).unwrap_err().to_string();
        assert_eq!(
            error,
            "driver `docker`: `cap_add CAP_SYS_ADMIN` is not allowed on this node; hint: set \
             `allow_caps` in the agent's `plugin \"docker\"` block; start a new list with \
             \"default\", so that it takes nothing from other jobs"
        );
        assert!(resolved(&["sys_admin"], &[], &["all"]).unwrap().contains(&"CAP_SYS_ADMIN".into()));
        assert!(resolved(&["all"], &[], &["net_admin"]).is_err());
    }

    #[test]
    fn dropping_all_keeps_added_capabilities() {
        assert_eq!(resolved(&["chown"], &["all"], &[]).unwrap(), ["CAP_CHOWN"]);
        assert_eq!(resolved(&[], &["ALL"], &[]).unwrap(), Vec::<String>::new());
        assert!(!resolved(&[], &["CAP_MKNOD"], &[]).unwrap().contains(&"CAP_MKNOD".into()));
        assert!(resolved(&[], &["nonsense"], &[]).is_err());
    }
}
