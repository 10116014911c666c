//! HTTP towards clients.

mod batch;
mod caching;
mod exchange;
pub(crate) mod headers;
pub(crate) mod http3;
pub(crate) mod lenient;
mod path;
mod serve;
pub(crate) mod target;

pub(crate) use serve::{http1, http2, http3};
