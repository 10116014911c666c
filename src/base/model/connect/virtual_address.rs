//! The addresses at which a transparent proxy serves the services.
//!
//! An address is derived from the name, so the DNS server and the proxy agree without shared state.
//!
//! Pure: no I/O, clock or randomness.

use std::net::Ipv4Addr;

use sha2::{Digest as _, Sha256};

/// The network of all virtual addresses. It is reserved, and Consul uses it for the same purpose.
pub const NETWORK: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 0);
/// The mask of [`NETWORK`], which leaves out the broadcast address.
pub const MASK: Ipv4Addr = Ipv4Addr::new(248, 0, 0, 0);

/// Returns the address of a service. Without a namespace, it stands for the service that an
/// upstream of that name would reach. Case is ignored.
pub fn of(namespace: Option<&str>, name: &str) -> Ipv4Addr {
    let key = format!("{}/{name}", namespace.unwrap_or_default()).to_ascii_lowercase();
    let hash = Sha256::digest(key);
    NETWORK | (Ipv4Addr::new(hash[0], hash[1], hash[2], hash[3]) & !MASK)
}
