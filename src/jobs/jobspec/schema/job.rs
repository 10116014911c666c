//! Schema of the `job` block. Pure: no I/O, clock or randomness.

use super::Kind::{
    Bool, Bytes, Int, Many, MaybeBool, MaybeInt, MaybeText, One, Text, TextBlockOrMap, TextList,
};
use super::constraint::{AFFINITY, CONSTRAINT, SPREAD};
use super::group::GROUP;
use super::policy::{
    MIGRATE, MULTIREGION, PARAMETERIZED, PERIODIC, RESCHEDULE, SECRET, UPDATE, VAULT,
};
use super::task::TASK;
use super::{BlockSchema, INT, UINT64, api_only, field, table};

/// The block's label is the default ID and name.
pub(crate) static JOB: BlockSchema = table(&[
    api_only("Stop", MaybeBool),
    field("region", "Region", MaybeText),
    field("namespace", "Namespace", MaybeText),
    field("id", "ID", MaybeText),
    api_only("ParentID", MaybeText),
    field("name", "Name", MaybeText),
    field("type", "Type", MaybeText),
    field("priority", "Priority", MaybeInt(INT)),
    field("all_at_once", "AllAtOnce", MaybeBool),
    field("datacenters", "Datacenters", TextList),
    field("node_pool", "NodePool", MaybeText),
    field("constraint", "Constraints", Many(&CONSTRAINT)),
    field("affinity", "Affinities", Many(&AFFINITY)),
    field("group", "TaskGroups", Many(&GROUP)),
    field("update", "Update", One(&UPDATE)),
    field("multiregion", "Multiregion", One(&MULTIREGION)),
    field("spread", "Spreads", Many(&SPREAD)),
    field("periodic", "Periodic", One(&PERIODIC)),
    field("parameterized", "ParameterizedJob", One(&PARAMETERIZED)),
    field("reschedule", "Reschedule", One(&RESCHEDULE)),
    field("migrate", "Migrate", One(&MIGRATE)),
    api_only("Dispatched", Bool),
    api_only("DispatchIdempotencyToken", MaybeText),
    api_only("Payload", Bytes),
    field("meta", "Meta", TextBlockOrMap),
    field("ui", "UI", One(&UI)),
    api_only("ConsulNamespace", MaybeText),
    api_only("VaultNamespace", MaybeText),
    api_only("NomadTokenID", MaybeText),
    api_only("Status", MaybeText),
    api_only("StatusDescription", MaybeText),
    api_only("Stable", MaybeBool),
    api_only("Version", MaybeInt(UINT64)),
    api_only("SubmitTime", MaybeInt(INT)),
    api_only("CreateIndex", MaybeInt(UINT64)),
    api_only("ModifyIndex", MaybeInt(UINT64)),
    api_only("JobModifyIndex", MaybeInt(UINT64)),
    api_only("VersionTag", One(&VERSION_TAG)),
    // Copied to the tasks and removed during normalization.
    field("vault", "@Vault", One(&VAULT)),
    field("secret", "@Secrets", Many(&SECRET)),
    field("task", "@Tasks", Many(&TASK)),
]);

static UI: BlockSchema =
    table(&[field("description", "Description", Text), field("link", "Links", Many(&UI_LINK))]);

static UI_LINK: BlockSchema = table(&[field("label", "Label", Text), field("url", "URL", Text)]);

static VERSION_TAG: BlockSchema = table(&[
    api_only("Name", Text),
    api_only("Description", Text),
    api_only("TaggedTime", Int(INT)),
]);
