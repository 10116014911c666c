//! Stops the users of CSI volumes before the plugins that must unmount them.
//! Pure: no I/O, clock or randomness.

use stead_model::Allocation;

/// Whether the stop of `alloc` must wait for one of the allocations that are `leaving` the node. Two
/// plugins never wait for each other.
pub(crate) fn stops_later(alloc: &Allocation, leaving: &[&Allocation]) -> bool {
    alloc.is_csi_plugin()
        && leaving.iter().any(|other| other.uses_csi_volumes() && !other.is_csi_plugin())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn alloc(group: &Value) -> Allocation {
        serde_json::from_value(json!({ "Job": { "TaskGroups": [group] } })).unwrap()
    }

    #[test]
    fn a_plugin_waits_only_for_users_that_are_not_plugins() {
        let (tasks, volumes) =
            (json!([{ "CSIPluginConfig": {} }]), json!({ "v": { "Type": "csi" } }));
        let (plugin, user) =
            (alloc(&json!({ "Tasks": tasks })), alloc(&json!({ "Volumes": volumes })));
        let both = alloc(&json!({ "Tasks": tasks, "Volumes": volumes }));
        assert!(stops_later(&plugin, &[&plugin, &user]));
        assert!(!stops_later(&both, &[&plugin, &both]) && !stops_later(&user, &[&user]));
    }
}
