//! Entry points of the fuzz targets.

use http::{HeaderName, HeaderValue, Request, Uri};
use stead_routes::front::FrontOptions;
use stead_routes::login_message::{Session, Signed as _};

use crate::body::Body;
use crate::front::{Front, proxy_protocol};
use crate::middleware::take_credentials;
use crate::protocol::headers::{Peer, prepare};
use crate::protocol::lenient::{Http1, Http2, qpack, repair_all};

/// Reads a request's target from the first line and a header from each other, and checks that
/// the result has the true client address, a normalized path and no login.
pub fn request(bytes: &[u8]) {
    assert_eq!(Session::verify("key", &String::from_utf8_lossy(bytes), 0), None);
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let Some(Ok(uri)) = lines.next().map(Uri::try_from) else { return };
    let mut request = Request::new(());
    *request.uri_mut() = uri;
    for line in lines.take(200) {
        let mut parts = line.splitn(2, |byte| *byte == b':');
        let (name, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        if let (Ok(name), Ok(value)) =
            (HeaderName::from_bytes(name), HeaderValue::from_bytes(value))
        {
            request.headers_mut().append(name, value);
        }
    }
    let peer = Peer::new(([192, 0, 2, 1], 1).into(), false);
    let trusting = Front::new(vec![peer.address.ip().into()], FrontOptions::default());
    let forwarded = trusting.request_client(&peer, request.headers());
    assert_ne!(forwarded.address, peer.address.ip());
    drop(prepare(&mut request.clone(), &peer, forwarded));
    let client = Front::default().request_client(&peer, request.headers());
    let Ok(prepared) = prepare(&mut request, &peer, client) else { return };
    assert!(!prepared.host().contains(['/', '@', ' ']));
    assert!(
        request
            .headers()
            .get_all("x-forwarded-for")
            .iter()
            .map(HeaderValue::as_bytes)
            .eq([&b"192.0.2.1"[..]])
    );
    assert_eq!(request.headers().get_all("host").iter().count(), 1);
    let path = request.uri().path();
    assert!(path.starts_with('/') && !path.contains("//") && !path.contains("/../"));
    let mut request = request.map(|()| Body::empty());
    take_credentials(&mut request);
    assert!(!request.headers().contains_key("x-stead-user"));
}

/// Parses a PROXY header, and checks that the bytes after it have no effect.
pub fn proxy_header(bytes: &[u8]) {
    for start in [&b""[..], b"PROXY TCP", b"\r\n\r\n\0\r\nQUIT\n"] {
        let bytes = [start, bytes].concat();
        if let Ok(Some(header)) = proxy_protocol::parse(&bytes) {
            let alone = proxy_protocol::parse(&bytes[..header.length]);
            assert_eq!(alone.ok().flatten(), Some(header));
        }
    }
}

/// Reads the bytes as a QUIC packet, an HTTP/3 stream and a field section.
pub fn http3(bytes: &[u8]) {
    crate::udp::shared::fuzz(bytes);
    crate::protocol::http3::frames::fuzz(bytes);
    assert_eq!(qpack::repair(bytes).and_then(|once| qpack::repair(&once)), None);
}

/// Checks that the repair of a connection's bytes does not depend on how they arrive.
pub fn connection(bytes: &[u8]) {
    let bytes = &bytes[..bytes.len().min(4096)];
    assert_eq!(repair_all::<Http1>(bytes, 7), repair_all::<Http1>(bytes, 4096));
    let [high, low] = u16::try_from(bytes.len()).unwrap_or(0).to_be_bytes();
    // The preface, the bytes as a header block, and the bytes as frames.
    let frames = [&[0; 24][..], &[0, high, low, 1, 4, 0, 0, 0, 1], bytes, bytes].concat();
    assert_eq!(repair_all::<Http2>(&frames, 97), repair_all::<Http2>(&frames, 4096));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    #[test]
    fn a_fragment_after_the_host_leaves_the_root_path() {
        super::request(b"http://a.b#c");
    }

    proptest! {
        #[test]
        fn any_bytes_are_repaired_alike(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            super::connection(&bytes);
            super::http3(&bytes);
        }

        #[test]
        fn no_request_forges_its_origin(
            target in r"(http://A\.b(:1)?)?(/|\.|%2e|%2F|;|\?|a){0,8}",
            headers in concat!(
                r"(\n(host|connection|upgrade|x-forwarded-for|te):",
                r"(a|\[|\]|:|1|\.|,|host|upgrade|x-forwarded-for){0,3}){0,4}",
            ),
        ) {
            super::request(format!("{target}{headers}").as_bytes());
        }
    }
}
