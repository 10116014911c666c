//! Fuzzes template rendering. Errors must have a location, and output must be bounded and
//! deterministic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::consul::{KvPair, NodeServices, Query, Response, ServiceEntry};
use stead_model::vault::{self, Secret};
use stead_model::{ServiceRegistration, Timestamp, Variable, VariableMetadata};
use stead_template::data_source::InterfaceAddress;
use stead_template::go::Limits;
use stead_template::{
    DataResult, DataSource, ExternalData, ExternalQuery, Settings, VariablePath, external_calls,
    find_addresses, render,
};

/// Data source with one value of each kind; variable listings stay pending.
struct FixedData;

impl DataSource for FixedData {
    fn environment(&self, name: &str) -> Option<String> {
        name.len().is_multiple_of(2).then(|| "a b=c".to_owned())
    }

    fn addresses(&self) -> DataResult<Vec<InterfaceAddress>> {
        let address = |address: &str, flags| InterfaceAddress {
            interface: "eth0".to_owned(),
            address: address.parse().unwrap(),
            prefix: 24,
            flags,
            is_default: true,
        };
        DataResult::Known(vec![address("192.0.2.1", vec!["up"]), address("fe80::1", Vec::new())])
    }

    fn file(&self, path: &str) -> DataResult<Vec<u8>> {
        if path.contains('/') {
            DataResult::Failed("no".to_owned())
        } else {
            DataResult::Known(vec![0xff])
        }
    }

    fn service(&self, name: &str, _: Option<&str>) -> DataResult<Vec<ServiceRegistration>> {
        let one = |port| ServiceRegistration {
            service_name: name.to_owned(),
            address: "192.0.2.1".to_owned(),
            port,
            ..ServiceRegistration::default()
        };
        DataResult::Known((1..4).map(one).collect())
    }

    fn services(&self, _: Option<&str>) -> DataResult<BTreeMap<String, BTreeSet<String>>> {
        DataResult::Known(BTreeMap::from([("web".to_owned(), BTreeSet::from(["a".to_owned()]))]))
    }

    fn variable(&self, _: &VariablePath) -> DataResult<Option<Variable>> {
        DataResult::Known(Some(Variable::default()))
    }

    fn variables(&self, _: &VariablePath) -> DataResult<Vec<VariableMetadata>> {
        DataResult::NotYet
    }

    fn external(&self, query: &ExternalQuery) -> DataResult<Arc<ExternalData>> {
        DataResult::Known(Arc::new(match query {
            ExternalQuery::Consul(request) if request.datacenter.is_some() => {
                return DataResult::NotYet;
            }
            ExternalQuery::Consul(request) => ExternalData::Consul(consul(&request.query)),
            ExternalQuery::Vault(vault::Query::List { path }) => {
                ExternalData::Vault(vault::Response::List(vec![path.clone()]))
            }
            ExternalQuery::Vault(query) => {
                let mut secret = Box::<Secret>::default();
                secret.data.insert("certificate".to_owned(), query.path().into());
                secret.data.insert("data".to_owned(), [("a", 1.5)].into_iter().collect());
                let exists = query.path().contains('/');
                ExternalData::Vault(vault::Response::Secret(exists.then_some(secret)))
            }
        }))
    }
}

fn consul(query: &Query) -> Response {
    let pair = |key: String| KvPair { key, value: vec![b'1', 0xff], ..KvPair::default() };
    let mut entry = ServiceEntry::default();
    entry.service.tags.push("a".to_owned());
    entry.service.meta.insert("a".to_owned(), "1".to_owned());
    match query {
        Query::Datacenters => Response::Datacenters(vec!["dc1".to_owned()]),
        Query::Nodes => Response::Nodes(vec![entry.node]),
        Query::Node(name) => Response::Node(name.is_empty().then(|| {
            let services = BTreeMap::from([(String::new(), entry.service)]);
            Box::new(NodeServices { node: entry.node, services })
        })),
        Query::Services => Response::Services(BTreeMap::from([("a".into(), entry.service.tags)])),
        Query::Service(_) => Response::Service(vec![entry]),
        Query::Checks => Response::Checks(Vec::new()),
        Query::Key(key) => Response::Key(key.contains('/').then(|| pair(key.clone()))),
        Query::Tree(prefix) => Response::Tree(
            ["", "/a", "/a/b", "/c/"].map(|rest| pair(format!("{prefix}{rest}"))).to_vec(),
        ),
    }
}

pub(crate) fn run(text: &str) {
    if let DataResult::Known(host) = FixedData.addresses() {
        assert_eq!(find_addresses("fuzz", text, &host), find_addresses("fuzz", text, &host));
    }
    for call in external_calls(text, ("", "")) {
        assert!(call.query.is_none() || call.error.is_none());
    }
    let settings = Settings {
        limits: Limits { steps: 20_000, output: 100_000 },
        ..Settings::new(Timestamp(1_800_000_000_000_000_000), [7; 32])
    };
    let rendered = render("fuzz", text, &settings, &FixedData);
    match &rendered.output {
        Ok(output) => assert!(output.len() <= 100_000),
        Err(error) => {
            assert!(error.to_string().contains("fuzz:"), "error without a location: {error}")
        }
    }
    assert_eq!(rendered, render("fuzz", text, &settings, &FixedData));
}
