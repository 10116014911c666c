//! Headers, paths, malformed requests, slow clients and floods.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use stead_routes::middleware::Middleware;
use stead_routes::rule::Rule;

use super::harness::{Harness, code, echo, eventually, instance, is_closed, message, route, until};
use crate::limits::Limits;

const FORGED: &str = "X-Forwarded-For: 10.9.9.9, 198.51.100.7\r\nX-Real-Ip: 10.9.9.9\r\n\
    X_Forwarded_For: 10.6.6.6\r\nX.Real_Ip: 10.6.6.6\r\nForwarded: for=10.9.9.9\r\n\
    X-Forwarded-Proto: https\r\nX-Forwarded-Host: 10.9.9.9\r\nProxy: 10.6.6.6\r\n";

#[test]
fn only_trusted_proxies_set_forwarding_headers() {
    let mut proxy = Harness::new(vec![route("a", Rule::Any, &[&echo("a").0])]);
    let tricks = "Connection: X-Forwarded-For, host, X-Hop\r\nX-Hop: 10.6.6.6\r\n";
    let upgrade = "Connection: upgrade\r\nUpgrade: h2c\r\nCookie: a=1\r\nCookie: b=2\r\n";
    let seen = proxy.call("GET /", &format!("{FORGED}{tricks}{upgrade}"));
    for line in [
        "\nHost: a.test\r",
        "X-Forwarded-For: 127.0.0.1\r",
        "X-Real-Ip: 127.0.0.1\r",
        "X-Forwarded-Proto: http\r",
        "X-Forwarded-Host: a.test\r",
        "X-Forwarded-Port: 80\r",
        "Cookie: a=1; b=2\r",
    ] {
        assert!(seen.contains(line), "{line} in {seen}");
    }
    assert!(!["10.9.9.9", "10.6.6.6", "h2c"].iter().any(|it| seen.contains(it)), "{seen}");

    proxy.table.entry_points[0].trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    proxy.apply();
    let seen = proxy.call("GET /", FORGED);
    assert!(seen.contains("For: 10.9.9.9, 198.51.100.7, 127.0.0.1\r"), "{seen}");
    assert!(
        seen.contains("X-Real-Ip: 198.51.100.7\r") && seen.contains("Proto: https\r"),
        "{seen}"
    );
    assert!(!seen.contains("10.6.6.6"), "{seen}");
    assert!(seen.contains("X-Forwarded-Host: a.test\r") && !seen.contains("Forwarded:"), "{seen}");

    proxy.table.entry_points[0].private = true;
    proxy.apply();
    assert_eq!(code(&proxy.call("GET /", FORGED)), "403");
    assert_eq!(code(&proxy.call("GET /", "X-Forwarded-For: unknown\r\n")), "403");
    assert_eq!(code(&proxy.call("GET /", "X-Forwarded-For: 10.1.1.1\r\n")), "200");
}

#[test]
fn only_open_routes_may_be_stored_by_shared_caches() {
    let (app, _) = instance("a", |stream| {
        while !message(stream).is_empty() {
            let response = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nX-Accel-Expires: 777\r\n\
                Cache-Control: Public, max-age=60\r\nCache-Control: s-maxage=777, private=\"a,b\"\r\n\
                CDN-Cache-Control: max-age=777\r\nSurrogate-Control: max-age=777\r\n\r\n";
            stream.write_all(response.as_bytes()).unwrap();
        }
    });
    let list = |range: &str| vec![Middleware::IpAllowList(vec![range.parse().unwrap()])];
    let mut proxy = Harness::new(vec![route("a", Rule::Any, &[&app])]);
    for (rule, steps, is_private, is_shared) in [
        (Rule::Any, vec![], false, true),
        (Rule::Any, list("0.0.0.0/0"), false, true),
        (Rule::Any, list("127.0.0.0/8"), false, false),
        (Rule::Any, vec![], true, false),
        (Rule::ClientIp("127.0.0.0/8".parse().unwrap()), vec![], false, false),
    ] {
        (proxy.table.http[0].rule, proxy.table.http[0].middlewares) = (rule, steps);
        proxy.table.entry_points[0].private = is_private;
        proxy.apply();
        let seen = proxy.call("GET /", "").to_lowercase();
        assert_eq!(seen.contains("777"), is_shared, "{seen}");
        assert_eq!(seen.contains("cache-control: private, max-age=60\r"), !is_shared, "{seen}");
    }
}

#[test]
fn routes_match_by_priority_and_no_path_evades_one() {
    let (exact, wildcard, any) = (echo("exact").0, echo("wildcard").0, echo("any").0);
    let mut admin = route("admin", Rule::PathPrefix("/admin/".into()), &[&any]);
    admin.middlewares = vec![Middleware::IpAllowList(Vec::new())];
    let proxy = Harness::new(vec![
        admin,
        route("exact", Rule::Host("a.test".into()), &[&exact]),
        route("wildcard", Rule::Host("*.test".into()), &[&wildcard]),
        route("empty", Rule::Host("empty.example".into()), &[]),
    ]);
    let get =
        |host: &str| message(&mut proxy.send(format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n")));
    assert!(get("A.Test.:8080").ends_with("exact") && get("b.test").ends_with("wildcard"));
    assert_eq!([code(&get("a.b.test")), code(&get("empty.example"))], ["404", "503"]);
    let absolute = proxy.call("GET http://b.test?q", "");
    assert!(absolute.contains("GET /?q HTTP/1.1\r\nHost: b.test\r"), "{absolute}");
    assert!(absolute.ends_with("wildcard"));
    for path in ["/admin/", "//admin//", "/a/../admin/", "/a/%2e%2E/admin/x", "/%61dmin/."] {
        assert_eq!(code(&proxy.call(&format!("GET {path}"), "")), "403", "{path}");
    }
    for path in ["/admin%2Fx", "/%2fadmin/", "/admin;a/", "/a/..;/admin/", "/a/..%5Cadmin/", "/%00"]
    {
        assert_eq!(code(&proxy.call(&format!("GET {path}"), "")), "400", "{path}");
    }
    assert!(proxy.call("GET /a/./b%2Fc;d?e=/../", "").contains("GET /a/b%2Fc;d?e=/../ HTTP"));
}

#[test]
fn kept_slashes_evade_no_route() {
    let app = echo("app").0;
    let closed = |name, prefix: &str| {
        let mut closed = route(name, Rule::PathPrefix(prefix.into()), &[&app]);
        closed.middlewares = vec![Middleware::IpAllowList(Vec::new())];
        closed
    };
    let routes =
        vec![closed("x", "/a/admin"), closed("y", "/b//"), route("s3", Rule::Any, &[&app])];
    let mut proxy = Harness::new(routes);
    assert!(proxy.call("GET /a//key", "").contains("GET /a/key HTTP"));
    proxy.table.extensions.routes.entry("s3".into()).or_default().keep_slashes = true;
    proxy.apply();
    for (path, expected) in [
        ("/a//key//?q", "GET /a//key//?q HTTP"),
        ("//host/a/admin", "GET /host/a/admin HTTP"),
        ("/a//../admin", "GET /admin HTTP"),
        ("/a//admin", " 403 "),
        ("/a//%2Fadmin", " 400 "),
        ("/b//key", " 400 "),
    ] {
        let response = proxy.call(&format!("GET {path}"), "");
        assert!(response.contains(expected), "{path}: {response}");
    }
}

#[test]
fn malformed_and_ambiguous_requests_are_rejected() {
    let proxy = Harness::new(vec![route("a", Rule::Any, &[&echo("a").0])]);
    let post = |rest: &str| format!("POST / HTTP/1.1\r\nHost: a\r\n{rest}");
    for (request, status) in [
        ("garbage\0\r\n\r\n".to_owned(), "400"),
        ("GET / HTTP/1.1\r\n\r\n".to_owned(), "400"),
        ("GET / HTTP/1.1\r\nHost: a/b@c\r\n\r\n".to_owned(), "400"),
        ("CONNECT a:1 HTTP/1.1\r\nHost: a\r\n\r\n".to_owned(), "405"),
        (post("Host: b\r\n\r\n"), "400"),
        (post("Content-Length: 1\r\nContent-Length: 2\r\n\r\nab"), "400"),
        (post("Content-Length: +1\r\n\r\na"), "400"),
        (post("Transfer-Encoding : chunked\r\n\r\n0\r\n\r\n"), "400"),
        (post("A: b\r\n Transfer-Encoding: chunked\r\n\r\n"), "400"),
        (post("Transfer-Encoding: xchunked\r\n\r\n"), "400"),
        (post("Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n"), "501"),
        (post("Transfer-Encoding: chunked\r\n\r\nzz\r\n"), "400"),
        (post(&format!("A: {}\r\n\r\n", "a".repeat(1 << 20))), "431"),
        (post(&format!("{}\r\n", "A: b\r\n".repeat(200))), "431"),
    ] {
        let mut stream = proxy.send(&request);
        assert_eq!(code(&message(&mut stream)), status, "{request:.80}");
        assert!(is_closed(&mut stream), "{request:.80}");
    }
    let hidden = "GET /hidden HTTP/1.1\r\nHost: a\r\n\r\n";
    let both = format!("Content-Length: 39\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n{hidden}");
    let all = until(&mut proxy.send(post(&both)), "never");
    assert!(all.matches("HTTP/1.1 200").count() == 1 && !all.contains("hidden"), "{all}");
    assert!(!all.contains("Length: 39"), "{all}");
    let seen = message(&mut proxy.send(
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: content-length\r\nContent-Length: 2\r\n\r\nxy",
    ));
    assert!(seen.contains("Content-Length: 2\r") && seen.ends_with("xya"), "{seen}");
    let mut pipelined = proxy.send(hidden.repeat(2) + "GET /old HTTP/1.0\r\n\r\n");
    assert_eq!(until(&mut pipelined, "never").matches(" 200 OK").count(), 3);
}

#[test]
fn only_silence_times_out() {
    let short = Duration::from_millis(400);
    let limits = Limits {
        head: short,
        keep_alive: short,
        client_idle: short,
        instance_idle: short * 2,
        ..Limits::default()
    };
    let silent = instance("silent", |stream| drop(until(stream, "never"))).0;
    let endless = instance("endless", |stream| {
        message(stream);
        drop(stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n"));
        while stream.write_all(&[0; 8192]).is_ok() {}
    });
    let routes = vec![
        route("silent", Rule::Path("/silent".into()), &[&silent]),
        route("endless", Rule::Path("/endless".into()), &[&endless.0]),
        route("a", Rule::Any, &[&echo("a").0]),
    ];
    let proxy = Harness::with_limits(routes, limits);
    let _reads_nothing = proxy.send("GET /endless HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut mute = [&b""[..], &[22, 3, 1], &preface()].map(|bytes| proxy.send(bytes));
    let waiting = [
        ("GET / HTTP/1.1\r\nHost", "408"),
        ("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nab", "408"),
        ("GET /silent HTTP/1.1\r\nHost: a\r\n\r\n", "504"),
        ("GET / HTTP/1.1\r\nHost: a\r\n\r\n", "200"),
    ]
    .map(|(request, status)| (proxy.send(request), status));
    let mut slow_head = proxy.send("GET / HTTP/1.1\r\nA: ");
    let mut upload = proxy.send("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 25\r\n\r\n");
    for _ in 0..25 {
        // The pace is the subject of this test.
        std::thread::park_timeout(short / 10);
        upload.write_all(b"x").unwrap();
        drop(slow_head.write_all(b"x"));
    }
    assert_eq!(code(&message(&mut upload)), "200");
    assert_eq!(code(&message(&mut slow_head)), "408");
    for (mut stream, status) in waiting {
        assert_eq!(code(&message(&mut stream)), status);
        assert!(is_closed(&mut stream));
    }
    assert!(mute.iter_mut().take(2).all(is_closed));
    eventually("no request is in flight", || proxy.status().in_flight.is_empty());
    assert!(is_closed(&mut mute[2]));
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn preface() -> Vec<u8> {
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(4, 0, 0, &[])].concat()
}

#[test]
fn http2_floods_end_the_connection() {
    const GOAWAY: u8 = 7;
    // `GET http://a/` in HPACK.
    const GET: &[u8] = &[0x82, 0x86, 0x84, 1, 1, b'a'];
    let proxy = Harness::new(vec![route("a", Rule::Any, &[&echo("a").0])]);
    let reset = |n: u32| [frame(1, 5, 2 * n + 1, GET), frame(3, 0, 2 * n + 1, &[0, 0, 0, 8])];
    let rapid_reset: Vec<u8> = (0..500).flat_map(reset).flatten().collect();
    let continuations = [frame(1, 0, 1, GET), frame(9, 0, 1, &[]).repeat(500)].concat();
    for flood in [rapid_reset, continuations] {
        let mut stream = proxy.send([preface(), flood].concat());
        let mut head = [0; 9];
        // A reset may overtake the GOAWAY frame.
        while stream.read_exact(&mut head).is_ok() && head[3] != GOAWAY {
            let length = usize::from(u16::from_be_bytes([head[1], head[2]]));
            drop(stream.read_exact(&mut vec![0; length]));
        }
        assert!(is_closed(&mut stream));
    }
    assert_eq!(code(&proxy.call("GET /", "")), "200");
}

#[test]
fn an_early_http2_response_does_not_reset_the_stream() {
    const DATA: u8 = 0;
    const RST_STREAM: u8 = 3;
    const PING: u8 = 6;
    // `POST http://a/` in HPACK.
    const POST: &[u8] = &[0x83, 0x86, 0x84, 1, 1, b'a'];
    let proxy = Harness::new(Vec::new());
    let mut stream = proxy.send([preface(), frame(1, 4, 1, POST)].concat());
    let mut send_then_read_until = |frames: &[u8], wanted: u8| {
        stream.write_all(frames).unwrap();
        let mut head = [0xff; 9];
        while head[3] != wanted {
            stream.read_exact(&mut head).unwrap();
            assert_ne!(head[3], RST_STREAM);
            let length = usize::from(u16::from_be_bytes([head[1], head[2]]));
            stream.read_exact(&mut vec![0; length]).unwrap();
        }
    };
    send_then_read_until(&[], DATA);
    send_then_read_until(&frame(PING, 0, 0, &[0; 8]), PING);
    send_then_read_until(&[frame(DATA, 1, 1, b"late"), frame(PING, 0, 0, &[1; 8])].concat(), PING);
}
