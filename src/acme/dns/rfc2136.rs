//! Dynamic updates (RFC 2136) over TCP, signed with TSIG (RFC 8945).

use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm as Algorithm;
use hickory_proto::rr::{Name, RData, Record, TSigner};
use stead_routes::acme_settings::{Tsig, TsigAlgorithm};

use super::{Change, TTL, Txt, lookup};
use crate::client;

const TIMEOUT: Duration = Duration::from_secs(15);
/// Tolerated difference between the clocks, in seconds.
const FUDGE: u16 = 300;

pub(super) async fn update(tsig: &Tsig, txt: &Txt<'_>, change: Change) -> Result<(), String> {
    let algorithm = match tsig.algorithm {
        TsigAlgorithm::Sha256 => Algorithm::HmacSha256,
        TsigAlgorithm::Sha384 => Algorithm::HmacSha384,
        TsigAlgorithm::Sha512 => Algorithm::HmacSha512,
    };
    let key = client::reveal_key(&tsig.secret).await?;
    let signer = TSigner::new(key, algorithm, name(&tsig.key_name)?, FUDGE).map_err(describe)?;
    let mut request = message(txt, change)?;
    let verifier = request.finalize(&signer, crate::now().unsigned_abs()).map_err(describe)?;
    let (server, bytes) = (tsig.server.as_str(), request.to_vec().map_err(describe)?);
    let response = tokio::time::timeout(TIMEOUT, lookup::exchange_tcp(server, &bytes)).await;
    let response = response.map_err(|_| format!("{server} did not respond"))?;
    let response = response.map_err(|cause| format!("failed to reach {server}: {cause}"))?;
    let decoded = Message::from_vec(&response).map_err(describe)?;
    let code = decoded.metadata.response_code;
    if code != ResponseCode::NoError {
        let reason = decoded.signature().and_then(|signature| signature.data.error.as_ref());
        let reason = reason.map(|error| format!(" ({error:?})")).unwrap_or_default();
        return Err(format!("{server} rejected the update: {code}{reason}"));
    }
    match verifier.map(|mut verifier| verifier.verify(&response)) {
        Some(Ok(_)) => Ok(()),
        Some(Err(_)) | None => Err(format!("the response of {server} has no valid signature")),
    }
}

fn message(txt: &Txt<'_>, change: Change) -> Result<Message, String> {
    let (zone, record) = (name(&txt.zone.name)?, name(txt.record)?);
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
