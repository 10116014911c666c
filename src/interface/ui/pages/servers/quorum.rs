//! Describes the health of the servers in plain words.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::{Nanos, duration};
use stead_view::status::MemberStatus;
use stead_view::{ClusterHealth, Member, host_port};

use crate::html::{Tone, format};

/// The number of voters that survives the loss of one.
pub(super) const RESILIENT_VOTERS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Leader,
    Voter,
    NonVoter,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Health {
    Healthy,
    Unreachable,
    /// Reachable, with this problem.
    Degraded(String),
}

/// One server, as far as the token and the leader reveal it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Server {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) address: String,
    /// Empty if unknown.
    pub(super) version: String,
    pub(super) role: Role,
    pub(super) health: Health,
    /// Time since the leader's last contact. Negative if there was none.
    pub(super) last_contact: Option<Nanos>,
    /// Number of the leader's log entries that the server lacks.
    pub(super) lag: Option<u64>,
}

fn tag<'a>(member: &'a Member, name: &str) -> &'a str {
    member.tags.get(name).and_then(|value| value.as_str()).unwrap_or_default()
}

/// Removes the region from a name such as `server1.global`.
fn short_name(name: &str) -> String {
    name.rsplit_once('.').map_or(name, |(name, _)| name).to_owned()
}

fn follower_role(is_voter: bool) -> Role {
    if is_voter { Role::Voter } else { Role::NonVoter }
}

/// Lists the servers from the leader's health report.
pub(super) fn from_health(report: &ClusterHealth, members: &[Member]) -> Vec<Server> {
    let newest = report.servers.iter().map(|server| server.last_index).max().unwrap_or(0);
    let servers = report.servers.iter().map(|server| {
        let member = members.iter().find(|member| tag(member, "id") == server.id);
        let health = match &server.trouble {
            _ if server.healthy => Health::Healthy,
            _ if server.serf_status() != MemberStatus::Alive => Health::Unreachable,
            Some(problem) => Health::Degraded(format::capitalize(problem)),
            None if server.leader => Health::Degraded("Its disk is full or failing".to_owned()),
            None => Health::Degraded("It responds slowly, or is catching up".to_owned()),
        };
        Server {
            id: server.id.clone(),
            name: short_name(&server.name),
            address: server.address.clone(),
            version: member.map_or("", |member| tag(member, "revision")).to_owned(),
            role: if server.leader { Role::Leader } else { follower_role(server.voter) },
            health,
            last_contact: duration::parse(&server.last_contact).ok(),
            lag: Some(newest - server.last_index),
        }
    });
    servers.collect()
}

/// Lists the servers without a health report. `leader` and `voters` are RPC addresses.
pub(super) fn from_members(members: &[Member], leader: &str, voters: &[String]) -> Vec<Server> {
    let servers = members.iter().map(|member| {
        let address = host_port(&member.addr, u16::try_from(member.port).unwrap_or(0));
        Server {
            id: tag(member, "id").to_owned(),
            name: short_name(&member.name),
            version: tag(member, "revision").to_owned(),
            role: if address == leader {
                Role::Leader
            } else {
                follower_role(voters.contains(&address))
            },
            health: if member.status() == MemberStatus::Alive {
                Health::Healthy
            } else {
                Health::Unreachable
            },
            address,
            last_contact: None,
            lag: None,
        }
    });
    servers.collect()
}

/// The servers, counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Quorum {
    pub(super) has_leader: bool,
    pub(super) voters: usize,
    pub(super) healthy_voters: usize,
    pub(super) non_voters: usize,
    pub(super) healthy_non_voters: usize,
}

impl Quorum {
    pub(super) fn of(servers: &[Server]) -> Self {
        let mut quorum = Self::default();
        for server in servers {
            let healthy = usize::from(server.health == Health::Healthy);
            quorum.has_leader |= server.role == Role::Leader;
            if server.role == Role::NonVoter {
                quorum.non_voters += 1;
                quorum.healthy_non_voters += healthy;
            } else {
                quorum.voters += 1;
                quorum.healthy_voters += healthy;
            }
        }
        quorum
    }

    /// Returns the number of voters that must be up.
    pub(super) fn majority(self) -> usize {
        self.voters / 2 + 1
    }

    /// Returns the number of further voters that can fail.
    pub(super) fn tolerance(self) -> usize {
        self.healthy_voters.saturating_sub(self.majority())
    }

    pub(super) fn is_lost(self) -> bool {
        !self.has_leader && self.healthy_voters < self.majority()
    }

    /// Returns the tone, the headline and the consequence.
    pub(super) fn verdict(self) -> (Tone, String, String) {
        let Self { voters, healthy_voters: up, .. } = self;
        let more = format::count(self.tolerance(), "server");
        let (tone, title, text) = if self.is_lost() {
            let title =
                format!("No quorum: {up} of {voters} voters reachable, {} needed", self.majority());
            (
                Tone::Bad,
                title,
                "Tasks keep running, but nothing can be changed or rescheduled.".to_owned(),
            )
        } else if !self.has_leader {
            let text = "This usually takes a few seconds. Tasks keep running.";
            (Tone::Warning, "The servers are electing a leader".to_owned(), text.to_owned())
        } else if up < voters {
            let text = match (voters, self.tolerance()) {
                (1, _) => "Changes can fail until the problem below is fixed.".to_owned(),
                (_, 0) => {
                    "The cluster works, but stops accepting changes if one more server fails."
                        .to_owned()
                }
                _ => format!("The cluster works, and can lose {more} more."),
            };
            (Tone::Warning, format!("{up} of {} healthy", format::count(voters, "voter")), text)
        } else if self.healthy_non_voters < self.non_voters {
            let title = format!(
                "{} of {} healthy",
                self.healthy_non_voters,
                format::count(self.non_voters, "non-voter")
            );
            (
                Tone::Warning,
                title,
                "All voters are healthy, so the cluster is not affected.".to_owned(),
            )
        } else if voters == 1 {
            let title = if self.non_voters == 0 {
                "One server, and it is healthy".to_owned()
            } else {
                format!("One healthy voter, and {}", format::count(self.non_voters, "non-voter"))
            };
            let text = "One voter is a complete cluster. While it is down, nothing can be changed or rescheduled.";
            (Tone::Good, title, text.to_owned())
        } else {
            let text = format!(
                "The cluster keeps working if {more} fail{}.",
                if self.tolerance() == 1 { "s" } else { "" }
            );
            (Tone::Good, format!("All {voters} voters are healthy"), text)
        };
        (tone, title, text)
    }

    /// Returns the step of growing to three voters that is due, from 1 to 3.
    pub(super) fn step(self, accepts_agents: bool) -> usize {
        match self.voters + self.healthy_non_voters {
            RESILIENT_VOTERS.. => 3,
            _ if accepts_agents => 2,
            _ => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::decode;

    /// Each server is `L`eader, `V`oter or `N`on-voter, in lower case if it is down.
    fn quorum(servers: &str) -> Quorum {
        let (mut members, mut voters, mut leader) = (Vec::new(), Vec::new(), String::new());
        for (port, role) in (1..).zip(servers.chars()) {
            let status = if role.is_uppercase() { "alive" } else { "failed" };
            members.push(
                decode(json!({ "Addr": "fd00::1", "Port": port, "Status": status })).unwrap(),
            );
            let address = format!("[fd00::1]:{port}");
            if role == 'L' {
                leader.clone_from(&address);
            }
            voters.extend((!role.eq_ignore_ascii_case(&'n')).then_some(address));
        }
        Quorum::of(&from_members(&members, &leader, &voters))
    }

    #[test]
    fn each_situation_has_its_verdict() {
        for (servers, tone, words, tolerance) in [
            ("L", Tone::Good, "One server, and", 0),
            ("LNN", Tone::Good, "and 2 non-voters", 0),
            ("LNn", Tone::Warning, "1 of 2 non-voters healthy", 0),
            ("LVV", Tone::Good, "if 1 server fails", 1),
            ("LVv", Tone::Warning, "one more server fails", 0),
            ("LVVVv", Tone::Warning, "lose 1 server more", 1),
            ("VVv", Tone::Warning, "electing", 0),
            ("Vvv", Tone::Bad, "1 of 3 voters reachable, 2 needed", 0),
        ] {
            let (found, title, text) = quorum(servers).verdict();
            assert_eq!((found, quorum(servers).tolerance()), (tone, tolerance), "{servers}");
            assert!(format!("{title} {text}").contains(words), "{servers}: {title} {text}");
        }
    }

    #[test]
    fn promotion_is_due_with_two_healthy_non_voters() {
        assert_eq!(quorum("L").step(false), 1);
        assert_eq!(["L", "LN", "LNn", "LNN"].map(|it| quorum(it).step(true)), [2, 2, 2, 3]);
    }

    #[test]
    fn lag_is_relative_to_the_longest_log() {
        let report = json!({ "Servers": [
            { "Name": "a.b.global", "Leader": true, "Healthy": true, "LastIndex": 9 },
            { "SerfStatus": "alive", "Trouble": "clock skew", "LastIndex": 4, "LastContact": "2s" },
        ] });
        let servers = from_health(&decode(report).unwrap(), &[]);
        assert_eq!((servers[0].name.as_str(), servers[1].lag), ("a.b", Some(5)));
        assert_eq!(servers[1].health, Health::Degraded("Clock skew".to_owned()));
        assert_eq!(servers[1].last_contact, Some(Nanos::from_secs(2)));
    }
}
