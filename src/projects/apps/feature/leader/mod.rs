//! The leader's responses.

mod cache;
mod download;
pub(super) mod indexes;
pub(super) mod install;

use stead_feature::fail;
use stead_http::node_api::NodeApiError;
use stead_sys::error::ErrorKind;

use super::Apps;

fn invalid(text: String) -> NodeApiError {
    fail(ErrorKind::Invalid, text)
}
