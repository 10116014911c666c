//! Balancing, retries, pools and draining.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use socket2::{Domain, Socket, Type};
use stead_routes::rule::Rule;
use stead_routes::table::Backend;

use super::harness::{
    Harness, code, echo, eventually, instance, is_closed, message, respond, route, until,
};

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbody";

fn again(stream: &mut TcpStream, request: &str) -> String {
    stream.write_all(request.as_bytes()).unwrap();
    message(stream)
}

#[test]
fn requests_rotate_and_avoid_an_instance_that_refuses() {
    let reserved = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    reserved.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let address = reserved.local_addr().unwrap().as_socket().unwrap();
    let down = Backend { address, alloc: "down".into() };
    let ((a, open), b) = (echo("A"), echo("B").0);
    let mut proxy = Harness::new(vec![route("a", Rule::Any, &[&down, &a, &b])]);
    let mut client = proxy.send("");
    let served: String = (0..10).filter_map(|_| again(&mut client, POST).pop()).collect();
    assert_eq!((served.matches('A').count(), served.matches('B').count()), (5, 5), "{served}");
    assert_eq!(open.load(SeqCst), 1);
    let failed = proxy.status().failed_backends;
    assert_eq!((failed[0].address, failed[0].error.as_str()), (address, "connection refused"));

    proxy.table.http[0].service.sticky_cookie = Some("pin".into());
    proxy.apply();
    let first = proxy.call("GET /", "");
    let cookie = first.split_once("set-cookie: ").unwrap().1.split_once(';').unwrap().0;
    for _ in 0..3 {
        let next = proxy.call("GET /", &format!("Cookie: x=1; {cookie}\r\n"));
        assert!(next.chars().last() == first.chars().last() && !next.contains("set-cookie"));
    }

    proxy.table.http[0].service.backends = vec![down];
    proxy.apply();
    assert_eq!(code(&again(&mut client, GET)), "502");
    eventually("the idle connections are closed", || open.load(SeqCst) == 0);
}

#[test]
fn only_a_safe_request_is_repeated_after_a_stale_connection() {
    let received = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&received);
    let (closing, _) = instance("a", move |stream| {
        message(stream);
        count.fetch_add(1, SeqCst);
        respond(stream, "first");
        message(stream);
        count.fetch_add(1, SeqCst);
    });
    let proxy = Harness::new(vec![route("a", Rule::Any, &[&closing])]);
    let mut client = proxy.send("");
    let statuses = [GET, GET, POST].map(|request| code(&again(&mut client, request)).to_owned());
    assert_eq!(statuses, ["200", "200", "502"]);
    assert_eq!(received.load(SeqCst), 4);
}

#[test]
fn streams_pass_unbuffered_and_outlive_their_table() {
    let (events, _) = instance("events", |stream| {
        until(stream, "\r\n\r\n");
        let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\none\r\n";
        stream.write_all(head.as_bytes()).unwrap();
        until(stream, "go");
        stream.write_all(b"3\r\ntwo\r\n0\r\n\r\n").unwrap();
    });
    let mut proxy = Harness::new(vec![route("a", Rule::Any, &[&events])]);
    let mut client = proxy.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\ng");
    assert!(until(&mut client, "one").ends_with("one"));
    proxy.table.http = vec![route("a", Rule::Any, &[&echo("next").0])];
    proxy.apply();
    let mut idle = proxy.send(GET);
    assert!(message(&mut idle).ends_with("next"));
    eventually("one request is in flight", || {
        proxy.status().in_flight == [("events".into(), 1)].into()
    });

    proxy.table.entry_points.clear();
    proxy.apply();
    assert!(TcpStream::connect(proxy.address).is_err() && is_closed(&mut idle));
    assert_eq!(proxy.status().draining.len(), 1);
    client.write_all(b"o").unwrap();
    assert!(until(&mut client, "0\r\n\r\n").contains("two"));
    drop((client, idle));
    eventually("the proxy exits", || proxy.status().draining.is_empty());
}

#[test]
fn a_truncated_or_invalid_response_is_not_passed_off_as_complete() {
    let (broken, _) = instance("a", |stream| {
        let response = match &message(stream)[4..6] {
            "/t" => "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n",
            "/u" => "HTTP/1.1 101 Switching Protocols\r\nUpgrade: h2c\r\n\r\n",
            _ => "SSH-2.0\r\n",
        };
        stream.write_all(response.as_bytes()).unwrap();
    });
    let proxy = Harness::new(vec![route("a", Rule::Any, &[&broken])]);
    assert!(!proxy.call("GET /t", "").ends_with("\r\n0\r\n\r\n"));
    assert_eq!([code(&proxy.call("GET /u", "")), code(&proxy.call("GET /x", ""))], ["502"; 2]);
}

#[test]
fn a_busy_connection_to_another_proxy_is_replaced() {
    let accepted = AtomicUsize::new(0);
    let (backend, open) = instance("gateway", move |stream| {
        let number = accepted.fetch_add(1, SeqCst).to_string();
        while !message(stream).is_empty() {
            respond(stream, &number);
        }
    });
    let mut gateway = route("a", Rule::Any, &[&backend]);
    gateway.service.reconnects = true;
    let proxy = Harness::new(vec![gateway]);
    let mut client = proxy.send("");
    assert!(again(&mut client, GET).ends_with('0'));
    eventually("another connection is used", || again(&mut client, GET).ends_with('1'));
    eventually("the first one is closed", || open.load(SeqCst) == 1);
}

#[test]
fn a_request_waits_for_a_job_that_moves() {
    let mut proxy = Harness::new(vec![route("a", Rule::Any, &[])]);
    assert_eq!(code(&proxy.call("GET /", "")), "503");
    proxy.table.extensions.sleepers.moving.insert("a".into());
    proxy.apply();
    let mut client = proxy.send(POST);
    let timeout = client.read_timeout().unwrap();
    client.set_read_timeout(Some(std::time::Duration::from_millis(300))).unwrap();
    assert_eq!(message(&mut client), "");
    client.set_read_timeout(timeout).unwrap();
    proxy.table.http[0].service.backends = vec![echo("A").0];
    proxy.apply();
    assert!(message(&mut client).ends_with("bodyA"));
}
