//! The parts of a service's `connect` block, which is stored as JSON.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

type List<T> = Option<Vec<T>>;
type Dict<T> = Option<std::collections::BTreeMap<String, T>>;

impl crate::Service {
    /// Returns the `sidecar_service` block.
    pub fn sidecar(&self) -> Option<SidecarService> {
        stead_sys::json::from_ref::<Option<_>>(&self.connect.as_ref()?["SidecarService"]).ok()?
    }

    /// Returns the `gateway` block.
    pub fn gateway(&self) -> Option<Gateway> {
        stead_sys::json::from_ref::<Option<_>>(&self.connect.as_ref()?["Gateway"]).ok()?
    }

    /// Returns whether the service's task uses mutual TLS itself.
    pub fn is_connect_native(&self) -> bool {
        self.connect.as_ref().is_some_and(|connect| connect["Native"] == true)
    }
}

macro_rules! wire {
    ($($(#[$doc:meta])* struct $name:ident { $($(#[$attr:meta])* $field:ident: $kind:ty,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
            #[serde(rename_all = "PascalCase", default)]
            pub struct $name {
                $($(#[$attr])* pub $field: $kind,)*
            }
        )*
    };
}

wire! {
    /// The `sidecar_service` block.
    struct SidecarService {
        tags: List<String>,
        port: String,
        proxy: Option<Proxy>,
        #[serde(rename = "DisableDefaultTCPCheck")]
        disable_default_tcp_check: bool,
        meta: Dict<String>,
    }

    /// Settings of a sidecar proxy.
    struct Proxy {
        local_service_address: String,
        local_service_port: i64,
        expose: Option<ExposeConfig>,
        expose_config: Option<ExposeConfig>,
        upstreams: List<Upstream>,
        transparent_proxy: Option<TransparentProxy>,
        config: Option<Map<String, Value>>,
    }

    /// Paths that a proxy exposes without mTLS.
    struct ExposeConfig {
        paths: List<ExposePath>,
        path: List<ExposePath>,
    }

    /// One exposed path.
    struct ExposePath {
        path: String,
        protocol: String,
        local_path_port: i64,
        listener_port: String,
    }

    /// An upstream service of a proxy.
    struct Upstream {
        destination_name: String,
        destination_namespace: String,
        destination_peer: String,
        destination_partition: String,
        destination_type: String,
        local_bind_port: i64,
        datacenter: String,
        local_bind_address: String,
        local_bind_socket_path: String,
        local_bind_socket_mode: String,
        mesh_gateway: Option<MeshGateway>,
        config: Option<Map<String, Value>>,
    }

    /// The mesh gateway mode of an upstream.
    struct MeshGateway {
        mode: String,
    }

    /// Settings for redirecting traffic through the proxy.
    struct TransparentProxy {
        #[serde(rename = "UID")]
        uid: String,
        outbound_port: u16,
        exclude_inbound_ports: List<String>,
        exclude_outbound_ports: List<u16>,
        #[serde(rename = "ExcludeOutboundCIDRs")]
        exclude_outbound_cidrs: List<String>,
        #[serde(rename = "ExcludeUIDs")]
        exclude_uids: List<String>,
        #[serde(rename = "NoDNS")]
        no_dns: bool,
    }

    /// The `gateway` block.
    struct Gateway {
        proxy: Option<GatewayProxy>,
        ingress: Option<GatewayIngress>,
        terminating: Option<GatewayTerminating>,
        mesh: Option<GatewayMesh>,
    }

    /// Proxy settings of a gateway.
    struct GatewayProxy {
        connect_timeout: Option<i64>,
        envoy_gateway_bind_tagged_addresses: bool,
        envoy_gateway_bind_addresses: Dict<GatewayBindAddress>,
        envoy_gateway_no_default_bind: bool,
        #[serde(rename = "EnvoyDNSDiscoveryType")]
        envoy_dns_discovery_type: String,
        config: Option<Map<String, Value>>,
    }

    /// A listen address of a gateway.
    struct GatewayBindAddress {
        name: String,
        address: String,
        port: i64,
    }

    /// An ingress gateway: traffic into the mesh.
    struct GatewayIngress {
        #[serde(rename = "TLS")]
        tls: Option<GatewayTls>,
        listeners: List<GatewayListener>,
    }

    /// TLS settings of a gateway.
    struct GatewayTls {
        enabled: bool,
        #[serde(rename = "TLSMinVersion")]
        tls_min_version: String,
        #[serde(rename = "TLSMaxVersion")]
        tls_max_version: String,
        cipher_suites: List<String>,
        #[serde(rename = "SDS")]
        sds: Option<GatewayTlsSds>,
    }

    /// Certificates from a secret discovery service (SDS).
    struct GatewayTlsSds {
        cluster_name: String,
        cert_resource: String,
    }

    /// A listener of an ingress gateway.
    struct GatewayListener {
        port: i64,
        protocol: String,
        services: List<GatewayService>,
    }

    /// A service behind a listener.
    struct GatewayService {
        name: String,
        hosts: List<String>,
        #[serde(rename = "TLS")]
        tls: Option<GatewayTls>,
        request_headers: Option<HeaderModifiers>,
        response_headers: Option<HeaderModifiers>,
        max_connections: Option<u32>,
        max_pending_requests: Option<u32>,
        max_concurrent_requests: Option<u32>,
    }

    /// Changes to HTTP headers.
    struct HeaderModifiers {
        add: Dict<String>,
        set: Dict<String>,
        remove: List<String>,
    }

    /// A terminating gateway: traffic out of the mesh.
    struct GatewayTerminating {
        services: List<LinkedService>,
    }

    /// A service outside the mesh.
    struct LinkedService {
        name: String,
        #[serde(rename = "CAFile")]
        ca_file: String,
        cert_file: String,
        key_file: String,
        #[serde(rename = "SNI")]
        sni: String,
    }

    /// A mesh gateway: traffic between meshes.
    struct GatewayMesh {}
}
