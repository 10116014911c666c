//! TSIG with `hmac-sha1`, the default of Traefik. hickory encodes such records, but its signer
//! accepts only SHA-2, so the MAC comes from ring.

use hickory_proto::op::Message;
use hickory_proto::rr::Name;
use hickory_proto::rr::rdata::tsig::{
    TSIG, TsigAlgorithm, make_tsig_record, message_tbs, signed_bitmessage_to_buf,
};
use ring::hmac;

use super::rfc2136::{FUDGE, Verifier};

/// Signs `request` at `now`, in Unix seconds.
pub(super) fn sign(
    request: &mut Message,
    key_name: Name,
    secret: &[u8],
    now: u64,
) -> Result<Verifier, String> {
    let (key, id) =
        (hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret), request.metadata.id);
    let fields = TSIG::new(TsigAlgorithm::HmacSha1, now, FUDGE, Vec::new(), id, None, Vec::new());
    let signed = message_tbs(&*request, &fields, &key_name).map_err(|error| error.to_string())?;
    let mac = hmac::sign(&key, &signed).as_ref().to_vec();
    request.set_signature(Box::new(make_tsig_record(key_name, fields.set_mac(mac.clone()))));
    // The response's MAC covers that of the request, so it cannot be a replay.
    Ok(Box::new(move |response: &[u8]| {
        signed_bitmessage_to_buf(response, Some(mac.as_slice()), true)
            .is_ok_and(|(signed, record)| hmac::verify(&key, &signed, &record.data.mac).is_ok())
    }))
}
