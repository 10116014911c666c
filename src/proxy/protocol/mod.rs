//! HTTP towards clients.

mod batch;
mod exchange;
pub(crate) mod headers;
mod path;
mod serve;

pub(crate) use serve::{http1, http2};
