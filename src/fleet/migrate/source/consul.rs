//! Consul's API.

use std::collections::BTreeMap;

use serde_json::Value;
use stead_api_client::{routes, views};
use stead_model::consul::CatalogNode;

routes! {
    agent() = GET "agent/self" -> Agent;
    own_token() = GET "acl/token/self" -> Token;
    datacenters() = GET "catalog/datacenters" -> Vec<String>;
    nodes() = GET "catalog/nodes" -> Vec<CatalogNode>;
    node(name) = GET "catalog/node/*" -> Node;
    checks() = GET "health/state/any" -> Vec<Entry>;
    keys() = GET "kv/?keys" -> Vec<String>;
    kv() = GET "kv/" -> Value;
    list(route) = GET "**" -> Vec<Entry>;
}

views! { "PascalCase"
    struct Agent { config: AgentConfig }
    struct AgentConfig { revision: String }
    struct Token { policies: Vec<Entry>, roles: Vec<Entry> }
    struct Node { services: BTreeMap<String, Service> }
    struct Service { id: String, kind: String, connect: Connect }
    struct Connect { native: bool }
    /// The names in an entry of any list. Each kind has some of them.
    struct Entry {
        kind: String, name: String, description: String, node: String, check_id: String,
        service_id: String, auth_method: String, bind_name: String, action: String,
        source_name: String, destination_name: String,
    }
}
