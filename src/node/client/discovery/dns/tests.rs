//! Tests the DNS server over loopback sockets, with a fake service lookup.

use std::io::ErrorKind;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, RecordType};
use stead_sys::tasks::CancellationToken;

use super::*;

/// A service `web` in the namespace `team`, and one upstream resolver.
#[derive(Debug)]
struct Team {
    web: Option<Vec<Instance>>,
    resolver: Option<SocketAddr>,
}

impl ServiceLookup for Team {
    fn namespace(&self, client: IpAddr) -> String {
        assert!(client.is_loopback());
        "team".to_owned()
    }

    fn instances(
        &self,
        service: String,
        namespace: String,
    ) -> BoxFuture<'_, Option<Vec<Instance>>> {
        let is_web = service.eq_ignore_ascii_case("web") && namespace == "team";
        Box::pin(async move { if is_web { self.web.clone() } else { Some(Vec::new()) } })
    }

    fn resolvers(&self) -> Vec<SocketAddr> {
        self.resolver.into_iter().collect()
    }
}

fn instance(address: &str, port: u16) -> Instance {
    Instance { address: address.to_owned(), port }
}

fn domain() -> Domain {
    Domain::parse("stead").unwrap()
}

/// A server that stops when dropped.
struct TestServer {
    address: SocketAddr,
    tasks: TaskSet,
}

impl TestServer {
    async fn start(web: Option<Vec<Instance>>, resolver: Option<SocketAddr>) -> Self {
        Self::with_domain("stead", web, resolver).await
    }

    async fn with_domain(
        domain: &str,
        web: Option<Vec<Instance>>,
        resolver: Option<SocketAddr>,
    ) -> Self {
        // A port that is free for UDP may be in use for TCP.
        let listener = loop {
            match Listener::bind(0).await {
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                bound => break bound.unwrap(),
            }
        };
        let address = (Ipv4Addr::LOCALHOST, listener.port()).into();
        let tasks = TaskSet::new("dns", &CancellationToken::new());
        let domain = Domain::parse(domain).unwrap();
        listener.serve(domain, Arc::new(Team { web, resolver }), &tasks);
        Self { address, tasks }
    }

    async fn query(&self, name: &str, kind: RecordType, transport: Transport) -> Message {
        let question = question(name, kind);
        let answer = forward::query(&[self.address], &question, transport).await.unwrap();
        let answer = Message::from_vec(&answer).unwrap();
        assert_eq!(answer.metadata.id, 7);
        assert_eq!(answer.metadata.message_type, MessageType::Response);
        answer
    }

    /// Returns the answer records, or the error code.
    async fn addresses(&self, name: &str, kind: RecordType) -> Result<Vec<String>, ResponseCode> {
        let answer = self.query(name, kind, Transport::Udp).await;
        if answer.metadata.response_code != ResponseCode::NoError {
            return Err(answer.metadata.response_code);
        }
        assert!(answer.answers.iter().all(|record| record.ttl == 0));
        let has_authority = answer.authorities.iter().any(|r| r.record_type() == RecordType::SOA);
        assert_eq!(answer.answers.is_empty(), has_authority);
        Ok(answer.answers.iter().map(|record| record.data.to_string()).collect())
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.tasks.stop_token().cancel();
    }
}

fn question(name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message.to_vec().unwrap()
}

#[tokio::test]
async fn a_service_is_found_in_each_form_of_its_name() {
    let web = vec![instance("192.0.2.1", 80), instance("192.0.2.1", 81), instance("fd00::1", 80)];
    let server = TestServer::start(Some(web), None).await;
    for name in ["web.team.service.stead.", "web.service.stead.", "WEB.team.Service.STEAD."] {
        assert_eq!(server.addresses(name, RecordType::A).await.unwrap(), ["192.0.2.1"]);
        assert_eq!(server.addresses(name, RecordType::AAAA).await.unwrap(), ["fd00::1"]);
    }
    // An existing name without records of this type must not return NXDOMAIN.
    let none: [&str; 0] = [];
    assert_eq!(server.addresses("web.service.stead.", RecordType::MX).await.unwrap(), none);
    assert_eq!(server.addresses("service.stead.", RecordType::A).await.unwrap(), none);
    for name in ["db.team.service.stead.", "web.other.service.stead.", "web.stead."] {
        let missing = server.addresses(name, RecordType::A).await;
        assert_eq!(missing, Err(ResponseCode::NXDomain), "{name}");
    }
}

#[tokio::test]
async fn an_srv_record_points_to_a_name_that_has_the_address() {
    let web = vec![instance("192.0.2.1", 8080), instance("db.example.com", 5432)];
    let server = TestServer::start(Some(web), None).await;
    let answer = server.query("web.service.stead.", RecordType::SRV, Transport::Udp).await;
    let mut found = Vec::new();
    for record in &answer.answers {
        let RData::SRV(service) = &record.data else { panic!("{record}") };
        found.push((service.target.to_string(), service.port));
    }
    found.sort();
    let of_address = "c0000201.addr.stead.".to_owned();
    assert_eq!(found, [(of_address.clone(), 8080), ("db.example.com.".to_owned(), 5432)]);
    assert_eq!(answer.additionals.len(), 1);
    assert_eq!(server.addresses(&of_address, RecordType::A).await.unwrap(), ["192.0.2.1"]);
}

#[tokio::test]
async fn large_response_is_truncated_over_udp_and_complete_over_tcp() {
    let web = (0..200).map(|n| instance(&format!("192.0.2.{n}"), 80)).collect();
    let server = TestServer::start(Some(web), None).await;
    let part = server.query("web.service.stead.", RecordType::A, Transport::Udp).await;
    assert!(part.metadata.truncation && part.answers.len() < 40, "{}", part.answers.len());
    let whole = server.query("web.service.stead.", RecordType::A, Transport::Tcp).await;
    assert!(!whole.metadata.truncation);
    assert_eq!(whole.answers.len(), 200);
}

#[tokio::test]
async fn unreachable_source_gives_servfail_instead_of_nxdomain() {
    let server = TestServer::start(None, None).await;
    for name in ["web.service.stead.", "example.com."] {
        let answer = server.addresses(name, RecordType::A).await;
        assert_eq!(answer, Err(ResponseCode::ServFail), "{name}");
    }
}

#[tokio::test]
async fn other_domains_are_forwarded() {
    // The first server forwards the second one's domain.
    let other = TestServer::start(Some(vec![instance("192.0.2.9", 80)]), None).await;
    let server = TestServer::with_domain("elsewhere", None, Some(other.address)).await;
    for transport in [Transport::Udp, Transport::Tcp] {
        let answer = server.query("web.service.stead.", RecordType::A, transport).await;
        assert_eq!(answer.answers[0].data, RData::A(A::new(192, 0, 2, 9)));
    }
}

#[test]
fn udp_limit_follows_the_edns_payload_size() {
    let mut message = Message::from_vec(&question("web.service.stead.", RecordType::A)).unwrap();
    let limit = |message: &Message| match question::read(&message.to_vec().unwrap(), &domain()) {
        question::Disposition::Own(question) => question.limit(Transport::Udp),
        other => panic!("{other:?}"),
    };
    assert_eq!(limit(&message), 512);
    for (advertised, expected) in [(100, 512), (1000, 1000), (4096, 1232)] {
        let mut edns = Edns::new();
        edns.set_max_payload(advertised);
        message.set_edns(edns);
        assert_eq!(limit(&message), expected);
    }
}

#[test]
fn responses_are_dropped() {
    let message = Message::response(7, OpCode::Query);
    let read = question::read(&message.to_vec().unwrap(), &domain());
    assert!(matches!(read, question::Disposition::Noise));
    assert!(matches!(question::read(&[0; 5], &domain()), question::Disposition::Noise));
    // A header without a question is rejected. The network crate uses that as a reachability probe.
    assert!(matches!(question::read(&[0; 12], &domain()), question::Disposition::Refused(_)));
}

#[tokio::test]
async fn hostname_instance_resolves_through_a_cname() {
    // A second server acts as the upstream resolver for the hostname.
    let host = vec![instance("192.0.2.9", 5432)];
    let upstream = TestServer::with_domain("example.com", Some(host), None).await;
    let web = vec![instance("web.team.service.example.com", 5432)];
    let server = TestServer::start(Some(web.clone()), Some(upstream.address)).await;
    let found = server.addresses("web.service.stead.", RecordType::A).await.unwrap();
    assert_eq!(found, ["web.team.service.example.com.", "192.0.2.9"]);
    // Without an upstream resolver, the response has only the CNAME.
    let server = TestServer::start(Some(web), None).await;
    let found = server.addresses("web.service.stead.", RecordType::AAAA).await.unwrap();
    assert_eq!(found, ["web.team.service.example.com."]);
}

#[tokio::test]
async fn a_stopped_server_answers_the_queries_that_it_has_received() {
    let server = TestServer::start(Some(vec![instance("192.0.2.9", 80)]), None).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(server.address).await.unwrap();
    socket.writable().await.unwrap();
    // The runtime has one thread, so the server reads the query only after its stop.
    socket.try_send(&question("web.service.stead.", RecordType::A)).unwrap();
    let timeout = std::time::Duration::from_secs(30);
    assert!(server.tasks.shutdown(timeout).await);
    let mut response = [0; 512];
    let received = tokio::time::timeout(timeout, socket.recv(&mut response)).await;
    let response = Message::from_vec(&response[..received.unwrap().unwrap()]).unwrap();
    assert_eq!(response.answers[0].data, RData::A(A::new(192, 0, 2, 9)));
}
