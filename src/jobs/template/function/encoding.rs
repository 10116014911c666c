//! Base64 and hash functions. Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
use hmac::{Hmac, Mac as _};
use md5::Md5;
use sha2::{Digest as _, Sha256};

use super::{Function, checked_text, fixed};
use crate::go::Type::Text;

pub(super) const FUNCTIONS: &[Function] = &[
    fixed(&["base64Encode"], &[Text], |call| checked_text(BASE64_STANDARD.encode(call.bytes(0)))),
    fixed(&["base64URLEncode"], &[Text], |call| {
        checked_text(BASE64_URL_SAFE.encode(call.bytes(0)))
    }),
    fixed(&["base64Decode"], &[Text], |call| {
        checked_text(decode(&BASE64_STANDARD, call.bytes(0))?)
    }),
    fixed(&["base64URLDecode"], &[Text], |call| {
        checked_text(decode(&BASE64_URL_SAFE, call.bytes(0))?)
    }),
    fixed(&["md5sum"], &[Text], |call| checked_text(hex(&Md5::digest(call.bytes(0))))),
    fixed(&["sha256Hex"], &[Text], |call| checked_text(hex(&Sha256::digest(call.bytes(0))))),
    fixed(&["hmacSHA256Hex"], &[Text, Text], |call| {
        let mac = Hmac::<Sha256>::new_from_slice(call.bytes(1));
        let mac = mac.map_err(|_| "invalid key length".to_owned())?;
        checked_text(hex(&mac.chain_update(call.bytes(0)).finalize().into_bytes()))
    }),
];

/// Decodes base64, ignoring line breaks.
pub(super) fn decode(engine: &impl base64::Engine, text: &[u8]) -> Result<Vec<u8>, String> {
    let text: Vec<u8> =
        text.iter().copied().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    engine.decode(&text).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _)
            | base64::DecodeError::InvalidLastSymbol(at, _) => at,
            base64::DecodeError::InvalidLength(_) | base64::DecodeError::InvalidPadding => {
                text.len()
            }
        };
        format!("illegal base64 data at input byte {at}")
    })
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut out, byte| {
        // Writing to a `String` cannot fail.
        write!(out, "{byte:02x}").unwrap_or_default();
        out
    })
}
