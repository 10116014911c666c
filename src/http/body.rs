//! Go-compatible decoding of JSON request bodies. Pure: no I/O, clock or randomness.

use axum::body::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::HttpError;

/// Decodes a body. As in Nomad, keys are case-insensitive, unknown keys are ignored and an empty
/// body is an error.
pub(crate) fn decode<T: DeserializeOwned>(body: &Bytes) -> Result<T, HttpError> {
    stead_api::decode::from_value(parse(body)?).map_err(decode_error)
}

/// Parses a body into an untyped value.
pub(crate) fn parse(body: &Bytes) -> Result<Value, HttpError> {
    if body.is_empty() {
        return Err(HttpError::bad_request("Request body is empty"));
    }
    stead_api::decode::parse(body).map_err(decode_error)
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
