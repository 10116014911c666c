//! Schema of the `gateway` block in `connect`. Pure: no I/O, clock or randomness.

use super::Kind::{
    Bool, Int, Label, Many, MaybeDuration, MaybeInt, Named, One, Schemaless, Text, TextBlock,
    TextList,
};
use super::{BlockSchema, INT, UINT32, field, table};

pub(super) static GATEWAY: BlockSchema = table(&[
    field("proxy", "Proxy", One(&PROXY)),
    field("ingress", "Ingress", One(&INGRESS)),
    field("terminating", "Terminating", One(&TERMINATING)),
    field("mesh", "Mesh", One(&MESH)),
]);

static PROXY: BlockSchema = table(&[
    field("connect_timeout", "ConnectTimeout", MaybeDuration),
    field("envoy_gateway_bind_tagged_addresses", "EnvoyGatewayBindTaggedAddresses", Bool),
    field("envoy_gateway_bind_addresses", "EnvoyGatewayBindAddresses", Named(&BIND_ADDRESS)),
    field("envoy_gateway_no_default_bind", "EnvoyGatewayNoDefaultBind", Bool),
    field("envoy_dns_discovery_type", "EnvoyDNSDiscoveryType", Text),
    field("config", "Config", Schemaless),
]);

static BIND_ADDRESS: BlockSchema = table(&[
    field("", "Name", Label(0)),
    field("address", "Address", Text),
    field("port", "Port", Int(INT)),
]);

static INGRESS: BlockSchema =
    table(&[field("tls", "TLS", One(&TLS)), field("listener", "Listeners", Many(&LISTENER))]);

static TLS: BlockSchema = table(&[
    field("enabled", "Enabled", Bool),
    field("tls_min_version", "TLSMinVersion", Text),
    field("tls_max_version", "TLSMaxVersion", Text),
    field("cipher_suites", "CipherSuites", TextList),
    field("sds", "SDS", One(&SDS)),
]);

static SDS: BlockSchema = table(&[
    field("cluster_name", "ClusterName", Text),
    field("cert_resource", "CertResource", Text),
]);

static LISTENER: BlockSchema = table(&[
    field("port", "Port", Int(INT)),
    field("protocol", "Protocol", Text),
    field("service", "Services", Many(&INGRESS_SERVICE)),
]);

static INGRESS_SERVICE: BlockSchema = table(&[
    field("name", "Name", Text),
    field("hosts", "Hosts", TextList),
    field("tls", "TLS", One(&TLS)),
    field("request_headers", "RequestHeaders", One(&HEADERS)),
    field("response_headers", "ResponseHeaders", One(&HEADERS)),
    field("max_connections", "MaxConnections", MaybeInt(UINT32)),
    field("max_pending_requests", "MaxPendingRequests", MaybeInt(UINT32)),
    field("max_concurrent_requests", "MaxConcurrentRequests", MaybeInt(UINT32)),
]);

static HEADERS: BlockSchema = table(&[
    field("add", "Add", TextBlock),
    field("set", "Set", TextBlock),
    field("remove", "Remove", TextList),
]);

static TERMINATING: BlockSchema = table(&[field("service", "Services", Many(&LINKED_SERVICE))]);

static LINKED_SERVICE: BlockSchema = table(&[
    field("name", "Name", Text),
    field("ca_file", "CAFile", Text),
    field("cert_file", "CertFile", Text),
    field("key_file", "KeyFile", Text),
    field("sni", "SNI", Text),
]);

static MESH: BlockSchema = table(&[]);
