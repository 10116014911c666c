use http::HeaderValue;
use proptest::prelude::*;
use stead_routes::front::{ProxyProtocol, ip_ranges};

use super::*;

fn decide(peer: &str, forwarded_for: &str, proto: &str) -> Client {
    let mut options = FrontOptions::default();
    options.tcp_proxies = ip_ranges("10.0.0.7").unwrap();
    options.private_ranges = ip_ranges("2001:db8:1::/48").unwrap();
    let trusted = ["10.0.0.0/24", "10.0.0.2", "198.51.100.0/24", "cloudflare"]
        .map(|it| ip_ranges(it).unwrap())
        .concat();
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
        ("10.0.0.1", "10.0.0.1", "0.0.0.0"),
        ("10.0.0.1", "104.16.0.1", "0.0.0.0"),
        ("10.0.0.1", "10.0.0.50", "10.0.0.50"),
        ("10.0.0.1", "10.0.0.50, 10.0.0.2", "10.0.0.50"),
        ("10.0.0.1", "10.0.0.60, 10.0.0.50", "10.0.0.50"),
        ("10.0.0.1", "10.0.0.2, 10.0.0.50", "0.0.0.0"),
        ("10.0.0.1", "unknown, 10.0.0.50", "0.0.0.0"),
        ("10.0.0.1", "192.0.2.1, 10.0.0.50", "192.0.2.1"),
        ("10.0.0.1", "10.0.0.60, 198.51.100.1, 10.0.0.50", "198.51.100.1"),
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

type Header = (&'static str, &'static str);
const BROWSER: Header = ("user-agent", "Mozilla/5.0 (X11; Linux x86_64)");
const FROM_LAN: Header = ("x-forwarded-for", "192.168.1.2");

fn trusting() -> Front {
    let trusted = ["10.0.0.0/8", "10.0.0.2", "127.0.0.1", "cloudflare"];
    Front::new(trusted.map(|it| ip_ranges(it).unwrap()).concat(), FrontOptions::default())
}

fn send(front: &Front, peer: &str, (name, value): Header) -> Client {
    let mut headers = HeaderMap::new();
    headers.insert(name, HeaderValue::from_static(value));
    front.request_client(&Peer::new(SocketAddr::new(peer.parse().unwrap(), 1), false), &headers)
}

#[test]
fn only_a_browser_without_an_address_ends_the_trust() {
    for (peer, header, is_trusted) in [
        ("10.0.0.1", BROWSER, false),
        ("10.0.0.2", ("sec-fetch-site", "none"), false),
        ("10.0.0.1", ("sec-fetch-mode", "cors"), true),
        ("10.0.0.1", ("user-agent", "curl/8.14.1"), true),
        ("10.0.0.1", ("user-agent", "Mozilla/5.0 (compatible; monitor)"), true),
        ("127.0.0.1", BROWSER, true),
        ("104.16.0.1", BROWSER, true),
    ] {
        let front = trusting();
        send(&front, peer, header);
        assert_eq!(send(&front, peer, FROM_LAN).is_trusted, is_trusted, "{peer}: {header:?}");
        assert_ne!(send(&front, "10.0.0.3", FROM_LAN).address, UNKNOWN);
    }
}

#[test]
fn many_distrusted_peers_restore_no_trust() {
    let front = trusting();
    send(&front, "10.0.0.1", BROWSER);
    let chained = ("x-forwarded-for", "192.168.1.2, 10.0.0.1");
    assert_eq!(send(&front, "10.0.0.2", chained).address, UNKNOWN);
    for n in 0..distrust::MAX_PEERS {
        send(&front, &format!("10.1.{}.{}", n / 256, n % 256), BROWSER);
    }
    let is_known = |peer: &str| send(&front, peer, FROM_LAN).address != UNKNOWN;
    assert_eq!(["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(is_known), [false, true, false]);
    send(&front, "10.0.0.2", BROWSER);
    assert!(!is_known("10.0.0.2"));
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
