//! Normalizes server addresses from configuration files and flags.
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

/// Default RPC port.
const RPC_PORT: u16 = 4647;
/// Nomad's gossip port, which operators are used to joining. stead gossips on the RPC port, so it
/// maps to that.
const GOSSIP_PORT: &str = "4648";

/// Returns the RPC `host:port` for a server address with an optional port.
pub fn server_rpc_addr(text: &str) -> String {
    if text.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) {
        return format!("[{text}]:{RPC_PORT}");
    }
    let port = text.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    match port {
        Some((host, GOSSIP_PORT)) => format!("{host}:{RPC_PORT}"),
        Some(_) => text.to_owned(),
        None => format!("{text}:{RPC_PORT}"),
    }
}

#[cfg(test)]
mod tests {
    use super::server_rpc_addr;

    #[test]
    fn server_addresses_get_the_rpc_port() {
        for (text, address) in [
            ("10.0.0.1", "10.0.0.1:4647"),
            ("box.example.org:5000", "box.example.org:5000"),
            ("10.0.0.1:4648", "10.0.0.1:4647"),
            ("fd00::7", "[fd00::7]:4647"),
            ("[fd00::7]", "[fd00::7]:4647"),
            ("[fd00::7]:4648", "[fd00::7]:4647"),
        ] {
            assert_eq!(server_rpc_addr(text), address);
        }
    }
}
