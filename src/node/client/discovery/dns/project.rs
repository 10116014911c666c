//! Answers queries for the `network_aliases` of [projects](stead_model::project).
//!
//! Such a name resolves only for the allocations that share a network with its own.

use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{Name, RData, RecordType};
use serde::{Deserialize, Serialize};

use super::peer::{self, Peer};
use super::question::{QueryTarget, Question};
use super::server::Responder;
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

/// Returns the question in `packet`, and its name in lowercase without the final dot.
pub(super) fn read(packet: &[u8]) -> Option<(Question, String)> {
    let message = Message::from_vec(packet).ok()?;
    let [query] = message.queries.as_slice() else { return None };
    if (message.metadata.message_type, message.metadata.op_code)
        != (MessageType::Query, OpCode::Query)
    {
        return None;
    }
    let name = query.name().to_ascii().trim_end_matches('.').to_ascii_lowercase();
    let wanted = QueryTarget::Service { name: name.clone(), namespace: None };
    Some((Question { query: query.clone(), message, wanted }, name))
}

impl Responder {
    /// Returns the response if `packet` queries a name in the networks of the allocation at `from`.
    pub(super) async fn answer_in_project(
        &self,
        packet: &[u8],
        from: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let peers = self.lookup.peers();
        let client = peer::find(&peers, from)?;
        let (mut question, full) = read(packet)?;
        let mut response = if question.query.query_type() == RecordType::PTR {
            self.reverse(&mut question, client, &peers)?
        } else {
            let searches = self.domain.searches(&client.member.namespace);
            let mut suffixes = searches.iter().map(|it| format!(".{}", it.to_ascii_lowercase()));
            let short = suffixes.find_map(|suffix| full.strip_suffix(suffix.as_str()));
            let found = client.resolve(&peers, short.unwrap_or(&full))?;
            if !question.query.query_type().is_ip_addr() {
                // An alias may be a public name, whose other records are not ours.
                if short.is_none() && full.contains('.') {
                    return None;
                }
                question.wanted = QueryTarget::Domain;
            }
            let owners = found.iter().filter_map(|address| peer::find(&peers, *address));
            let allocs = owners.map(|it| it.member.alloc_id.as_str().into()).collect();
            self.lookup.wake(from, allocs).await;
            let instance = |address: &IpAddr| Instance { address: address.to_string(), port: 0 };
            question.answer(&self.domain, Some(&found.iter().map(instance).collect::<Vec<_>>()))
        };
        // The SOA record is for the service domain, which these names are not in.
        response.authorities.clear();
        answer::encode(&response, question.limit(transport))
    }

    fn reverse(&self, question: &mut Question, client: &Peer, peers: &[Peer]) -> Option<Message> {
        let address = question.query.name().parse_arpa_name().ok()?.addr();
        let name = client.name_of(peers, address)?;
        let target = PTR(Name::from_labels(name.split('.').map(str::as_bytes)).ok()?);
        question.wanted = QueryTarget::Domain;
        let mut response = question.answer(&self.domain, None);
        response.add_answer(answer::record(question.query.name().clone(), RData::PTR(target)));
        Some(response)
    }

    /// Resolves a name outside the service domain. A project's containers lack the search domains of
    /// other tasks, so `SERVICE` and `SERVICE.NAMESPACE` are tried here, in a resolver's order.
    pub(super) async fn answer_foreign(
        &self,
        packet: &[u8],
        from: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let is_project =
            peer::find(&self.lookup.peers(), from).is_some_and(|it| it.assigned.is_some());
        let Some((question, name)) = is_project.then(|| read(packet)).flatten() else {
            return self.answer_other(packet, from, transport).await;
        };
        let Some((service, namespace)) = name.split_once('.') else {
            return match self
                .answer_short(&question, from, &name, self.lookup.namespace(from), transport)
                .await
            {
                None => self.answer_other(packet, from, transport).await,
                found => found,
            };
        };
        let response = self.answer_other(packet, from, transport).await?;
        let exists = response.get(3).is_some_and(|it| it & 0xf == ResponseCode::NoError.low());
        if exists || namespace.contains('.') {
            return Some(response);
        }
        self.answer_short(&question, from, service, namespace.to_owned(), transport)
            .await
            .or(Some(response))
    }

    async fn answer_short(
        &self,
        question: &Question,
        from: IpAddr,
        service: &str,
        namespace: String,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let found = self.lookup.instances_for(from, service.to_owned(), namespace).await;
        let found = found.filter(|instances| !instances.is_empty())?;
        answer::encode(&question.answer(&self.domain, Some(&found)), question.limit(transport))
    }
}
