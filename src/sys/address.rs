//! Normalizes server addresses from configuration files and flags.
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

/// Default RPC port.
const RPC: u16 = 4647;
/// Nomad's gossip port, which operators are used to joining. stead has no gossip, so it maps to the
/// RPC port.
const GOSSIP: &str = "4648";

/// Returns the RPC `host:port` for a server address with an optional port.
pub fn of_server(text: &str) -> String {
    if text.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) {
        return format!("[{text}]:{RPC}");
    }
    let port = text.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    match port {
        Some((host, GOSSIP)) => format!("{host}:{RPC}"),
        Some(_) => text.to_owned(),
        None => format!("{text}:{RPC}"),
    }
}

#[cfg(test)]
mod tests {
    use super::of_server;

    #[test]
    fn a_server_answers_at_one_port() {
        for (text, address) in [
            ("10.0.0.1", "10.0.0.1:4647"),
            ("box.example.org:5000", "box.example.org:5000"),
            ("10.0.0.1:4648", "10.0.0.1:4647"),
            ("fd00::7", "[fd00::7]:4647"),
            ("[fd00::7]", "[fd00::7]:4647"),
            ("[fd00::7]:4648", "[fd00::7]:4647"),
        ] {
            assert_eq!(of_server(text), address);
        }
    }
}
