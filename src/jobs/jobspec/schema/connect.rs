//! Schema of the `connect` block. It is parsed in full so that a job using it is rejected as
//! unsupported and not as malformed. Pure: no I/O, clock or randomness.

use super::Kind::{
    Bool, Int, IntList, Many, MaybeDuration, One, Schemaless, Text, TextBlock, TextList,
};
use super::gateway::GATEWAY;
use super::policy::IDENTITY;
use super::resources::RESOURCES;
use super::task::{LOGS, VOLUME_MOUNT};
use super::{BlockSchema, INT, UINT16, api_only, field, table};

pub(super) static CONNECT: BlockSchema = table(&[
    field("native", "Native", Bool),
    field("gateway", "Gateway", One(&GATEWAY)),
    field("sidecar_service", "SidecarService", One(&SIDECAR_SERVICE)),
    field("sidecar_task", "SidecarTask", One(&SIDECAR_TASK)),
]);

static SIDECAR_SERVICE: BlockSchema = table(&[
    field("tags", "Tags", TextList),
    field("port", "Port", Text),
    field("proxy", "Proxy", One(&PROXY)),
    field("disable_default_tcp_check", "DisableDefaultTCPCheck", Bool),
    field("meta", "Meta", TextBlock),
]);

static SIDECAR_TASK: BlockSchema = table(&[
    field("name", "Name", Text),
    field("driver", "Driver", Text),
    field("user", "User", Text),
    field("config", "Config", Schemaless),
    field("env", "Env", TextBlock),
    field("resources", "Resources", One(&RESOURCES)),
    field("meta", "Meta", TextBlock),
    field("kill_timeout", "KillTimeout", MaybeDuration),
    field("logs", "LogConfig", One(&LOGS)),
    field("shutdown_delay", "ShutdownDelay", MaybeDuration),
    field("kill_signal", "KillSignal", Text),
    field("volume_mount", "VolumeMounts", Many(&VOLUME_MOUNT)),
    field("identity", "Identities", Many(&IDENTITY)),
]);

static PROXY: BlockSchema = table(&[
    field("local_service_address", "LocalServiceAddress", Text),
    field("local_service_port", "LocalServicePort", Int(INT)),
    field("expose", "Expose", One(&EXPOSE)),
    api_only("ExposeConfig", One(&EXPOSE)),
    field("upstreams", "Upstreams", Many(&UPSTREAM)),
    field("transparent_proxy", "TransparentProxy", One(&TRANSPARENT_PROXY)),
    field("config", "Config", Schemaless),
]);

static EXPOSE: BlockSchema =
    table(&[field("path", "Paths", Many(&EXPOSE_PATH)), api_only("Path", Many(&EXPOSE_PATH))]);

static EXPOSE_PATH: BlockSchema = table(&[
    field("path", "Path", Text),
    field("protocol", "Protocol", Text),
    field("local_path_port", "LocalPathPort", Int(INT)),
    field("listener_port", "ListenerPort", Text),
]);

static UPSTREAM: BlockSchema = table(&[
    field("destination_name", "DestinationName", Text),
    field("destination_namespace", "DestinationNamespace", Text),
    field("destination_peer", "DestinationPeer", Text),
    field("destination_partition", "DestinationPartition", Text),
    field("destination_type", "DestinationType", Text),
    field("local_bind_port", "LocalBindPort", Int(INT)),
    field("datacenter", "Datacenter", Text),
    field("local_bind_address", "LocalBindAddress", Text),
    field("local_bind_socket_path", "LocalBindSocketPath", Text),
    field("local_bind_socket_mode", "LocalBindSocketMode", Text),
    field("mesh_gateway", "MeshGateway", One(&MESH_GATEWAY)),
    field("config", "Config", Schemaless),
]);

static MESH_GATEWAY: BlockSchema = table(&[field("mode", "Mode", Text)]);

static TRANSPARENT_PROXY: BlockSchema = table(&[
    field("uid", "UID", Text),
    field("outbound_port", "OutboundPort", Int(UINT16)),
    field("exclude_inbound_ports", "ExcludeInboundPorts", TextList),
    field("exclude_outbound_ports", "ExcludeOutboundPorts", IntList(UINT16)),
    field("exclude_outbound_cidrs", "ExcludeOutboundCIDRs", TextList),
    field("exclude_uids", "ExcludeUIDs", TextList),
    field("no_dns", "NoDNS", Bool),
]);
