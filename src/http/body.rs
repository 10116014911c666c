//! ◆ Bodies that clients send, as Go reads them.

use axum::body::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::HttpError;

/// Reads a body. Nomad: keys in any case, unknown ones ignored, an empty body is an error.
pub(crate) fn decode<T: DeserializeOwned>(sent: &Bytes) -> Result<T, HttpError> {
    stead_api::decode::from_value(parse(sent)?).map_err(unreadable)
}

/// Reads a body as it is.
pub(crate) fn parse(sent: &Bytes) -> Result<Value, HttpError> {
    if sent.is_empty() {
        return Err(HttpError::bad_request("Request body is empty"));
    }
    stead_api::decode::parse(sent).map_err(unreadable)
}

/// Reads a body that may be left out.
pub(crate) fn decode_or_default<T: DeserializeOwned + Default>(
    sent: &Bytes,
) -> Result<T, HttpError> {
    if sent.is_empty() { Ok(T::default()) } else { decode(sent) }
}

/// Why a body is refused.
#[expect(clippy::needless_pass_by_value, reason = "as `map_err` gives it")]
pub(crate) fn unreadable(error: stead_api::decode::DecodeError) -> HttpError {
    HttpError::bad_request(error.to_string())
}
