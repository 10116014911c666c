//! Checks a container against the limits of an agent that itself runs in a container. Runs in the
//! shim. libcontainer's errors for these cases name neither the value nor the cause.

use nix::sys::resource::{Resource, getrlimit};
use stead_sys::user_namespace;

use super::plan::Ulimit;
use crate::users::UserIds;

const RESOURCES: [(&str, Resource); 16] = [
    ("as", Resource::RLIMIT_AS),
    ("core", Resource::RLIMIT_CORE),
    ("cpu", Resource::RLIMIT_CPU),
    ("data", Resource::RLIMIT_DATA),
    ("fsize", Resource::RLIMIT_FSIZE),
    ("locks", Resource::RLIMIT_LOCKS),
    ("memlock", Resource::RLIMIT_MEMLOCK),
    ("msgqueue", Resource::RLIMIT_MSGQUEUE),
    ("nice", Resource::RLIMIT_NICE),
    ("nofile", Resource::RLIMIT_NOFILE),
    ("nproc", Resource::RLIMIT_NPROC),
    ("rss", Resource::RLIMIT_RSS),
    ("rtprio", Resource::RLIMIT_RTPRIO),
    ("rttime", Resource::RLIMIT_RTTIME),
    ("sigpending", Resource::RLIMIT_SIGPENDING),
    ("stack", Resource::RLIMIT_STACK),
];

/// Fails if `limit` is above this process's hard limit.
pub(super) fn check_ulimit(limit: &Ulimit) -> Result<(), String> {
    let name = limit.name.trim_start_matches("RLIMIT_").to_ascii_lowercase();
    let resource = RESOURCES.iter().find(|(known, _)| *known == name);
    let own = resource.and_then(|(_, resource)| getrlimit(*resource).ok());
    let Some((_, hard)) = own.filter(|(_, hard)| limit.hard > *hard) else { return Ok(()) };
    let wanted =
        if limit.hard == u64::MAX { "unlimited".to_owned() } else { limit.hard.to_string() };
    Err(format!(
        "`ulimit`: {name} = {wanted} exceeds the agent's hard limit ({hard}), and the agent lacks \
         CAP_SYS_RESOURCE on the host; hint: lower it, or raise `Limit{}` of the service and, in \
         an LXC container, `lxc.prlimit.{name}`",
        name.to_ascii_uppercase()
    ))
}

/// Fails if the user namespace lacks one of the IDs.
pub(super) fn check_ids(ids: &UserIds) -> Result<(), String> {
    let mut groups = ids.groups.iter().chain([&ids.gid]);
    let missing = if !user_namespace::has_uid(ids.uid) {
        format!("user ID {}", ids.uid)
    } else if let Some(gid) = groups.find(|gid| !user_namespace::has_gid(**gid)) {
        format!("group ID {gid}")
    } else {
        return Ok(());
    };
    Err(format!(
        "{missing} is not mapped in this node's user namespace; hint: set `user` to a lower ID, or \
         extend `lxc.idmap` of the LXC container"
    ))
}

/// Returns this process's `oom_score_adj` if it is positive. Lowering it can need privileges.
pub(super) fn min_oom_score_adj() -> Option<i64> {
    let text = std::fs::read_to_string("/proc/self/oom_score_adj").ok()?;
    text.trim().parse().ok().filter(|score| *score > 0)
}
