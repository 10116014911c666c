//! The user namespace of this process, such as that of an unprivileged LXC container.
//!
//! Root in such a namespace has only some IDs. It cannot create devices, set `trusted.*` attributes,
//! raise hard resource limits or load BPF programs.

use std::sync::LazyLock;

/// The highest group ID that `net.ipv4.ping_group_range` accepts on every kernel.
const MAX_PING_GROUP: u64 = 2_147_483_647;

static USERS: LazyLock<IdMap> = LazyLock::new(|| IdMap::read("/proc/self/uid_map"));
static GROUPS: LazyLock<IdMap> = LazyLock::new(|| IdMap::read("/proc/self/gid_map"));

/// Returns whether this process is in a user namespace that lacks some of the host's IDs.
pub fn is_active() -> bool {
    USERS.0.iter().all(|range| range.count != u64::from(u32::MAX))
}

/// Returns whether processes and files can have this user ID.
pub fn has_uid(uid: u32) -> bool {
    USERS.contains(uid)
}

/// Returns whether processes and files can have this group ID.
pub fn has_gid(gid: u32) -> bool {
    GROUPS.contains(gid)
}

/// Returns the widest `net.ipv4.ping_group_range` from group 0 that the kernel accepts.
pub fn ping_group_range() -> String {
    format!("0 {}", GROUPS.last_ping_group())
}

/// Returns the attribute that marks an overlayfs directory as opaque.
pub fn overlay_opaque_xattr() -> &'static str {
    if is_active() { "user.overlay.opaque" } else { "trusted.overlay.opaque" }
}

/// Returns the suffix of overlayfs mount options that selects [`overlay_opaque_xattr`].
pub fn overlay_options() -> &'static str {
    if is_active() { ",userxattr" } else { "" }
}

#[derive(Debug)]
struct IdMap(Vec<Range>);

#[derive(Debug)]
struct Range {
    inside: u64,
    outside: u64,
    count: u64,
}

impl IdMap {
    /// A kernel without user namespaces has no such file.
    fn read(path: &str) -> Self {
        Self::parse(std::fs::read_to_string(path).as_deref().unwrap_or("0 0 4294967295"))
    }

    fn parse(text: &str) -> Self {
        let range = |line: &str| {
            let mut words = line.split_whitespace();
            let mut number = || words.next()?.parse::<u32>().ok().map(u64::from);
            Some(Range { inside: number()?, outside: number()?, count: number()? })
        };
        Self(text.lines().filter_map(range).collect())
    }

    fn contains(&self, id: u32) -> bool {
        self.0.iter().any(|it| (it.inside..it.inside + it.count).contains(&u64::from(id)))
    }

    /// The kernel compares the host's IDs, so this is the group with the highest of those.
    fn last_ping_group(&self) -> u64 {
        let last = self.0.iter().max_by_key(|range| range.outside);
        last.map_or(0, |range| (range.inside + range.count).saturating_sub(1).min(MAX_PING_GROUP))
    }
}

#[cfg(test)]
mod tests {
    use super::IdMap;

    #[test]
    fn the_ping_range_ends_at_a_mapped_group() {
        for (text, last) in [
            ("   0   0 4294967295\n", 2_147_483_647),
            ("0 100000 65536", 65_535),
            ("0 100000 44\n45 100045 65491\n44 44 1\n70000 1000 1", 65_535),
            ("0 1000 1", 0),
        ] {
            let map = IdMap::parse(text);
            assert_eq!(map.last_ping_group(), u64::from(last), "{text}");
            assert!(map.contains(last), "{text}");
        }
        assert!(!IdMap::parse("0 100000 65536").contains(65_536));
    }
}
