//! Answers queries for the `network_aliases` of containers.
//!
//! An alias resolves to the bridge address of its allocation, for the tasks of the same namespace
//! on the same node. As under Docker, it can be any name and takes precedence over all others.
//!
//! Pure: no I/O, clock or randomness.

use std::net::Ipv4Addr;

use hickory_proto::op::{Message, MessageType, OpCode};
use hickory_proto::rr::RecordType;
use serde::{Deserialize, Serialize};
use stead_model::AllocId;

use super::question::{Domain, QueryTarget, Question};
use super::{Instance, Transport, answer};

/// A name of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    /// ID of the allocation.
    pub alloc_id: String,
    /// Namespace of the allocation.
    pub namespace: String,
    /// The name, without a trailing dot.
    pub name: String,
    /// The allocation's address on the bridge.
    pub address: Ipv4Addr,
}

/// Returns the aliases that a client sees. `namespace` is `None` if the client is not a task.
pub(crate) fn visible(aliases: &[Alias], namespace: Option<&String>) -> Vec<Alias> {
    aliases.iter().filter(|alias| Some(&alias.namespace) == namespace).cloned().collect()
}

/// Returns the response if `packet` queries the address of one of `aliases`, with the
/// allocations in it.
pub(super) fn respond(
    packet: &[u8],
    domain: &Domain,
    aliases: &[Alias],
    transport: Transport,
) -> Option<(Vec<u8>, Vec<AllocId>)> {
    let [search, _] = domain.searches(&aliases.first()?.namespace);
    let message = Message::from_vec(packet).ok()?;
    let [query] = message.queries.as_slice() else { return None };
    if (message.metadata.message_type, message.metadata.op_code)
        != (MessageType::Query, OpCode::Query)
        || !matches!(query.query_type(), RecordType::A | RecordType::AAAA)
    {
        return None;
    }
    let full = query.name().to_ascii().to_ascii_lowercase();
    // Resolvers try a short name in their first search domain before they try it alone.
    let suffix = format!(".{}.", search.to_ascii_lowercase());
    let name = full.strip_suffix(&suffix).unwrap_or_else(|| full.trim_end_matches('.'));
    let matching = aliases.iter().filter(|alias| alias.name.eq_ignore_ascii_case(name));
    let allocs = matching.clone().map(|alias| alias.alloc_id.as_str().into()).collect();
    let instances: Vec<Instance> =
        matching.map(|alias| Instance { address: alias.address.to_string(), port: 0 }).collect();
    if instances.is_empty() {
        return None;
    }
    let wanted = QueryTarget::Service { name: name.to_owned(), namespace: None };
    let question = Question { query: query.clone(), message, wanted };
    answer::encode(&question.answer(domain, Some(&instances)), question.limit(transport))
        .zip(Some(allocs))
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::Query;
    use hickory_proto::rr::Name;

    use super::*;

    #[test]
    fn an_alias_resolves_alone_and_in_the_search_domain_of_its_namespace() {
        let alias = Alias {
            alloc_id: "a1".to_owned(),
            namespace: "team".to_owned(),
            name: "My_db.lan".to_owned(),
            address: [172, 26, 64, 2].into(),
        };
        let answers = |name: &str, kind, namespace: &str| {
            let mut query = Message::new(1, MessageType::Query, OpCode::Query);
            query.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
            let aliases = visible(std::slice::from_ref(&alias), Some(&namespace.to_owned()));
            let domain = Domain::parse("stead").unwrap();
            let response = respond(&query.to_vec().unwrap(), &domain, &aliases, Transport::Udp)?;
            Some(Message::from_vec(&response.0).unwrap().answers.len())
        };
        assert_eq!(answers("my_db.lan.", RecordType::A, "team"), Some(1));
        assert_eq!(answers("my_db.lan.team.service.stead.", RecordType::A, "team"), Some(1));
        assert_eq!(answers("my_db.lan.", RecordType::AAAA, "team"), Some(0));
        assert_eq!(answers("my_db.lan.", RecordType::SRV, "team"), None);
        assert_eq!(answers("my_db.lan.", RecordType::A, "other"), None);
        assert_eq!(answers("lan.", RecordType::A, "team"), None);
    }
}
