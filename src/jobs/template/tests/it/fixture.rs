//! A fake data source for template tests, filled from recorded cases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value as Json;
use stead_model::consul::{self, KvPair};
use stead_model::vault;
use stead_model::{Items, ServiceRegistration, Timestamp, Variable, VariableKey, VariableMetadata};
use stead_template::data_source::InterfaceAddress;
use stead_template::{DataResult, DataSource, ExternalData, ExternalQuery, Settings, VariablePath};

/// A fake data source. Data that is not set is pending.
#[derive(Default)]
pub(crate) struct FakeDataSource {
    pub environment: BTreeMap<String, String>,
    pub files: BTreeMap<String, Vec<u8>>,
    pub services: Option<BTreeMap<String, Vec<ServiceRegistration>>>,
    pub names: Option<BTreeMap<String, BTreeSet<String>>>,
    pub variables: Option<Vec<Variable>>,
    /// Consul's keys, sorted.
    pub keys: Option<Vec<KvPair>>,
    /// Results of the other queries of Consul's local datacenter.
    pub catalog: BTreeMap<consul::Query, consul::Response>,
    /// Results of Vault's queries, by path.
    pub secrets: BTreeMap<String, vault::Response>,
    /// Whether missing services and variables are reported as absent rather than pending.
    pub is_complete: bool,
}

/// Returns settings with a zero time and a zero seed.
pub(crate) fn default_settings() -> Settings {
    Settings::new(Timestamp::NEVER, [0; 32])
}

fn text(json: &Json) -> String {
    json.as_str().unwrap_or_default().to_owned()
}

/// Converts a JSON object to a string map.
pub(crate) fn texts(json: &Json) -> BTreeMap<String, String> {
    json.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), text(value))).collect()
}

/// Parses a service in the JSON of Nomad's API or of consul-template.
pub(crate) fn service(json: &Json) -> ServiceRegistration {
    let or = |a: &str, b: &str| text(if json[a].is_null() { &json[b] } else { &json[a] });
    ServiceRegistration {
        id: text(&json["ID"]),
        service_name: or("ServiceName", "Name"),
        namespace: text(&json["Namespace"]),
        node_id: or("NodeID", "Node").into(),
        address: text(&json["Address"]),
        port: u16::try_from(json["Port"].as_u64().unwrap()).unwrap(),
        datacenter: text(&json["Datacenter"]),
        tags: json["Tags"].as_array().into_iter().flatten().map(text).collect(),
        job_id: text(&json["JobID"]),
        alloc_id: text(&json["AllocID"]).into(),
        ..ServiceRegistration::default()
    }
}

/// Parses a variable in the JSON of Nomad's API.
pub(crate) fn variable(json: &Json) -> Variable {
    let number = |name: &str| json[name].as_u64().unwrap_or_default();
    let time = |name: &str| Timestamp(json[name].as_i64().unwrap_or_default());
    let metadata = VariableMetadata {
        key: VariableKey::new(text(&json["Namespace"]), text(&json["Path"])),
        create_time: time("CreateTime"),
        modify_time: time("ModifyTime"),
        create_index: number("CreateIndex"),
        modify_index: number("ModifyIndex"),
        lock: None,
    };
    Variable { metadata, items: Items(texts(&json["Items"])) }
}

impl FakeDataSource {
    fn consul(&self, request: &consul::Request) -> Option<consul::Response> {
        if request.datacenter.is_some() {
            return None;
        }
        let keys = self.keys.as_ref().map(|keys| keys.iter());
        if let consul::Query::Key(key) = &request.query {
            Some(consul::Response::Key(keys?.find(|pair| pair.key == *key).cloned()))
        } else if let consul::Query::Tree(prefix) = &request.query {
            let found = keys?.filter(|pair| pair.key.starts_with(prefix));
            Some(consul::Response::Tree(found.cloned().collect()))
        } else {
            self.catalog.get(&request.query).cloned()
        }
    }

    fn lookup<T>(&self, found: Option<T>, none: T) -> DataResult<T> {
        match found {
            Some(found) => DataResult::Known(found),
            None if self.is_complete => DataResult::Known(none),
            None => DataResult::NotYet,
        }
    }
}

impl DataSource for FakeDataSource {
    fn environment(&self, name: &str) -> Option<String> {
        self.environment.get(name).cloned()
    }

    fn addresses(&self) -> DataResult<Vec<InterfaceAddress>> {
        DataResult::Known(vec![InterfaceAddress {
            interface: "lo".to_owned(),
            address: [127, 0, 0, 1].into(),
            prefix: 8,
            flags: vec!["up", "loopback"],
            is_default: false,
        }])
    }

    fn file(&self, path: &str) -> DataResult<Vec<u8>> {
        match self.files.get(path) {
            Some(content) => DataResult::Known(content.clone()),
            None => DataResult::Failed("no such file".to_owned()),
        }
    }

    fn service(&self, name: &str, region: Option<&str>) -> DataResult<Vec<ServiceRegistration>> {
        let here = region.is_none_or(|region| region == "global");
        let services = self.services.as_ref().filter(|_| here);
        self.lookup(services.and_then(|services| services.get(name)).cloned(), Vec::new())
    }

    fn services(&self, _: Option<&str>) -> DataResult<BTreeMap<String, BTreeSet<String>>> {
        self.lookup(self.names.clone(), BTreeMap::new())
    }

    fn variable(&self, place: &VariablePath) -> DataResult<Option<Variable>> {
        let key = VariableKey::new(place.namespace.as_str(), place.path.as_str());
        let is_it = |one: &&Variable| one.metadata.key == key;
        let found = self.variables.as_ref().and_then(|all| all.iter().find(is_it)).cloned();
        self.lookup(found.map(Some), None)
    }

    fn variables(&self, prefix: &VariablePath) -> DataResult<Vec<VariableMetadata>> {
        let is_in = |one: &&VariableMetadata| {
            one.key.path.starts_with(&prefix.path)
                && ["*", &one.key.namespace].contains(&prefix.namespace.as_str())
        };
        let found = |all: &Vec<Variable>| {
            all.iter().map(|one| &one.metadata).filter(is_in).cloned().collect()
        };
        self.lookup(self.variables.as_ref().map(found), Vec::new())
    }

    fn external(&self, query: &ExternalQuery) -> DataResult<Arc<ExternalData>> {
        let data = match query {
            ExternalQuery::Consul(request) => self.consul(request).map(ExternalData::Consul),
            ExternalQuery::Vault(query) => {
                self.secrets.get(query.path()).cloned().map(ExternalData::Vault)
            }
        };
        data.map(Arc::new).map_or(DataResult::NotYet, DataResult::Known)
    }
}
