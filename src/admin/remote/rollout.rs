//! The rules of a cluster's upgrade: the order of the agents, and when one may restart. Servers are
//! identified by their Raft ID, and `None` is an agent that is only a client.
//!
//! Pure: no I/O, clock or randomness.

use stead_view::{ClusterHealth, ServerHealth};

stead_sys::text_enum! {
    /// The roles, in the order of their upgrade.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Role {
        NonVoter = "non-voter",
        Follower = "follower",
        Leader = "leader",
        Client = "client",
    }
    pub fn as_str;
}

impl Role {
    pub fn of(health: &ClusterHealth, id: Option<&str>) -> Self {
        match server(health, id) {
            Some(found) if found.leader => Self::Leader,
            Some(found) if found.voter => Self::Follower,
            Some(_) => Self::NonVoter,
            None => Self::Client,
        }
    }
}

pub fn server<'a>(health: &'a ClusterHealth, id: Option<&str>) -> Option<&'a ServerHealth> {
    health.servers.iter().find(|it| Some(it.id.as_str()) == id)
}

/// Returns the healthy voters other than `id`.
pub fn successors<'a>(health: &'a ClusterHealth, id: Option<&str>) -> Vec<&'a ServerHealth> {
    health
        .servers
        .iter()
        .filter(|it| it.voter && it.healthy && Some(it.id.as_str()) != id)
        .collect()
}

/// Fails unless a majority of the voters is healthy without `id`. The only voter may restart,
/// because there is no other way to upgrade it.
pub fn check_quorum(health: &ClusterHealth, id: Option<&str>) -> Result<(), String> {
    let voters = || health.servers.iter().filter(|it| it.voter);
    let (total, remaining) = (voters().count(), successors(health, id).len());
    if total == 1 || remaining > total / 2 {
        return Ok(());
    }
    let mut parts =
        vec![format!("its restart would leave {remaining} of {total} voters, and no quorum")];
    parts.extend(voters().filter(|it| !it.healthy).map(|it| format!("{} is unhealthy", it.name)));
    Err(parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each server: leader, follower, down voter or non-voter. IDs are positions.
    fn cluster(letters: &str) -> ClusterHealth {
        let servers = letters.char_indices().map(|(at, letter)| ServerHealth {
            id: at.to_string(),
            leader: letter == 'l',
            voter: letter != 'n',
            healthy: letter != 'd',
            ..ServerHealth::default()
        });
        ClusterHealth { servers: servers.collect(), ..ClusterHealth::default() }
    }

    #[test]
    fn the_leader_is_the_last_server_and_clients_follow() {
        let mut ids = [None, Some("0"), Some("1"), Some("2"), Some("3")];
        ids.sort_by_key(|id| Role::of(&cluster("flfn"), *id));
        assert_eq!(ids, [Some("3"), Some("0"), Some("2"), Some("1"), None]);
    }

    #[test]
    fn a_restart_needs_a_majority_of_other_voters() {
        for letters in ["l", "lnn", "flf", "dlf", "nlfd", "flffd"] {
            assert_eq!(check_quorum(&cluster(letters), Some("0")), Ok(()), "{letters}");
        }
        for letters in ["", "fl", "fld", "lfdnn", "flfd", "flfdd"] {
            assert!(check_quorum(&cluster(letters), Some("0")).is_err(), "{letters}");
        }
    }
}
