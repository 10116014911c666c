//! Schema of the policy blocks, such as `update`, `restart`, `reschedule`, `scaling` and
//! `identity`. Pure: no I/O, clock or randomness.

use super::Kind::{
    Bool, Duration, Int, Label, Many, MaybeBool, MaybeDuration, MaybeInt, MaybeText, One,
    Schemaless, Text, TextBlock, TextList, TextMap,
};
use super::{BlockSchema, INT, UINT64, api_only, field, table};

pub(super) static UPDATE: BlockSchema = table(&[
    field("stagger", "Stagger", MaybeDuration),
    field("max_parallel", "MaxParallel", MaybeInt(INT)),
    field("health_check", "HealthCheck", MaybeText),
    field("min_healthy_time", "MinHealthyTime", MaybeDuration),
    field("healthy_deadline", "HealthyDeadline", MaybeDuration),
    field("progress_deadline", "ProgressDeadline", MaybeDuration),
    field("canary", "Canary", MaybeInt(INT)),
    field("auto_revert", "AutoRevert", MaybeBool),
    field("auto_promote", "AutoPromote", MaybeBool),
]);

pub(super) static RESTART: BlockSchema = table(&[
    field("interval", "Interval", MaybeDuration),
    field("attempts", "Attempts", MaybeInt(INT)),
    field("delay", "Delay", MaybeDuration),
    field("mode", "Mode", MaybeText),
    field("render_templates", "RenderTemplates", MaybeBool),
]);

pub(super) static RESCHEDULE: BlockSchema = table(&[
    field("attempts", "Attempts", MaybeInt(INT)),
    field("interval", "Interval", MaybeDuration),
    field("delay", "Delay", MaybeDuration),
    field("delay_function", "DelayFunction", MaybeText),
    field("max_delay", "MaxDelay", MaybeDuration),
    field("unlimited", "Unlimited", MaybeBool),
]);

pub(super) static MIGRATE: BlockSchema = table(&[
    field("max_parallel", "MaxParallel", MaybeInt(INT)),
    field("health_check", "HealthCheck", MaybeText),
    field("min_healthy_time", "MinHealthyTime", MaybeDuration),
    field("healthy_deadline", "HealthyDeadline", MaybeDuration),
]);

pub(super) static DISCONNECT: BlockSchema = table(&[
    field("lost_after", "LostAfter", MaybeDuration),
    field("stop_on_client_after", "StopOnClientAfter", MaybeDuration),
    field("replace", "Replace", MaybeBool),
    field("reconcile", "Reconcile", MaybeText),
]);

pub(super) static EPHEMERAL_DISK: BlockSchema = table(&[
    field("sticky", "Sticky", MaybeBool),
    field("migrate", "Migrate", MaybeBool),
    field("size", "SizeMB", MaybeInt(INT)),
]);

pub(super) static PERIODIC: BlockSchema = table(&[
    field("enabled", "Enabled", MaybeBool),
    field("cron", "Spec", MaybeText),
    field("crons", "Specs", TextList),
    api_only("SpecType", MaybeText),
    field("prohibit_overlap", "ProhibitOverlap", MaybeBool),
    field("time_zone", "TimeZone", MaybeText),
]);

pub(super) static PARAMETERIZED: BlockSchema = table(&[
    field("payload", "Payload", Text),
    field("meta_required", "MetaRequired", TextList),
    field("meta_optional", "MetaOptional", TextList),
]);

pub(super) static MULTIREGION: BlockSchema = table(&[
    field("strategy", "Strategy", One(&MULTIREGION_STRATEGY)),
    field("region", "Regions", Many(&MULTIREGION_REGION)),
]);

static MULTIREGION_STRATEGY: BlockSchema = table(&[
    field("max_parallel", "MaxParallel", MaybeInt(INT)),
    field("on_failure", "OnFailure", MaybeText),
]);

static MULTIREGION_REGION: BlockSchema = table(&[
    field("", "Name", Label(0)),
    field("count", "Count", MaybeInt(INT)),
    field("datacenters", "Datacenters", TextList),
    field("node_pool", "NodePool", Text),
    field("meta", "Meta", TextBlock),
]);

/// The `scaling` block of a group or task.
pub(crate) static SCALING: BlockSchema = table(&[
    field("min", "Min", MaybeInt(INT)),
    field("max", "Max", MaybeInt(INT)),
    field("policy", "Policy", Schemaless),
    field("enabled", "Enabled", MaybeBool),
    field("type", "Type", Text),
    api_only("ID", Text),
    api_only("Namespace", Text),
    api_only("Target", TextMap),
    api_only("CreateIndex", Int(UINT64)),
    api_only("ModifyIndex", Int(UINT64)),
]);

pub(super) static IDENTITY: BlockSchema = table(&[
    field("name", "Name", Text),
    field("aud", "Audience", TextList),
    field("change_mode", "ChangeMode", Text),
    field("change_signal", "ChangeSignal", Text),
    field("env", "Env", Bool),
    field("file", "File", Bool),
    field("filepath", "Filepath", Text),
    field("service_name", "ServiceName", Text),
    field("ttl", "TTL", Duration),
    field("extra_claims", "ExtraClaims", TextList),
]);

pub(super) static VAULT: BlockSchema = table(&[
    field("policies", "Policies", TextList),
    field("role", "Role", Text),
    field("namespace", "Namespace", MaybeText),
    field("cluster", "Cluster", Text),
    field("env", "Env", MaybeBool),
    field("disable_file", "DisableFile", MaybeBool),
    field("change_mode", "ChangeMode", MaybeText),
    field("change_signal", "ChangeSignal", MaybeText),
    field("allow_token_expiration", "AllowTokenExpiration", MaybeBool),
]);

pub(super) static CONSUL: BlockSchema = table(&[
    field("namespace", "Namespace", Text),
    field("cluster", "Cluster", Text),
    field("partition", "Partition", Text),
]);

pub(super) static SECRET: BlockSchema = table(&[
    field("", "Name", Label(0)),
    field("provider", "Provider", Text),
    field("path", "Path", Text),
    field("config", "Config", Schemaless),
    field("env", "Env", TextBlock),
]);
