//! Builds the responses to queries within the service domain. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder};

use super::question::{Domain, QueryTarget, Question};
use super::{Instance, Transport};

/// TTL of all records, in seconds.
const TTL: u32 = 0;
/// Maximum UDP response size without EDNS (RFC 1035).
const DEFAULT_UDP_PAYLOAD: u16 = 512;
/// Maximum UDP response size with EDNS, chosen to avoid IP fragmentation.
const MAX_UDP_PAYLOAD: u16 = 1232;

impl Question {
    /// Builds the response. `instances` are those of the queried service, or `None` if they are
    /// unknown.
    pub fn answer(&self, domain: &Domain, instances: Option<&[Instance]>) -> Message {
        let requested = self.message.metadata;
        let mut answer = Message::response(requested.id, requested.op_code);
        answer.metadata.authoritative = true;
        answer.metadata.recursion_desired = requested.recursion_desired;
        answer.metadata.recursion_available = true;
        answer.add_query(self.query.clone());
        if self.message.edns.is_some() {
            let mut edns = Edns::new();
            edns.set_max_payload(MAX_UDP_PAYLOAD);
            answer.set_edns(edns);
        }
        answer.metadata.response_code = match (&self.wanted, instances) {
            (QueryTarget::Service { .. }, None) => ResponseCode::ServFail,
            (QueryTarget::Service { .. }, Some([])) | (QueryTarget::Nobody, _) => {
                ResponseCode::NXDomain
            }
            (QueryTarget::Service { .. }, Some(instances)) => {
                self.add_instances(&mut answer, domain, instances);
                ResponseCode::NoError
            }
            (QueryTarget::Address(address), _) => {
                answer.add_answers(self.address(*address));
                ResponseCode::NoError
            }
            (QueryTarget::Domain, _) => {
                if self.matches_type(RecordType::SOA) && *self.query.name() == domain.name {
                    answer.add_answer(soa_record(domain));
                }
                ResponseCode::NoError
            }
        };
        if answer.answers.is_empty() && answer.metadata.response_code != ResponseCode::ServFail {
            // RFC 2308: the SOA record distinguishes a negative answer from a referral.
            answer.add_authority(soa_record(domain));
        }
        answer
    }

    /// Returns the CNAME target for an address query, if all instances have hostnames instead of IP
    /// addresses.
    pub fn host(&self, instances: &[Instance]) -> Option<Name> {
        let is_address_query = matches!(self.query.query_type(), RecordType::A | RecordType::AAAA);
        let is_address = |instance: &Instance| instance.address.parse::<IpAddr>().is_ok();
        if !is_address_query || instances.iter().any(is_address) {
            return None;
        }
        instances.iter().find_map(|instance| host_name(&instance.address))
    }

    /// Encodes the same query for `host`, to forward upstream.
    pub fn about(&self, host: &Name) -> Option<Vec<u8>> {
        let requested = self.message.metadata;
        let mut question = Message::new(requested.id, MessageType::Query, OpCode::Query);
        question.metadata.recursion_desired = true;
        question.add_query(Query::query(host.clone(), self.query.query_type()));
        question.to_vec().ok()
    }

    /// Adds a CNAME to `host`, and the records of the upstream response, to `answer`.
    pub fn lead(&self, answer: &mut Message, host: Name, upstream: Option<&[u8]>) {
        answer.authorities.clear();
        answer.add_answer(record(self.query.name().clone(), RData::CNAME(CNAME(host))));
        let upstream = upstream.and_then(|packet| Message::from_vec(packet).ok());
        answer.add_answers(upstream.into_iter().flat_map(|upstream| upstream.answers));
    }

    /// Returns the maximum size of the response, in bytes.
    pub fn limit(&self, transport: Transport) -> u16 {
        match transport {
            Transport::Udp => {
                self.message.max_payload().clamp(DEFAULT_UDP_PAYLOAD, MAX_UDP_PAYLOAD)
            }
            Transport::Tcp => u16::MAX,
        }
    }

    fn matches_type(&self, kind: RecordType) -> bool {
        let requested = self.query.query_type();
        requested == kind || requested == RecordType::ANY
    }

    /// Adds the records of all instances, rotated by the query ID to balance clients that use only
    /// the first.
    fn add_instances(&self, answer: &mut Message, domain: &Domain, instances: &[Instance]) {
        let first = usize::from(self.message.metadata.id) % instances.len();
        let (later, sooner) = instances.split_at(first);
        let mut seen = BTreeSet::new();
        for instance in sooner.iter().chain(later) {
            let address = instance.address.parse::<IpAddr>().ok();
            let is_new = address.is_some_and(|address| seen.insert(address));
            if let Some(address) = address.filter(|_| is_new) {
                answer.add_answers(self.address(address));
            }
            if self.query.query_type() == RecordType::SRV {
                let target = match address {
                    Some(address) => domain.name_of(address),
                    None => host_name(&instance.address),
                };
                let Some(target) = target else { continue };
                if let Some(address) = address.filter(|_| is_new) {
                    answer.add_additional(record(target.clone(), address_data(address)));
                }
                let service = SRV::new(1, 1, instance.port, target);
                answer.add_answer(record(self.query.name().clone(), RData::SRV(service)));
            }
        }
    }

    /// Returns the address record, if the query type matches its family.
    fn address(&self, address: IpAddr) -> Option<Record> {
        let kind = if address.is_ipv4() { RecordType::A } else { RecordType::AAAA };
        self.matches_type(kind).then(|| record(self.query.name().clone(), address_data(address)))
    }
}

/// Encodes a response. If it exceeds `limit`, it is truncated and flagged, so that the client
/// retries over TCP.
pub fn encode(answer: &Message, limit: u16) -> Option<Vec<u8>> {
    let mut packet = Vec::with_capacity(usize::from(DEFAULT_UDP_PAYLOAD));
    let mut encoder = BinEncoder::new(&mut packet);
    encoder.set_max_size(limit);
    answer.emit(&mut encoder).ok()?;
    Some(packet)
}

pub(super) fn host_name(text: &str) -> Option<Name> {
    Name::from_ascii(format!("{}.", text.trim_end_matches('.'))).ok()
}

pub(super) fn address_data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(v4) => RData::A(A(v4)),
        IpAddr::V6(v6) => RData::AAAA(AAAA(v6)),
    }
}

pub(super) fn record(name: Name, data: RData) -> Record {
    Record::from_rdata(name, TTL, data)
}

/// Returns the SOA record of the domain. Its values are placeholders.
fn soa_record(domain: &Domain) -> Record {
    let (hour, name) = (3600, || domain.name.clone());
    record(name(), RData::SOA(SOA::new(name(), name(), 1, hour, hour, hour, TTL)))
}
