//! Login through an identity provider: JWT verification, the OIDC client and binding rules.
//!
//! ```text
//! JWT ───────────────────────▶ Provider::verify_jwt ─────┐
//! Provider::auth_url ─▶ browser ─▶ Provider::complete_auth ─┴─▶ claims ─▶ Identity ─▶ Bindings
//! ```
//!
//! - [`method`] and [`rule`] validate what an operator submits, and [`request`] what a user does.
//! - `jwt/` verifies signatures and registered claims. `oidc/` is the authorization code flow.
//! - `provider.rs` caches a provider's documents, which `fetch.rs` downloads.
//! - `identity.rs` maps claims to the names that selectors and templates use.
//!
//! The server and the HTTP handlers call this crate. It does not read or write the state. A login
//! in progress is stored nowhere, so callers without a token cannot make the servers store anything.

mod documents;
mod error;
mod fetch;
#[doc(hidden)]
pub mod fuzz;
mod identity;
mod jwt;
pub mod method;
mod oidc;
mod provider;
pub mod request;
pub mod rule;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub use error::LoginError;
pub use identity::Identity;
pub use oidc::FlowKey;
pub use provider::{Provider, Providers};
use sha2::{Digest as _, Sha256};

/// The claims of a verified token.
pub type Claims = serde_json::Map<String, serde_json::Value>;

/// Returns a content hash, used only to detect changes.
fn content_hash(content: &serde_json::Value) -> String {
    STANDARD.encode(Sha256::digest(content.to_string()))
}

/// Fails if there are errors. `subject` starts the message.
fn check_all(subject: &str, errors: &[String]) -> Result<(), String> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(format!("{subject}: {}", stead_sys::error::multierror(errors)))
}

/// Whether `name` is valid for an auth method, a role or a policy.
fn is_valid_name(name: &str) -> bool {
    (1..=128).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}
