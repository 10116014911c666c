//! Parses the names in Consul's domain, and builds their responses.
//!
//! | Name | Records |
//! |---|---|
//! | `[<tag>.]<service>.service[.<dc>].consul` | A, AAAA and SRV of the instances that are not critical |
//! | `_<service>._<tag>[.service][.<dc>].consul` | the same; the tag `tcp` selects all instances |
//! | `<node>.node[.<dc>].consul` | the node's address |
//! | `<hexadecimal>.addr[.<dc>].consul` | the encoded address |
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::op::Message;
use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{Name, RData, RecordType};
use stead_model::consul::{HealthStatus, ServiceEntry};

use super::Instance;
use super::answer::{address_data, host_name, record};
use super::question::{self, Domain, QueryTarget, Question};

/// Meaning of a name in Consul's domain. All parts are in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsulName {
    /// The instances of a service.
    Service {
        /// Service name.
        name: String,
        /// Tag that the instances must have.
        tag: Option<String>,
        /// `None` selects the local datacenter.
        datacenter: Option<String>,
    },
    /// The address of a node.
    Node {
        /// Node name, which may contain dots.
        name: String,
        /// `None` selects the local datacenter.
        datacenter: Option<String>,
    },
    /// An encoded IP address.
    Address(IpAddr),
}

/// An address that a name resolves to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    instance: Instance,
    /// Target and weight of the SRV record. Only the instance of a service has one.
    srv: Option<(Name, u16)>,
}

impl ConsulName {
    /// Returns the meaning of the queried name, which must be in [`Domain::consul`].
    pub fn of(question: &Question) -> Option<Self> {
        let text = |label: &[u8]| String::from_utf8_lossy(label).to_ascii_lowercase();
        let labels: Vec<String> = question.query.name().iter().map(text).collect();
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        let (_, labels) = labels.split_last()?;
        let (kind, labels, datacenter) = match labels {
            [rest @ .., kind @ ("service" | "node" | "addr")] => (*kind, rest, None),
            [rest @ .., kind @ ("service" | "node" | "addr"), dc] => (*kind, rest, Some(*dc)),
            [name, tag, rest @ ..] if is_rfc_2782(name, tag) && rest.len() <= 1 => {
                ("service", &labels[..2], rest.first().copied())
            }
            _ => return None,
        };
        let datacenter = datacenter.map(str::to_owned);
        match (kind, labels) {
            (_, []) => None,
            ("service", [name, tag]) if is_rfc_2782(name, tag) => {
                let tag = tag.strip_prefix('_').filter(|tag| *tag != "tcp").map(str::to_owned);
                Some(Self::Service { name: name.strip_prefix('_')?.to_owned(), tag, datacenter })
            }
            ("service", [tag @ .., name]) => {
                let tag = (!tag.is_empty()).then(|| tag.join("."));
                Some(Self::Service { name: (*name).to_owned(), tag, datacenter })
            }
            ("node", name) => Some(Self::Node { name: name.join("."), datacenter }),
            (_, [digits]) => question::address(digits).map(Self::Address),
            _ => None,
        }
    }
}

fn is_rfc_2782(name: &str, tag: &str) -> bool {
    name.starts_with('_') && tag.starts_with('_')
}

impl Target {
    /// Returns the target of a node's or an encoded address.
    pub fn address(address: String) -> Self {
        Self { instance: Instance { address, port: 0 }, srv: None }
    }

    /// Returns the targets of the instances that have `tag` and no critical check.
    pub fn of_service(entries: &[ServiceEntry], tag: Option<&str>) -> Vec<Self> {
        let target = |entry: &ServiceEntry| {
            let ServiceEntry { node, service, .. } = entry;
            let has_tag = |tag: &str| service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
            let weight = match entry.status() {
                _ if !tag.is_none_or(has_tag) => return None,
                HealthStatus::Passing => service.weights.passing.max(1),
                HealthStatus::Warning => service.weights.warning,
                HealthStatus::Critical | HealthStatus::Maintenance => return None,
            };
            let (address, dc) = (entry.address(), &node.datacenter);
            let name = match address.parse::<IpAddr>() {
                Ok(ip) => {
                    let encoded = || host_name(&format!("{}.addr.{dc}.consul", question::hex(ip)));
                    let of_node = host_name(&format!("{}.node.{dc}.consul", node.node));
                    of_node.filter(|_| service.address.is_empty()).or_else(encoded)
                }
                Err(_) => host_name(address),
            };
            let instance = Instance { address: address.to_owned(), port: service.port };
            let weight = u16::try_from(weight).unwrap_or(u16::MAX);
            Some(Self { instance, srv: name.map(|name| (name, weight)) })
        };
        entries.iter().filter_map(target).collect()
    }

    /// Returns the addresses of `targets`.
    pub fn instances(targets: &[Self]) -> Vec<Instance> {
        targets.iter().map(|target| target.instance.clone()).collect()
    }
}

/// Builds the response: NXDOMAIN without targets, and SERVFAIL if they are `None`.
pub fn answer(question: &mut Question, targets: Option<&[Target]>) -> Message {
    let domain = Domain::consul();
    let is_srv = question.query.query_type() == RecordType::SRV;
    let Some(targets) = targets.filter(|targets| is_srv && !targets.is_empty()) else {
        question.wanted = QueryTarget::Service { name: String::new(), namespace: None };
        return question.answer(&domain, targets.map(Target::instances).as_deref());
    };
    question.wanted = QueryTarget::Domain;
    let mut answer = question.answer(&domain, None);
    let (later, sooner) = targets.split_at(usize::from(answer.metadata.id) % targets.len());
    let mut seen = BTreeSet::new();
    for Target { instance, srv } in sooner.iter().chain(later) {
        let Some((name, weight)) = srv else { continue };
        let data = SRV::new(1, *weight, instance.port, name.clone());
        answer.authorities.clear();
        answer.add_answer(record(question.query.name().clone(), RData::SRV(data)));
        if let Some(address) = instance.address.parse().ok().filter(|_| seen.insert(name)) {
            answer.add_additional(record(name.clone(), address_data(address)));
        }
    }
    answer
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{MessageType, OpCode, Query};
    use serde_json::json;

    use super::super::question::Disposition;
    use super::*;

    fn query(name: &str, kind: RecordType) -> Question {
        let mut message = Message::new(0, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
        match question::read(&message.to_vec().unwrap(), &Domain::consul()) {
            Disposition::Own(question) => question,
            other => panic!("{name}: {other:?}"),
        }
    }

    #[test]
    fn names_have_consuls_forms() {
        let owned = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let service = |name: &str, tag, dc| {
            Some(ConsulName::Service { name: name.into(), tag: owned(tag), datacenter: owned(dc) })
        };
        let node =
            |name: &str, dc| Some(ConsulName::Node { name: name.into(), datacenter: owned(dc) });
        for (name, expected) in [
            ("Web.SERVICE.consul.", service("web", "", "")),
            ("v1.2.web.service.home.consul.", service("web", "v1.2", "home")),
            ("node.service.consul.", service("node", "", "")),
            ("_web._tcp.service.consul.", service("web", "", "")),
            ("_web._v1.service.dc1.consul.", service("web", "v1", "dc1")),
            ("_web._v1.consul.", service("web", "v1", "")),
            ("_web._tcp.dc1.consul.", service("web", "", "dc1")),
            ("nas.lan.node.consul.", node("nas.lan", "")),
            ("nas.node.dc1.consul.", node("nas", "dc1")),
            ("c0000207.addr.dc1.consul.", Some(ConsulName::Address([192, 0, 2, 7].into()))),
            ("consul.", None),
            ("service.consul.", None),
            ("web.consul.", None),
            ("web.query.consul.", None),
            ("web.service.a.b.consul.", None),
        ] {
            assert_eq!(ConsulName::of(&query(name, RecordType::A)), expected, "{name}");
        }
    }

    #[test]
    fn srv_records_have_consuls_targets_and_weights() {
        let entry = |address: &str, status: &str| {
            let weights = json!({ "Passing": 7, "Warning": 2 });
            json!({
                "Node": { "Node": "nas", "Address": "192.0.2.1", "Datacenter": "dc1" },
                "Service": { "Address": address, "Port": 80, "Tags": ["V1"], "Weights": weights },
                "Checks": [{ "Status": status }],
            })
        };
        let entries = json!([
            entry("", "passing"),
            entry("192.0.2.7", "warning"),
            entry("db.example", "passing"),
            entry("192.0.2.9", "critical"),
        ]);
        let entries: Vec<ServiceEntry> = serde_json::from_value(entries).unwrap();
        assert!(Target::of_service(&entries, Some("v2")).is_empty());
        let targets = Target::of_service(&entries, Some("v1"));
        let data = |kind| {
            let response = answer(&mut query("web.service.consul.", kind), Some(&targets));
            let records = response.answers.iter().chain(&response.additionals);
            records.map(|record| record.data.to_string()).collect::<Vec<_>>()
        };
        let srv = ["1 7 80 nas.node.dc1.consul.", "1 2 80 c0000207.addr.dc1.consul."];
        let expected = [srv[0], srv[1], "1 7 80 db.example.", "192.0.2.1", "192.0.2.7"];
        assert_eq!(data(RecordType::SRV), expected);
        assert_eq!(data(RecordType::A), ["192.0.2.1", "192.0.2.7"]);
    }
}
