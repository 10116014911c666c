//! Answers queries for the `network_aliases` of [projects](stead_model::project).
//!
//! Such a name resolves only for the allocations that share a network with its own. A name that the
//! client's job defines never leads to another job or to the catalog, even while it has no instance.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::op::{Message, MessageType, OpCode};
use serde::{Deserialize, Serialize};

use super::question::{Domain, QueryTarget, Question};
use super::{Instance, Transport, answer};

/// Fitness of an allocation for new connections, best first. A name has the addresses of its best
/// rank, so it still resolves while its only instance is unhealthy, as under Docker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rank {
    /// Its tasks run and its checks pass.
    Serving,
    /// A task is down, or a check has not passed.
    Unhealthy,
    /// It runs beside its predecessor, and is not yet healthy.
    Standby,
    /// It is stopping.
    Leaving,
}

/// An allocation on the bridge that is in at least one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// ID of the allocation.
    pub alloc_id: String,
    /// Namespace of the allocation, and of its networks.
    pub namespace: String,
    /// ID of its job.
    pub job_id: String,
    /// Its address on the bridge.
    pub address: Ipv4Addr,
    /// Names of its networks.
    pub networks: Vec<String>,
    /// The names that lead to it.
    pub names: Vec<String>,
    /// The names of all groups of its job.
    pub reserved: Vec<String>,
    /// Its fitness for new connections.
    pub rank: Rank,
    /// ID of the allocation that it has taken over from, and that is being drained.
    pub replaces: Option<String>,
}

/// Returns the addresses of `name` for `client`, or `None` if it is no name in its networks.
fn addresses(members: &[Member], client: &Member, name: &str) -> Option<Vec<Ipv4Addr>> {
    let has_name = |names: &[String]| names.iter().any(|own| own.eq_ignore_ascii_case(name));
    let is_reserved = has_name(&client.reserved);
    let is_visible = |member: &&Member| {
        member.namespace == client.namespace
            && (!is_reserved || member.job_id == client.job_id)
            && has_name(&member.names)
            && member.networks.iter().any(|network| client.networks.contains(network))
    };
    let found: Vec<&Member> = members.iter().filter(is_visible).collect();
    let rank = |member: &Member| {
        let is_replaced = found.iter().any(|new| new.replaces.as_ref() == Some(&member.alloc_id));
        if is_replaced { Rank::Leaving } else { member.rank }
    };
    let Some(best) = found.iter().map(|member| rank(member)).min() else {
        return is_reserved.then(Vec::new);
    };
    // A starting instance that checks or binds its own name must not get its predecessor.
    if has_name(&client.names) && (best != Rank::Serving || rank(client) != best) {
        return Some(vec![client.address]);
    }
    Some(found.iter().filter(|member| rank(member) == best).map(|member| member.address).collect())
}

/// Returns the response if `packet` queries a name in the networks of the allocation at `from`.
pub(super) fn respond(
    packet: &[u8],
    domain: &Domain,
    members: &[Member],
    from: IpAddr,
    transport: Transport,
) -> Option<Vec<u8>> {
    // An address may be reused before its previous member is removed.
    let at_address = members.iter().filter(|member| IpAddr::V4(member.address) == from);
    let client = at_address.min_by_key(|member| member.rank)?;
    let message = Message::from_vec(packet).ok()?;
    let [query] = message.queries.as_slice() else { return None };
    if (message.metadata.message_type, message.metadata.op_code)
        != (MessageType::Query, OpCode::Query)
    {
        return None;
    }
    let full = query.name().to_ascii().to_ascii_lowercase();
    let searches = domain.searches(&client.namespace);
    let mut suffixes = searches.iter().map(|search| format!(".{}.", search.to_ascii_lowercase()));
    let short = suffixes.find_map(|suffix| full.strip_suffix(suffix.as_str()));
    let name = short.unwrap_or_else(|| full.trim_end_matches('.'));
    let instance = |address: Ipv4Addr| Instance { address: address.to_string(), port: 0 };
    let instances: Vec<Instance> =
        addresses(members, client, name)?.into_iter().map(instance).collect();
    let is_address = query.query_type().is_ip_addr();
    // An alias may be a public name, whose other records are not ours.
    if !is_address && short.is_none() {
        return None;
    }
    let wanted = QueryTarget::Service { name: name.to_owned(), namespace: None };
    let question = Question { query: query.clone(), message, wanted };
    let instances: &[Instance] = if is_address { &instances } else { &[] };
    answer::encode(&question.answer(domain, Some(instances)), question.limit(transport))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(host: u8, job: &str, name: &str, networks: &[&str], rank: Rank) -> Member {
        Member {
            alloc_id: host.to_string(),
            namespace: "default".to_owned(),
            job_id: job.to_owned(),
            address: [10, 0, 0, host].into(),
            networks: networks.iter().map(|name| (*name).to_owned()).collect(),
            names: vec![name.to_owned()],
            reserved: vec!["web".to_owned(), "db".to_owned()],
            rank,
            replaces: None,
        }
    }

    fn hosts(members: &[Member], client: usize, name: &str) -> Option<Vec<u8>> {
        let found = addresses(members, &members[client], name)?;
        Some(found.iter().map(|address| address.octets()[3]).collect())
    }

    #[test]
    fn a_name_stays_in_its_project_and_its_networks() {
        let mut members = vec![
            member(1, "a", "web", &["a", "shared"], Rank::Serving),
            member(2, "b", "db", &["b", "shared"], Rank::Serving),
            member(3, "b", "api", &["shared"], Rank::Serving),
            member(4, "b", "cache", &["b"], Rank::Serving),
        ];
        assert_eq!(hosts(&members, 0, "db"), Some(vec![]));
        assert_eq!(hosts(&members, 0, "API"), Some(vec![3]));
        assert_eq!(hosts(&members, 0, "cache"), None);
        members.push(member(5, "a", "db", &["a"], Rank::Unhealthy));
        assert_eq!(hosts(&members, 0, "db"), Some(vec![5]));
        "other".clone_into(&mut members[2].namespace);
        assert_eq!(hosts(&members, 0, "api"), None);
    }

    #[test]
    fn a_name_follows_the_healthy_instance_through_an_update() {
        let mut members = [
            member(1, "a", "web", &["a"], Rank::Serving),
            member(2, "a", "db", &["a"], Rank::Serving),
            member(3, "a", "db", &["a"], Rank::Standby),
        ];
        assert_eq!(hosts(&members, 0, "db"), Some(vec![2]));
        assert_eq!(hosts(&members, 2, "db"), Some(vec![3]));
        members[2].rank = Rank::Serving;
        assert_eq!(hosts(&members, 0, "db"), Some(vec![2, 3]));
        members[2].replaces = Some("2".to_owned());
        assert_eq!(hosts(&members, 0, "db"), Some(vec![3]));
    }
}
