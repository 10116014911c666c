//! Validates the specification of a volume and applies it to an existing one.
//! Pure: no I/O, clock or randomness.

use stead_model::csi::{AccessMode, AttachmentMode, CapacityRange, REDACTED, Volume};
use stead_model::volume::MountOptions;
use stead_sys::text::excerpt;

use super::secrets::Credentials;

/// Maximum length of an ID or name in bytes. CSI has the same limit.
const MAX_NAME_BYTES: usize = 128;

/// Returns the fields of `request` that a user can set, and its credentials separately. `stored` are
/// the credentials of the existing volume: they remain unless the request has others.
pub(super) fn split(request: Volume, stored: &Credentials) -> (Volume, Credentials) {
    let MountOptions { fs_type, mount_flags } = request.mount_options.unwrap_or_default();
    let is_redacted = mount_flags.iter().any(|flag| flag == REDACTED);
    let credentials = Credentials {
        secrets: if request.secrets.0.is_empty() {
            stored.secrets.clone()
        } else {
            request.secrets
        },
        mount_flags: if is_redacted { stored.mount_flags.clone() } else { mount_flags },
    };
    let shown = credentials.mount_flags.first().map(|_| REDACTED.to_owned());
    let options = MountOptions { fs_type, mount_flags: shown.into_iter().collect() };
    let mut capabilities = request.requested_capabilities;
    let mut seen = std::collections::BTreeSet::new();
    capabilities.retain(|capability| seen.insert(*capability));
    let volume = Volume {
        name: if request.name.is_empty() { request.id.clone() } else { request.name },
        id: request.id,
        external_id: request.external_id,
        namespace: request.namespace,
        plugin_id: request.plugin_id,
        requested_topologies: request.requested_topologies,
        mount_options: Some(options),
        parameters: request.parameters,
        context: request.context,
        requested_capacity_min: request.requested_capacity_min,
        requested_capacity_max: request.requested_capacity_max,
        requested_capabilities: capabilities,
        clone_id: request.clone_id,
        snapshot_id: request.snapshot_id,
        has_secrets: !credentials.is_empty(),
        ..Volume::default()
    };
    (volume, credentials)
}

/// Validates a specification. The error lists every problem, in Nomad's format.
pub(super) fn validate(volume: &Volume) -> Result<(), String> {
    let mut errors = Vec::new();
    let mut check = |holds: bool, error: &str| errors.extend((!holds).then(|| error.to_owned()));
    check(!volume.id.is_empty(), "missing volume id");
    check(!volume.plugin_id.is_empty(), "missing plugin id");
    check(
        volume.snapshot_id.is_empty() || volume.clone_id.is_empty(),
        "only one of snapshot_id and clone_id is allowed",
    );
    let capabilities = &volume.requested_capabilities;
    check(!capabilities.is_empty(), "must include at least one capability block");
    check(
        capabilities.iter().all(|one| {
            one.access_mode != AccessMode::Unknown && one.attachment_mode != AttachmentMode::Unknown
        }),
        "a capability needs an access_mode and an attachment_mode",
    );
    let has_options =
        volume.mount_options.as_ref().is_some_and(|one| *one != MountOptions::default());
    let is_block =
        capabilities.iter().all(|one| one.attachment_mode == AttachmentMode::BlockDevice);
    check(
        !(has_options && is_block) || capabilities.is_empty(),
        "mount options not allowed for block-device",
    );
    let (min, max) = (volume.requested_capacity_min, volume.requested_capacity_max);
    check(min >= 0 && max >= 0, "capacity_min and capacity_max must not be negative");
    check(max <= 0 || min <= max, "capacity_max must not be less than capacity_min");
    let requested = volume.requested_topologies.iter();
    let mut topologies = requested.flat_map(|one| one.required.iter().chain(&one.preferred));
    check(topologies.all(|one| !one.segments.is_empty()), "a topology is missing its segments");
    for (field, text) in
        [("id", &volume.id), ("name", &volume.name), ("plugin_id", &volume.plugin_id)]
    {
        if text.len() > MAX_NAME_BYTES || text.contains(char::is_control) {
            errors.push(format!(
                "invalid {field} \"{}\": expected at most {MAX_NAME_BYTES} bytes without control \
                 characters",
                excerpt(text)
            ));
        }
    }
    // The ID is a segment of URLs.
    if volume.id.contains('/') || matches!(volume.id.as_str(), "." | "..") {
        errors.push(format!("invalid id \"{}\": expected a name, not a path", excerpt(&volume.id)));
    }
    if errors.is_empty() { Ok(()) } else { Err(format!("validation: {}", errors.join(", "))) }
}

/// Fails if `spec` changes a field of `current` that is fixed, or that its claims depend on.
pub(super) fn check_update(
    current: &Volume,
    spec: &Volume,
    has_new_flags: bool,
) -> Result<(), String> {
    let mut errors = Vec::new();
    for (field, old, new) in [
        ("external ID", current.remote_id(), &spec.external_id),
        ("plugin ID", current.plugin_id.as_str(), &spec.plugin_id),
        ("clone ID", current.clone_id.as_str(), &spec.clone_id),
        ("snapshot ID", current.snapshot_id.as_str(), &spec.snapshot_id),
    ] {
        if !new.is_empty() && old != new.as_str() {
            errors.push(format!("volume {field} cannot be updated"));
        }
    }
    let mut check = |holds: bool, error: &str| errors.extend((!holds).then(|| error.to_owned()));
    check(
        spec.parameters.is_empty() || spec.parameters == current.parameters,
        "volume parameters cannot be updated",
    );
    check(
        spec.requested_topologies.is_none()
            || spec.requested_topologies == current.requested_topologies,
        "volume topology request cannot be updated",
    );
    check(
        current.claims.values().all(|claim| spec.supports(claim.capability)),
        "volume requested capabilities update was not compatible with existing volume in use",
    );
    check(
        current.claims.is_empty()
            || (spec.mount_options == current.mount_options && !has_new_flags),
        "can not update mount options while volume is in use",
    );
    let max = spec.requested_capacity_max;
    if max > 0 && max < current.capacity && max != current.requested_capacity_max {
        errors.push(format!(
            "capacity_max ({max} bytes) is less than the current capacity ({} bytes); a volume \
             cannot shrink",
            current.capacity
        ));
    }
    if errors.is_empty() { Ok(()) } else { Err(format!("validation: {}", errors.join(", "))) }
}

/// Copies the fields that can change from `spec` to `current`.
pub(super) fn update(current: &mut Volume, spec: &Volume) {
    current.name.clone_from(&spec.name);
    current.requested_capabilities.clone_from(&spec.requested_capabilities);
    current.mount_options.clone_from(&spec.mount_options);
    current.has_secrets = spec.has_secrets;
    if !spec.context.is_empty() {
        current.context.clone_from(&spec.context);
    }
    if capacity(spec) != CapacityRange::default() {
        current.requested_capacity_min = spec.requested_capacity_min;
        current.requested_capacity_max = spec.requested_capacity_max;
    }
}

/// Whether `spec` requests more capacity than `current` has. The capacity of a registered volume is
/// unknown, so its earlier request counts too.
pub(super) fn needs_expansion(current: &Volume, spec: &Volume) -> bool {
    spec.requested_capacity_min > current.capacity.max(current.requested_capacity_min)
}

/// Returns the requested capacity.
pub(super) fn capacity(spec: &Volume) -> CapacityRange {
    CapacityRange {
        required_bytes: spec.requested_capacity_min,
        limit_bytes: spec.requested_capacity_max,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(changes: &Value) -> Volume {
        let mut json = json!({
            "ID": "data[0]",
            "PluginID": "p",
            "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
        });
        for (key, value) in changes.as_object().into_iter().flatten() {
            json[key] = value.clone();
        }
        split(serde_json::from_value(json).expect("a volume"), &Credentials::default()).0
    }

    #[test]
    fn bad_specifications_are_rejected_with_the_field() {
        assert_eq!(validate(&spec(&json!({}))), Ok(()));
        let block = json!([{"AccessMode": "single-node-writer", "AttachmentMode": "block-device"}]);
        for (changes, expected) in [
            (json!({"ID": ""}), "missing volume id"),
            (json!({"ID": "a/b"}), "not a path"),
            (json!({"Name": "a\u{1b}"}), "invalid name \"a\\u001b\""),
            (json!({"PluginID": "p".repeat(129)}), "invalid plugin_id"),
            (json!({"CloneID": "a", "SnapshotID": "b"}), "only one of"),
            (json!({"RequestedCapabilities": null}), "at least one capability"),
            (json!({"RequestedCapabilities": [{}]}), "needs an access_mode"),
            (
                json!({"RequestedCapabilities": block, "MountOptions": {"FSType": "xfs"}}),
                "block-device",
            ),
            (json!({"RequestedCapacityMin": -1}), "negative"),
            (
                json!({"RequestedCapacityMin": 2, "RequestedCapacityMax": 1}),
                "less than capacity_min",
            ),
            (json!({"RequestedTopologies": {"Required": [{}]}}), "segments"),
        ] {
            let error = validate(&spec(&changes)).unwrap_err();
            assert!(error.contains(expected), "{changes}: {error}");
        }
    }

    #[test]
    fn a_request_cannot_set_the_fields_that_the_server_owns() {
        let volume = spec(&json!({
            "Claims": {"a": {}},
            "Attachments": {"n": {}},
            "Capacity": 5,
            "Secrets": {"key": "value"},
            "MountOptions": {"MountFlags": ["password=x", "ro"]},
        }));
        assert!(!volume.is_in_use() && volume.capacity == 0 && volume.has_secrets);
        assert!(volume.secrets.0.is_empty());
        assert_eq!(volume.mount_options.unwrap().mount_flags, [REDACTED]);
    }

    #[test]
    fn fixed_fields_cannot_be_updated() {
        let current = Volume { capacity: 100, ..spec(&json!({"ExternalID": "x"})) };
        assert_eq!(check_update(&current, &spec(&json!({"Name": "new"})), true), Ok(()));
        for changes in [
            json!({"ExternalID": "y"}),
            json!({"PluginID": "q"}),
            json!({"SnapshotID": "s"}),
            json!({"Parameters": {"a": "b"}}),
            json!({"RequestedCapacityMax": 99}),
        ] {
            assert!(check_update(&current, &spec(&changes), false).is_err(), "{changes}");
        }
    }
}
