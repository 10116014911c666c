use http::HeaderValue;
use proptest::prelude::*;
use stead_routes::front::{ProxyProtocol, ip_ranges};

use super::*;

fn decide(peer: &str, forwarded_for: &str, proto: &str) -> Client {
    let mut options = FrontOptions::default();
    options.tcp_proxies = ip_ranges("10.0.0.7").unwrap();
    options.private_ranges = ip_ranges("2001:db8:1::/48").unwrap();
    let trusted = ["10.0.0.0/24", "cloudflare"].map(|it| ip_ranges(it).unwrap()).concat();
    let mut headers = HeaderMap::new();
    for (name, value) in [(&FORWARDED_FOR, forwarded_for), (&FORWARDED_PROTO, proto)] {
        for line in value.split_terminator('\n') {
            headers.append(name, HeaderValue::from_str(line).unwrap());
        }
    }
    let peer = Peer::new(SocketAddr::new(peer.parse().unwrap(), 1), false);
    Front::new(trusted, options).request_client(&peer, &headers)
}

#[test]
fn the_client_is_the_nearest_address_that_is_not_a_proxy() {
    for (peer, forwarded_for, client) in [
        ("192.168.1.2", "", "192.168.1.2"),
        ("192.0.2.1", "192.168.1.2", "192.0.2.1"),
        ("127.0.0.1", "192.0.2.1", "0.0.0.0"),
        ("2001:db8:1::1", "192.0.2.1", "0.0.0.0"),
        ("10.0.0.1", "", "0.0.0.0"),
        ("10.0.0.1", "10.0.0.2", "0.0.0.0"),
        ("10.0.0.1", "192.168.1.2,", "0.0.0.0"),
        ("10.0.0.1", "192.168.1.2, unknown", "0.0.0.0"),
        ("10.0.0.1", "192.168.1.2, 10.0.0.7", "0.0.0.0"),
        ("10.0.0.7", "192.168.1.2", "0.0.0.0"),
        ("10.0.0.1", "192.168.1.2\n192.0.2.1:5, 10.0.0.2", "192.0.2.1"),
        ("10.0.0.1", "[::ffff:192.168.1.2]", "192.168.1.2"),
        ("10.0.0.1", "192.0.2.1, 104.16.0.1", "192.0.2.1"),
        ("104.16.0.1", "192.168.1.2", "0.0.0.0"),
        ("104.16.0.1", "192.0.2.1, 2a06:98c0:3600::103", "2a06:98c0:3600::103"),
    ] {
        let found = decide(peer, forwarded_for, "").address;
        assert_eq!(found.to_string(), client, "{peer}: {forwarded_for}");
    }
}

#[test]
fn the_outermost_trusted_proxy_reports_the_scheme() {
    for (peer, forwarded_for, proto, is_https) in [
        ("10.0.0.1", "", "HTTPS", true),
        ("10.0.0.1", "192.0.2.1", "https\nhttp", false),
        ("10.0.0.1", "192.0.2.1, 10.0.0.2", "https, http", true),
        ("10.0.0.1", "192.0.2.1", "gopher", false),
        ("10.0.0.7", "192.0.2.1", "https", false),
        ("127.0.0.1", "192.0.2.1", "https", false),
    ] {
        assert_eq!(decide(peer, forwarded_for, proto).is_https, is_https, "{peer}: {proto}");
    }
}

proptest! {
    #[test]
    fn a_clients_own_headers_change_nothing(
        forged in r"(10\.0\.0\.[17]|192\.168\.1\.2|https|,| |\n|\[|:){0,8}",
    ) {
        let found = decide("10.0.0.1", &format!("{forged},192.0.2.1"), &format!("{forged},http"));
        prop_assert_eq!(found, decide("10.0.0.1", "192.0.2.1", "http"));
    }

    #[test]
    fn a_header_is_incomplete_until_its_last_byte(
        (source, local, port) in any::<(IpAddr, IpAddr, u16)>(),
        (position, byte) in any::<(usize, u8)>(),
    ) {
        for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
            let source = SocketAddr::new(source.to_canonical(), port);
            let mut bytes = proxy_protocol::encode(version, source, SocketAddr::new(local, 443));
            let position = position % bytes.len();
            prop_assert_eq!(proxy_protocol::parse(&bytes[..position]).unwrap(), None);
            let header = proxy_protocol::parse(&bytes).unwrap().unwrap();
            let expected = (!source.ip().is_unspecified()).then_some(source);
            prop_assert_eq!(header.addresses.map(|(source, _)| source), expected);
            bytes[position] = byte;
            crate::fuzz::proxy_header(&bytes);
        }
    }
}
