//! DNS queries that return the same records as those of a CA.
//!
//! The resolver only finds the zone's name servers, which are then queried directly. That avoids
//! cached absences and local overrides. If none responds, the resolver's answer is used.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures::future::{join, join_all};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use stead_routes::acme_settings::AcmeSettings;
use stead_sys::{tasks, text_file};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, ToSocketAddrs, UdpSocket};

use crate::challenges::{Addresses, is_public};
use crate::names;

const PORT: u16 = 53;
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_UDP_BYTES: usize = 4096;
const MAX_NAME_SERVERS: usize = 6;
const MAX_REFERRALS: usize = 3;
const MAX_ALIASES: usize = 8;

/// The responses of all servers to one query.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    messages: Vec<Message>,
    /// Whether they are from the zone's name servers.
    pub(crate) is_authoritative: bool,
    /// Whether those servers have public addresses.
    pub(crate) is_public_view: bool,
}

impl Answers {
    pub(crate) fn all_have(&self, text: &str) -> bool {
        let has_text = |record: &Record| matches!(&record.data, RData::TXT(txt) if txt.txt_data.concat() == text.as_bytes());
        let has = |message: &Message| message.answers.iter().any(has_text);
        !self.messages.is_empty() && self.messages.iter().all(has)
    }

    fn records(&self) -> impl Iterator<Item = &Record> {
        self.messages.iter().flat_map(|message| &message.answers)
    }

    fn alias_of(&self, name: &str) -> Option<String> {
        self.records().find_map(|record| match &record.data {
            RData::CNAME(target) if text(&record.name) == name => Some(text(&target.0)),
            _ => None,
        })
    }
}

#[derive(Debug)]
pub(crate) struct Resolver {
    servers: Vec<SocketAddr>,
}

impl Resolver {
    /// Uses the configured resolvers, or else the host's.
    pub(crate) async fn new(settings: &AcmeSettings) -> Self {
        if !settings.resolvers.is_empty() {
            return Self { servers: settings.resolvers.clone() };
        }
        let file =
            tasks::blocking(|| text_file::read("/etc/resolv.conf")).await.unwrap_or_default();
        let servers = file.lines().filter_map(|line| {
            let address = line.strip_prefix("nameserver")?.split_whitespace().next()?;
            Some(SocketAddr::new(address.parse().ok()?, PORT))
        });
        Self { servers: servers.collect() }
    }

    /// Returns the addresses of `name`, or `None` if a query got no response.
    pub(crate) async fn addresses(&self, name: &str) -> Option<Addresses> {
        let mut name = name.to_owned();
        for _ in 0..MAX_ALIASES {
            let (v4, v6) =
                join(self.lookup(&name, RecordType::A), self.lookup(&name, RecordType::AAAA)).await;
            if v4.messages.is_empty() || v6.messages.is_empty() {
                return None;
            }
            let all: BTreeSet<_> = v4.records().chain(v6.records()).filter_map(address).collect();
            match v4.alias_of(&name) {
                Some(target) if all.is_empty() => name = target,
                _ => return Some(Addresses { all, is_public_view: v4.is_public_view }),
            }
        }
        None
    }

    /// Returns the responses of the zone's name servers to the queries for A and AAAA.
    pub(super) async fn address_records(&self, name: &str) -> Result<Vec<Record>, String> {
        let (v4, v6) =
            join(self.lookup(name, RecordType::A), self.lookup(name, RecordType::AAAA)).await;
        if !v4.is_authoritative || !v6.is_authoritative {
            return Err("the zone's name servers did not respond".to_owned());
        }
        Ok(v4.records().chain(v6.records()).cloned().collect())
    }

    /// Follows the CNAME records from `name`.
    pub(crate) async fn canonical_name(&self, name: &str) -> String {
        let mut name = name.to_owned();
        for _ in 0..MAX_ALIASES {
            match self.lookup(&name, RecordType::CNAME).await.alias_of(&name) {
                Some(target) => name = target,
                None => break,
            }
        }
        name
    }

    pub(crate) async fn texts(&self, name: &str) -> Answers {
        self.lookup(name, RecordType::TXT).await
    }

    async fn lookup(&self, name: &str, kind: RecordType) -> Answers {
        let mut hosts = self.name_servers(name).await;
        for _ in 0..MAX_REFERRALS {
            let servers = self.resolve_all(&hosts).await;
            let responses = join_all(servers.iter().map(|server| query(*server, name, kind))).await;
            let (messages, others): (Vec<_>, Vec<_>) =
                responses.into_iter().flatten().partition(|it| it.metadata.authoritative);
            if !messages.is_empty() {
                let is_public_view = servers.iter().all(|server| is_public(server.ip()));
                return Answers { messages, is_authoritative: true, is_public_view };
            }
            let Some(referral) = others.first() else { break };
            hosts = referral.authorities.iter().filter_map(name_server).collect();
        }
        Answers { messages: self.ask(name, kind).await.into_iter().collect(), ..Answers::default() }
    }

    /// Returns the name servers of the closest zone above `name`. The resolver is not asked about
    /// the name itself, because it would cache the absence of a record that is about to be created.
    async fn name_servers(&self, name: &str) -> Vec<String> {
        let mut domain = names::parent(name).filter(|parent| parent.contains('.')).or(Some(name));
        while let Some(zone) = domain {
            let Some(response) = self.ask(zone, RecordType::NS).await else { break };
            let records = response.answers.iter().filter(|record| text(&record.name) == zone);
            let hosts: Vec<_> = records.filter_map(name_server).collect();
            if !hosts.is_empty() {
                return hosts;
            }
            domain = names::parent(zone);
        }
        Vec::new()
    }

    /// Returns one IPv4 and one IPv6 address of each host.
    async fn resolve_all(&self, hosts: &[String]) -> Vec<SocketAddr> {
        let mut queries = Vec::new();
        for host in hosts.iter().take(MAX_NAME_SERVERS) {
            queries.extend([self.ask(host, RecordType::A), self.ask(host, RecordType::AAAA)]);
        }
        let responses = join_all(queries).await.into_iter().flatten();
        let addresses = responses.filter_map(|it| it.answers.iter().find_map(address));
        addresses.map(|address| SocketAddr::new(address, PORT)).collect()
    }

    /// Returns the response of the first resolver that has one.
    async fn ask(&self, name: &str, kind: RecordType) -> Option<Message> {
        for server in &self.servers {
            if let Some(response) = query(*server, name, kind).await {
                return Some(response);
            }
        }
        None
    }
}

fn text(name: &Name) -> String {
    names::normalize(&name.to_ascii())
}

pub(super) fn address(record: &Record) -> Option<IpAddr> {
    match &record.data {
        RData::A(address) => Some(address.0.into()),
        RData::AAAA(address) => Some(address.0.into()),
        _ => None,
    }
}

fn name_server(record: &Record) -> Option<String> {
    match &record.data {
        RData::NS(host) => Some(text(&host.0)),
        _ => None,
    }
}

/// Returns the server's response, unless it is an error other than a missing name.
async fn query(server: SocketAddr, name: &str, kind: RecordType) -> Option<Message> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(Query::query(Name::from_ascii(format!("{name}.")).ok()?, kind));
    let bytes = request.to_vec().ok()?;
    let exchange = async {
        let response = Message::from_vec(&exchange_udp(server, &bytes).await.ok()?).ok()?;
        if !response.metadata.truncation {
            return Some(response);
        }
        Message::from_vec(&exchange_tcp(server, &bytes).await.ok()?).ok()
    };
    let response = tokio::time::timeout(QUERY_TIMEOUT, exchange).await.ok()??;
    let code = response.metadata.response_code;
    let is_answer = matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
    (is_answer && response.metadata.id == request.metadata.id).then_some(response)
}

async fn exchange_udp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(request).await?;
    let mut response = vec![0; MAX_UDP_BYTES];
    let length = socket.recv(&mut response).await?;
    response.truncate(length);
    Ok(response)
}

pub(super) async fn exchange_tcp(
    server: impl ToSocketAddrs,
    request: &[u8],
) -> io::Result<Vec<u8>> {
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&length.to_be_bytes()[..], request].concat()).await?;
    let mut response = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}
