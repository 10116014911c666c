//! The node attributes `consul.*`. Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_consul::client::agent::AgentInfo;
use stead_model::Node;

use crate::config::ClientConfig;

/// The oldest version that satisfies the implied constraint of a service with the Consul provider.
const MIN_VERSION: &str = "1.8.0";

/// Returns the attributes of the built-in catalog. They also apply until a real Consul has
/// responded, so that jobs are placed during an outage.
pub(crate) fn built_in(config: &ClientConfig) -> [(&'static str, String); 9] {
    let dns_port = config.consul.builtin_dns.map_or(-1, i32::from);
    [
        ("consul.version", MIN_VERSION.to_owned()),
        ("consul.datacenter", config.datacenter.clone()),
        ("consul.server", config.has_local_server.to_string()),
        ("consul.sku", "oss".to_owned()),
        ("consul.connect", config.network.is_some().to_string()),
        ("consul.grpc", "-1".to_owned()),
        ("consul.ft.namespaces", false.to_string()),
        ("consul.dns.port", dns_port.to_string()),
        ("unique.consul.name", config.name.clone()),
    ]
}

/// Returns `node` with the attributes of a real Consul agent, or `None` if it has them already.
/// `consul.connect` keeps its value, because the sidecars are always built in.
pub(super) fn with_agent(node: &Node, info: &AgentInfo) -> Option<Node> {
    let json = |pointer: &str| info.0.pointer(pointer).map(Value::to_string).unwrap_or_default();
    let version = info.text("/Config/Version");
    let mut numbers = version.split('.').map(|part| part.parse::<u32>().unwrap_or_default());
    let is_supported = (numbers.next(), numbers.next()) >= (Some(1), Some(8));
    let sku = if version.contains("+ent") { "ent" } else { "oss" };
    let dns_address = info.text("/DebugConfig/DNSAddrs/0").split_once("://");
    let dns_address = dns_address.and_then(|(_, address)| address.rsplit_once(':'));
    let dns_host = match dns_address.map_or("", |(host, _)| host.trim_matches(['[', ']'])) {
        "0.0.0.0" | "::" => info.text("/Member/Addr"),
        host => host,
    };
    let found = [
        ("consul.version", if is_supported { version } else { MIN_VERSION }.to_owned()),
        ("stead.consul.version", version.to_owned()),
        ("consul.revision", info.text("/Config/Revision").to_owned()),
        ("consul.datacenter", info.datacenter().to_owned()),
        ("consul.server", json("/Config/Server")),
        ("consul.sku", sku.to_owned()),
        ("consul.segment", info.text("/Member/Tags/segment").to_owned()),
        ("consul.grpc", json("/DebugConfig/GRPCPort")),
        ("consul.dns.port", json("/DebugConfig/DNSPort")),
        ("unique.consul.dns.addr", dns_host.to_owned()),
        ("unique.consul.name", info.node_name().to_owned()),
    ];
    let is_new = |(name, value): &(&str, String)| {
        !value.is_empty() && node.attributes.get(*name) != Some(value)
    };
    let changed: Vec<_> = found.into_iter().filter(is_new).collect();
    (!changed.is_empty()).then(|| {
        let mut node = node.clone();
        node.attributes.extend(changed.into_iter().map(|(name, value)| (name.to_owned(), value)));
        node
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn version_satisfies_the_implied_constraint_of_services() {
        for (real, reported) in
            [("1.7.3", "1.8.0"), ("1.20.1+ent", "1.20.1+ent"), ("2.0.0", "2.0.0")]
        {
            let info = AgentInfo(json!({ "Config": { "Version": real, "Server": true } }));
            let node = with_agent(&Node::default(), &info).unwrap();
            assert_eq!(node.attributes["consul.version"], reported);
            assert_eq!(node.attributes["stead.consul.version"], real);
            assert_eq!(node.attributes["consul.server"], "true");
            assert!(with_agent(&node, &info).is_none());
        }
    }
}
