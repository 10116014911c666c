//! Parses and classifies DNS queries. Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::op::{Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

/// The domain suffix of service names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Domain {
    pub(super) name: Name,
    text: String,
}

impl Domain {
    /// Parses a domain such as `stead` or `home.arpa`. Returns `None` if it is invalid.
    pub fn parse(text: &str) -> Option<Self> {
        let is_label = |label: &str| {
            !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
        };
        let text = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let name = Name::from_ascii(format!("{text}.")).ok()?;
        text.split('.').all(is_label).then_some(Self { name, text })
    }

    /// Returns Consul's domain.
    pub fn consul() -> Self {
        // The name is valid.
        let name = Name::from_ascii("consul.").unwrap_or_else(|_| Name::new());
        Self { name, text: "consul".to_owned() }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the search domains for a task in `namespace`, in order of preference.
    pub fn searches(&self, namespace: &str) -> [String; 2] {
        [format!("{namespace}.service.{}", self.text), format!("service.{}", self.text)]
    }

    /// Returns the `<hexadecimal>.addr.<domain>` name of an address.
    pub(super) fn name_of(&self, address: IpAddr) -> Option<Name> {
        Name::from_ascii(format!("{}.addr.{}.", hex(address), self.text)).ok()
    }
}

/// Classification of an incoming packet.
#[derive(Debug)]
pub enum Disposition {
    /// Not a query, so drop it. Responding to a response could cause a loop.
    Noise,
    /// Reject it with this response.
    Refused(Message),
    /// Forward it upstream. The message is the response if no resolver is reachable.
    Foreign(Message),
    /// The name is in the service domain.
    Own(Question),
}

/// A query for a name in the service domain.
#[derive(Debug)]
pub struct Question {
    pub(super) message: Message,
    pub(super) query: Query,
    /// Meaning of the queried name.
    pub wanted: QueryTarget,
}

/// Meaning of a name in the service domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryTarget {
    /// The domain itself, or its `service` or `addr` subdomain.
    Domain,
    /// The instances of a service.
    Service {
        /// Service name.
        name: String,
        /// Namespace, if the name includes one.
        namespace: Option<String>,
    },
    /// An encoded IP address.
    Address(IpAddr),
    /// A name that does not exist.
    Nobody,
}

/// Classifies a packet. Only the question section is parsed for names outside `domain`, so that
/// queries with unknown extensions are still forwarded.
pub fn read(packet: &[u8], domain: &Domain) -> Disposition {
    let mut decoder = BinDecoder::new(packet);
    let Ok(Header { metadata, counts }) = Header::read(&mut decoder) else {
        return Disposition::Noise;
    };
    if metadata.message_type != MessageType::Query {
        return Disposition::Noise;
    }
    let refusal = |code| Message::error_msg(metadata.id, metadata.op_code, code);
    if metadata.op_code != OpCode::Query {
        return Disposition::Refused(refusal(ResponseCode::NotImp));
    }
    let query = if counts.queries == 1 { Query::read(&mut decoder).ok() } else { None };
    let Some(query) = query else { return Disposition::Refused(refusal(ResponseCode::FormErr)) };
    if !domain.name.zone_of(query.name()) {
        let mut failure = refusal(ResponseCode::ServFail);
        failure.metadata.recursion_desired = metadata.recursion_desired;
        failure.metadata.recursion_available = true;
        failure.add_query(query);
        return Disposition::Foreign(failure);
    }
    if !matches!(query.query_class(), DNSClass::IN | DNSClass::ANY) {
        return Disposition::Refused(refusal(ResponseCode::Refused));
    }
    match Message::from_vec(packet) {
        Ok(message) => {
            let query_target = query_target(query.name(), domain);
            Disposition::Own(Question { message, query, wanted: query_target })
        }
        Err(_) => Disposition::Refused(refusal(ResponseCode::FormErr)),
    }
}

fn query_target(name: &Name, domain: &Domain) -> QueryTarget {
    let text = |label: &[u8]| String::from_utf8_lossy(label).into_owned();
    let mut labels: Vec<String> = name.iter().map(text).collect();
    labels.truncate(labels.len().saturating_sub(domain.name.iter().count()));
    let Some(kind) = labels.pop() else { return QueryTarget::Domain };
    match (kind.to_ascii_lowercase().as_str(), labels.as_slice()) {
        ("service" | "addr", []) => QueryTarget::Domain,
        ("service", [name]) => QueryTarget::Service { name: name.clone(), namespace: None },
        ("service", [name, namespace]) => {
            QueryTarget::Service { name: name.clone(), namespace: Some(namespace.clone()) }
        }
        ("addr", [digits]) => address(digits).map_or(QueryTarget::Nobody, QueryTarget::Address),
        _ => QueryTarget::Nobody,
    }
}

/// Encodes an address as a label.
pub(super) fn hex(address: IpAddr) -> String {
    match address {
        IpAddr::V4(v4) => format!("{:08x}", v4.to_bits()),
        IpAddr::V6(v6) => format!("{:032x}", v6.to_bits()),
    }
}

/// Decodes the result of [`hex`].
pub(super) fn address(digits: &str) -> Option<IpAddr> {
    match digits.len() {
        8 => u32::from_str_radix(digits, 16).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        32 => u128::from_str_radix(digits, 16).ok().map(|bits| Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target_of(name: &str) -> QueryTarget {
        query_target(&Name::from_ascii(name).unwrap(), &Domain::parse("Home.Arpa.").unwrap())
    }

    #[test]
    fn name_is_a_service_an_address_or_nonexistent() {
        let service = |name: &str, namespace: Option<&str>| QueryTarget::Service {
            name: name.to_owned(),
            namespace: namespace.map(str::to_owned),
        };
        assert_eq!(target_of("web.team.service.home.arpa."), service("web", Some("team")));
        assert_eq!(target_of("Web.SERVICE.home.ARPA."), service("Web", None));
        assert_eq!(
            target_of("c0000207.addr.home.arpa."),
            QueryTarget::Address([192, 0, 2, 7].into())
        );
        for domain in ["home.arpa.", "service.home.arpa.", "addr.home.arpa."] {
            assert_eq!(target_of(domain), QueryTarget::Domain);
        }
        for nonexistent in ["web.home.arpa.", "a.b.c.service.home.arpa.", "xyz.addr.home.arpa."] {
            assert_eq!(target_of(nonexistent), QueryTarget::Nobody);
        }
    }

    #[test]
    fn address_names_round_trip() {
        let domain = Domain::parse("stead").unwrap();
        for text in ["192.0.2.7", "0.0.0.1", "2001:db8::7"] {
            let address = text.parse().unwrap();
            let name = domain.name_of(address).unwrap();
            assert_eq!(query_target(&name, &domain), QueryTarget::Address(address));
        }
    }

    #[test]
    fn invalid_domains_are_rejected() {
        for text in ["", ".", "a..b", "a b", "a\nsearch b", "ä"] {
            assert_eq!(Domain::parse(text), None, "{text:?}");
        }
    }
}
