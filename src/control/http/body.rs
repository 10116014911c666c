//! Go-compatible decoding of JSON request bodies. Pure: no I/O, clock or randomness.

use axum::body::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_sys::text::{self, EncodingError};

use super::body_limits;
use super::error::HttpError;

/// Decodes a body. As in Nomad, keys are case-insensitive, unknown keys are ignored and an empty
/// body is an error.
pub(crate) fn decode<T: DeserializeOwned>(body: &Bytes) -> Result<T, HttpError> {
    stead_api::decode::from_value(parse(body)?).map_err(decode_error)
}

/// Parses a body into an untyped value. It may come from a file in any encoding of [`text`].
pub(crate) fn parse(body: &Bytes) -> Result<Value, HttpError> {
    if body.is_empty() {
        return Err(HttpError::bad_request("Request body is empty"));
    }
    let decoded = text::decode(body);
    let json: &[u8] = match &decoded {
        Ok(text) => text.as_bytes(),
        // The parser reports the position.
        Err(EncodingError::Utf8 { .. }) => body,
        Err(error) => return Err(HttpError::bad_request(format!("invalid request body: {error}"))),
    };
    body_limits::check(json).map_err(HttpError::bad_request)?;
    stead_api::decode::parse(json).map_err(decode_error)
}

/// Like [`decode`], for a small request whose free-form fields are stored.
pub(crate) fn decode_small<T: DeserializeOwned>(body: &Bytes) -> Result<T, HttpError> {
    const MAX_BYTES: usize = 256 << 10;
    if body.len() > MAX_BYTES {
        let text = format!("request body has {} bytes; the limit is {MAX_BYTES}", body.len());
        return Err(HttpError::bad_request(text));
    }
    decode(body)
}

/// Checks a name that is stored and displayed.
pub(crate) fn check_name(field: &str, name: &str) -> Result<(), HttpError> {
    const MAX_BYTES: usize = 512;
    if name.len() > MAX_BYTES || name.contains(char::is_control) {
        return Err(HttpError::bad_request(format!(
            "invalid {field} \"{}\": expected at most {MAX_BYTES} bytes without control characters",
            text::excerpt(name)
        )));
    }
    Ok(())
}

/// Decodes an optional body.
pub(crate) fn decode_or_default<T: DeserializeOwned + Default>(
    body: &Bytes,
) -> Result<T, HttpError> {
    if body.is_empty() { Ok(T::default()) } else { decode(body) }
}

/// Maps a decoding error to a 400.
#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
pub(crate) fn decode_error(error: stead_api::decode::DecodeError) -> HttpError {
    HttpError::bad_request(error.to_string())
}
