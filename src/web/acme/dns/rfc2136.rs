//! Dynamic updates (RFC 2136) over TCP, signed with TSIG (RFC 8945).

use std::time::Duration;

use hickory_proto::op::{Message, OpCode, Query, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm as Algorithm;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType, TSigner};
use stead_routes::acme_settings::{Tsig, TsigAlgorithm};

use super::addresses::Replacement;
use super::{Change, TTL, Txt, lookup, tsig_sha1, zone_candidates};
use crate::client;

const TIMEOUT: Duration = Duration::from_secs(15);
/// Tolerated difference between the clocks, in seconds.
pub(super) const FUDGE: u16 = 300;
/// TTL of address records in seconds. It adds to the outage after the loss of a node.
const ADDRESS_TTL: u32 = 15;

pub(super) async fn update(tsig: &Tsig, txt: &Txt<'_>, change: Change) -> Result<(), String> {
    let zone = zone_of(tsig, &txt.zone.name).await?;
    exchange(tsig, message(zone, txt, change)?).await.map(drop)
}

/// Returns the server's zone that contains `label`. A server may refuse queries and still accept
/// updates, so the default is the label.
async fn zone_of(tsig: &Tsig, label: &str) -> Result<Name, String> {
    let candidates = zone_candidates(label);
    if candidates.len() == 1 {
        return name(label);
    }
    for candidate in candidates {
        let (zone, mut request) = (name(candidate)?, Message::query());
        request.add_query(Query::query(zone.clone(), RecordType::SOA));
        let Ok(response) = exchange(tsig, request).await else { break };
        if response.answers.iter().any(|it| it.record_type() == RecordType::SOA && it.name == zone)
        {
            return Ok(zone);
        }
    }
    name(label)
}

/// Returns the server's responses to the queries for A and AAAA. The key can select a view.
pub(super) async fn address_records(tsig: &Tsig, host: &str) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();
    for kind in [RecordType::A, RecordType::AAAA] {
        let mut request = Message::query();
        request.add_query(Query::query(name(host)?, kind));
        let response = exchange(tsig, request).await?;
        if !response.metadata.authoritative {
            return Err(format!("{} is not authoritative for the name", tsig.server));
        }
        records.extend(response.answers);
    }
    Ok(records)
}

/// Makes the change in one atomic update.
pub(super) async fn replace(
    tsig: &Tsig,
    zone: &str,
    host: &str,
    change: &Replacement,
) -> Result<(), String> {
    let kind = if change.is_ipv6 { RecordType::AAAA } else { RecordType::A };
    let shared = if change.is_shared { address_records(tsig, host).await? } else { Vec::new() };
    let ttl = shared.iter().find(|it| it.record_type() == kind).map_or(ADDRESS_TTL, |it| it.ttl);
    let mut request = Message::query();
    request.metadata.op_code = OpCode::Update;
    request.metadata.recursion_desired = false;
    request.add_query(Query::query(zone_of(tsig, zone).await?, RecordType::SOA));
    // A server may ignore the TTL of a value that it has, so the new one is removed too.
    for value in change.old.iter().chain(&change.new) {
        let mut removal = Record::from_rdata(name(host)?, 0, RData::from(*value));
        removal.dns_class = DNSClass::NONE;
        request.add_authority(removal);
    }
    if let Some(new) = change.new {
        request.add_authority(Record::from_rdata(name(host)?, ttl, RData::from(new)));
    }
    exchange(tsig, request).await.map(drop)
}

/// Returns whether a response has a valid signature.
pub(super) type Verifier = Box<dyn FnOnce(&[u8]) -> bool + Send>;

fn sign(tsig: &Tsig, key: Vec<u8>, request: &mut Message) -> Result<Verifier, String> {
    let now = crate::now().unsigned_abs();
    if let Some(key_name) = tsig.sha1_key_name() {
        return tsig_sha1::sign(request, name(key_name)?, &key, now);
    }
    let algorithm = match tsig.algorithm {
        TsigAlgorithm::Sha256 => Algorithm::HmacSha256,
        TsigAlgorithm::Sha384 => Algorithm::HmacSha384,
        TsigAlgorithm::Sha512 => Algorithm::HmacSha512,
    };
    let signer = TSigner::new(key, algorithm, name(&tsig.key_name)?, FUDGE).map_err(describe)?;
    let verifier = request.finalize(&signer, now).map_err(describe)?;
    Ok(Box::new(move |response: &[u8]| verifier.is_some_and(|mut it| it.verify(response).is_ok())))
}

/// Signs and sends a request, and verifies the response.
async fn exchange(tsig: &Tsig, mut request: Message) -> Result<Message, String> {
    let is_authentic = sign(tsig, client::reveal_key(&tsig.secret).await?, &mut request)?;
    let (server, bytes) = (tsig.server.as_str(), request.to_vec().map_err(describe)?);
    let response = tokio::time::timeout(TIMEOUT, lookup::exchange_tcp(server, &bytes)).await;
    let response = response.map_err(|_| format!("{server} did not respond"))?;
    let response = response.map_err(|cause| format!("failed to reach {server}: {cause}"))?;
    let decoded = Message::from_vec(&response).map_err(describe)?;
    let code = decoded.metadata.response_code;
    let is_query = request.metadata.op_code == OpCode::Query;
    if !(code == ResponseCode::NoError || is_query && code == ResponseCode::NXDomain) {
        let kind = if is_query { "query" } else { "update" };
        let reason = decoded.signature().and_then(|signature| signature.data.error.as_ref());
        let reason = reason.map(|error| format!(" ({error:?})")).unwrap_or_default();
        return Err(format!("{server} rejected the {kind}: {code}{reason}"));
    }
    if !is_authentic(&response) {
        return Err(format!("the response of {server} has no valid signature"));
    }
    Ok(decoded)
}

fn message(zone: Name, txt: &Txt<'_>, change: Change) -> Result<Message, String> {
    let record = name(txt.record)?;
    // The library panics otherwise.
    if !zone.zone_of(&record) {
        return Err("the record is not in the zone".to_owned());
    }
    let data = TXT::try_new(std::iter::once(txt.value.as_bytes())).map_err(describe)?;
    let records = Record::from_rdata(record, TTL, RData::TXT(data)).into();
    Ok(match change {
        Change::Add => update_message::append(records, zone, false, false),
        Change::Remove => update_message::delete_by_rdata(records, zone, false),
    })
}

fn name(text: &str) -> Result<Name, String> {
    Name::from_ascii(format!("{text}.")).map_err(describe)
}

#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
fn describe(error: impl ToString) -> String {
    error.to_string()
}
