//! Random secrets, and the hashes under which they are stored.

use data_encoding::BASE32_NOPAD;
use ring::rand::{SecureRandom as _, SystemRandom};
use sha2::{Digest as _, Sha256};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;

/// Returns `N` random bytes in Base32.
pub(crate) fn random<const N: usize>() -> NodeApiResult<String> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| fail(ErrorKind::Internal, "failed to generate random bytes"))?;
    Ok(BASE32_NOPAD.encode(&bytes))
}

/// Hashes a random secret. Too fast for a password.
pub(crate) fn digest(secret: &str) -> String {
    format!("{:x}", Sha256::digest(secret))
}
