//! Schema of the `service` and `check` blocks. Pure: no I/O, clock or randomness.

use super::Kind::{
    Bool, Duration, Int, Many, MaybeDuration, One, Text, TextBlock, TextList, TextListBlock,
};
use super::connect::CONNECT;
use super::policy::IDENTITY;
use super::{BlockSchema, INT, field, table};

pub(super) static SERVICE: BlockSchema = table(&[
    field("name", "Name", Text),
    field("tags", "Tags", TextList),
    field("canary_tags", "CanaryTags", TextList),
    field("enable_tag_override", "EnableTagOverride", Bool),
    field("port", "PortLabel", Text),
    field("address_mode", "AddressMode", Text),
    field("address", "Address", Text),
    field("check", "Checks", Many(&CHECK)),
    field("check_restart", "CheckRestart", One(&CHECK_RESTART)),
    field("connect", "Connect", One(&CONNECT)),
    field("meta", "Meta", TextBlock),
    field("canary_meta", "CanaryMeta", TextBlock),
    field("tagged_addresses", "TaggedAddresses", TextBlock),
    field("task", "TaskName", Text),
    field("on_update", "OnUpdate", Text),
    field("identity", "Identity", One(&IDENTITY)),
    field("weights", "Weights", One(&WEIGHTS)),
    field("provider", "Provider", Text),
    field("cluster", "Cluster", Text),
    field("kind", "Kind", Text),
]);

static CHECK: BlockSchema = table(&[
    field("name", "Name", Text),
    field("type", "Type", Text),
    field("command", "Command", Text),
    field("args", "Args", TextList),
    field("path", "Path", Text),
    field("protocol", "Protocol", Text),
    field("port", "PortLabel", Text),
    field("expose", "Expose", Bool),
    field("address_mode", "AddressMode", Text),
    field("advertise", "Advertise", Text),
    field("interval", "Interval", Duration),
    field("timeout", "Timeout", Duration),
    field("initial_status", "InitialStatus", Text),
    field("notes", "Notes", Text),
    field("tls_server_name", "TLSServerName", Text),
    field("tls_skip_verify", "TLSSkipVerify", Bool),
    field("header", "Header", TextListBlock),
    field("method", "Method", Text),
    field("check_restart", "CheckRestart", One(&CHECK_RESTART)),
    field("grpc_service", "GRPCService", Text),
    field("grpc_use_tls", "GRPCUseTLS", Bool),
    field("task", "TaskName", Text),
    field("success_before_passing", "SuccessBeforePassing", Int(INT)),
    field("failures_before_critical", "FailuresBeforeCritical", Int(INT)),
    field("failures_before_warning", "FailuresBeforeWarning", Int(INT)),
    field("body", "Body", Text),
    field("on_update", "OnUpdate", Text),
]);

static CHECK_RESTART: BlockSchema = table(&[
    field("limit", "Limit", Int(INT)),
    field("grace", "Grace", MaybeDuration),
    field("ignore_warnings", "IgnoreWarnings", Bool),
]);

static WEIGHTS: BlockSchema =
    table(&[field("passing", "Passing", Int(INT)), field("warning", "Warning", Int(INT))]);
