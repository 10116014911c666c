//! Schema of the `group` block and its volumes. Pure: no I/O, clock or randomness.

use super::Kind::{
    Bool, GroupScaling, Label, Many, MaybeBool, MaybeDuration, MaybeInt, Named, One, Text,
    TextBlockOrMap, TextList,
};
use super::constraint::{AFFINITY, CONSTRAINT, SPREAD};
use super::policy::{
    CONSUL, DISCONNECT, EPHEMERAL_DISK, MIGRATE, RESCHEDULE, RESTART, SECRET, UPDATE, VAULT,
};
use super::resources::NETWORK;
use super::service::SERVICE;
use super::task::TASK;
use super::{BlockSchema, INT, field, table};

pub(crate) static GROUP: BlockSchema = table(&[
    field("", "Name", Label(0)),
    field("count", "Count", MaybeInt(INT)),
    field("constraint", "Constraints", Many(&CONSTRAINT)),
    field("affinity", "Affinities", Many(&AFFINITY)),
    field("task", "Tasks", Many(&TASK)),
    field("spread", "Spreads", Many(&SPREAD)),
    field("volume", "Volumes", Named(&VOLUME)),
    field("restart", "RestartPolicy", One(&RESTART)),
    field("disconnect", "Disconnect", One(&DISCONNECT)),
    field("reschedule", "ReschedulePolicy", One(&RESCHEDULE)),
    field("ephemeral_disk", "EphemeralDisk", One(&EPHEMERAL_DISK)),
    field("update", "Update", One(&UPDATE)),
    field("migrate", "Migrate", One(&MIGRATE)),
    field("network", "Networks", Many(&NETWORK)),
    field("meta", "Meta", TextBlockOrMap),
    field("service", "Services", Many(&SERVICE)),
    field("shutdown_delay", "ShutdownDelay", MaybeDuration),
    field("stop_after_client_disconnect", "StopAfterClientDisconnect", MaybeDuration),
    field("max_client_disconnect", "MaxClientDisconnect", MaybeDuration),
    field("scaling", "Scaling", GroupScaling),
    field("consul", "Consul", One(&CONSUL)),
    field("prevent_reschedule_on_lost", "PreventRescheduleOnLost", MaybeBool),
    field("max_run_duration", "MaxRunDuration", MaybeDuration),
    // Copied to the tasks and removed during normalization.
    field("vault", "@Vault", One(&VAULT)),
    field("secret", "@Secrets", Many(&SECRET)),
]);

static VOLUME: BlockSchema = table(&[
    field("", "Name", Label(0)),
    field("type", "Type", Text),
    field("source", "Source", Text),
    field("read_only", "ReadOnly", Bool),
    field("sticky", "Sticky", Bool),
    field("access_mode", "AccessMode", Text),
    field("attachment_mode", "AttachmentMode", Text),
    field("mount_options", "MountOptions", One(&MOUNT_OPTIONS)),
    field("per_alloc", "PerAlloc", Bool),
]);

static MOUNT_OPTIONS: BlockSchema =
    table(&[field("fs_type", "FSType", Text), field("mount_flags", "MountFlags", TextList)]);
