//! Keeps the log filters working that were written for earlier releases, whose modules have moved.
//!
//! Pure: no I/O, clock or randomness.

/// Former targets, and the targets that replace them.
const MOVED: &[(&str, &str)] = &[
    ("stead::agent::autoscaler", "stead_autoscaler::feature"),
    ("stead::agent::connect", "stead_connect::feature"),
    ("stead::agent::features", "stead_feature"),
    ("stead::agent::ingress", "stead_ingress::feature"),
    ("stead::agent::maintenance::alert", "stead_alert::feature"),
    ("stead::agent::maintenance::backup", "stead_backup::feature::leader"),
    ("stead::agent::maintenance::moves", "stead_moves::feature"),
    ("stead::agent::maintenance::update", "stead_update::feature"),
    ("stead::agent::maintenance::volumes", "stead_backup::feature::node"),
    ("stead::agent::mesh", "stead_mesh::feature"),
    ("stead::agent::rpc", "stead_cluster"),
    ("stead::artifact", "stead_client::artifact"),
    ("stead::checks", "stead_client::checks"),
    ("stead::client", "stead_client"),
    ("stead::cluster", "stead_cluster"),
    ("stead::discovery", "stead_client::discovery"),
    ("stead::driver", "stead_driver"),
    ("stead::http", "stead_http"),
    ("stead::image", "stead_image"),
    ("stead::logs", "stead_driver::logs"),
    ("stead::network", "stead_network"),
    ("stead::raft", "stead_raft"),
    ("stead::secrets", "stead_server::secrets"),
    ("stead::server", "stead_server"),
    ("stead::state", "stead_state"),
    ("stead::sys", "stead_sys"),
];

/// Returns `filter` with the current targets. A directive for the former parent of a target still
/// applies to it.
pub(super) fn current(filter: &str) -> String {
    let mut directives: Vec<(&str, &str)> = filter
        .split(',')
        .map(|directive| directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len())))
        .collect();
    // Of two directives for one target the later applies, so parents come first.
    directives.sort_by_key(|(target, _)| target.matches("::").count());
    let mut current = Vec::new();
    for (target, level) in directives {
        let moved = MOVED.iter().find_map(|(old, new)| Some((*new, target.strip_prefix(old)?)));
        current.push(match moved {
            // The modules inside a feature have moved too, so the directive applies to all of them.
            Some((new, _)) if new.contains("::feature") => format!("{new}{level}"),
            Some((new, rest)) => format!("{new}{rest}{level}"),
            None => format!("{target}{level}"),
        });
        let is_child = |old: &str| old.strip_prefix(target).is_some_and(|it| it.starts_with("::"));
        // Only the features left their parent in the latest release, and `stead` matches all crates.
        let children = MOVED.iter().filter(|(_, new)| target != "stead" && new.contains("feature"));
        let children = children.filter(|(old, _)| is_child(old));
        current.extend(children.map(|(_, new)| format!("{new}{level}")));
    }
    current.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_targets_name_the_current_crates() {
        assert_eq!(
            current("warn,stead=info,stead::agent::rpc=info,stead::client::task=debug"),
            "warn,stead=info,stead_cluster=info,stead_client::task=debug"
        );
        assert_eq!(current("stead::agent::mesh::controller=off"), "stead_mesh::feature=off");
    }

    #[test]
    fn former_parent_applies_unless_the_child_has_a_directive() {
        let filter = current("stead::agent::mesh=off,stead::agent=debug");
        assert!(filter.starts_with("stead::agent=debug,"), "{filter}");
        assert!(filter.contains(",stead_ingress::feature=debug,"), "{filter}");
        assert!(!filter.contains("stead_cluster"), "{filter}");
        assert!(filter.ends_with(",stead_mesh::feature=off"), "{filter}");
    }
}
