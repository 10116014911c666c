//! The `denied_host_uids` and `denied_host_gids` settings of the `exec` and `raw_exec` drivers.
//! Pure: no I/O, clock or randomness.

use std::ops::RangeInclusive;

use crate::DriverError;
use crate::users::UserIds;

/// Host IDs that the tasks of a driver cannot run with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeniedIds {
    /// User IDs.
    pub uids: Vec<RangeInclusive<u32>>,
    /// Primary and supplementary group IDs.
    pub gids: Vec<RangeInclusive<u32>>,
}

impl DeniedIds {
    pub(crate) fn is_empty(&self) -> bool {
        self.uids.is_empty() && self.gids.is_empty()
    }

    pub(crate) fn check(&self, driver: &'static str, user: &UserIds) -> Result<(), DriverError> {
        let has = |ranges: &[RangeInclusive<u32>], id: u32| ranges.iter().any(|r| r.contains(&id));
        let (what, setting) = if has(&self.uids, user.uid) {
            (format!("uid {}", user.uid), "denied_host_uids")
        } else if let Some(gid) = user.groups.iter().find(|gid| has(&self.gids, **gid)) {
            (format!("gid {gid}"), "denied_host_gids")
        } else {
            return Ok(());
        };
        Err(DriverError::NotAllowed { driver, what, setting })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::users::resolve;

    #[test]
    fn every_way_to_name_a_denied_id_is_rejected() {
        let (passwd, group) = ("root:x:0:0::/:\na:x:20:20::/:\nb:x:21:21::/:", "disk:x:6:b");
        let denied = DeniedIds { uids: vec![0..=0, 10..=15], gids: vec![6..=6] };
        let check = |user| denied.check("exec", &resolve(user, passwd, group).unwrap());
        for user in ["", "root", "0", "+0", "00", "15", "b", "a:disk", "a:6"] {
            assert!(check(user).is_err(), "{user}");
        }
        for user in ["a", "16:16", "b:20"] {
            assert!(check(user).is_ok(), "{user}");
        }
    }
}
