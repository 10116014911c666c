//! The keys of `DimensionExhausted` and `ConstraintFiltered` in the metrics of a placement.

const HELD_BY: &str = " (held by ";
const ENDING: &str = ", which is ending)";

/// A resource that a node has exhausted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exhausted<'a> {
    /// The static port with this number.
    Port(&'a str),
    /// The device with this name.
    Device(&'a str),
    /// Any other resource.
    Other,
}

/// A parsed key of `DimensionExhausted`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exhaustion<'a> {
    /// The resource.
    pub resource: Exhausted<'a>,
    /// Human-readable description of the resource's holder.
    pub holder: Option<&'a str>,
    /// Whether an allocation that is stopping will free the resource.
    pub is_ending: bool,
}

impl<'a> Exhaustion<'a> {
    /// Start of the key for a static port, which `label=number` follows.
    pub const PORT_COLLISION: &'static str = "network: reserved port collision ";

    /// Returns the key for a resource that a running allocation of `job` holds.
    pub fn held(resource: &str, job: &str) -> String {
        format!("{resource}{HELD_BY}job `{job}`)")
    }

    /// Returns the key for a resource that a stopping allocation of `job` holds.
    pub fn held_by_stopping(resource: &str, job: &str) -> String {
        format!("{resource}{HELD_BY}an allocation of job `{job}`{ENDING}")
    }

    /// Returns the key for a resource that the replaced allocation holds.
    pub fn held_by_predecessor(resource: &str) -> String {
        format!("{resource} (in use by the previous allocation{ENDING}")
    }

    /// Parses a key.
    pub fn of(key: &'a str) -> Self {
        let (subject, holder) = key.split_once(HELD_BY).unwrap_or((key, ""));
        let holder = Some(holder.strip_suffix(')').unwrap_or(holder)).filter(|it| !it.is_empty());
        let port = subject.strip_prefix(Self::PORT_COLLISION).and_then(|it| it.rsplit('=').next());
        let device = subject.strip_prefix("devices: ").map(Exhausted::Device);
        let resource = port.map(Exhausted::Port).or(device).unwrap_or(Exhausted::Other);
        Self { resource, holder, is_ending: key.ends_with(ENDING) }
    }

    /// Returns the ID of the job whose running allocation holds the resource.
    pub fn holding_job(self) -> Option<&'a str> {
        self.holder?.strip_prefix("job `")?.strip_suffix('`')
    }
}

/// The reason why a node is not feasible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FilterKind {
    /// The node lacks a driver.
    MissingDriver,
    /// The node lacks a host volume, or the group may not use it.
    MissingHostVolume,
    /// The node lacks a device.
    MissingDevice,
    /// The node lacks a network mode.
    MissingNetwork,
    /// The node lacks a host network.
    MissingHostNetwork,
    /// A CSI volume or its plugin cannot be used.
    Csi,
    /// The node is outside the topologies of a CSI volume.
    Topology,
    /// The node lacks something else.
    MissingOther,
    /// The node is down, draining or ineligible.
    NodeUnavailable,
    /// The node is in another datacenter.
    WrongDatacenter,
    /// The node is in another node pool.
    WrongNodePool,
    /// `distinct_hosts` or `distinct_property` allows no further allocation.
    Distinct,
    /// The job has the data of a host volume on another node.
    ClaimedVolume,
    /// A named volume exists on another node.
    NamedVolume,
    /// The group has claimed a sticky volume on another node.
    StickyVolume,
    /// A constraint on a property of the node is not met.
    PropertyConstraint,
    /// Any other constraint is not met.
    Constraint,
}

/// A parsed key of `ConstraintFiltered`, whose form is `label` or `label: detail`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filter<'a> {
    /// The meaning of the label.
    pub kind: FilterKind,
    /// The text before the detail.
    pub label: &'a str,
    /// For example, the name of the missing driver.
    pub detail: Option<&'a str>,
}

impl<'a> Filter<'a> {
    /// The label of [`FilterKind::MissingDriver`].
    pub const MISSING_DRIVER: &'static str = "missing drivers";
    /// The label of [`FilterKind::MissingHostVolume`].
    pub const MISSING_VOLUME: &'static str = "missing compatible host volumes";
    /// The label of [`FilterKind::ClaimedVolume`].
    pub const CLAIMED_VOLUME: &'static str = "host volume data is on another node";
    /// The label of [`FilterKind::NamedVolume`].
    pub const NAMED_VOLUME: &'static str = "named volume is on another node";
    /// The label of [`FilterKind::StickyVolume`].
    pub const STICKY_VOLUME: &'static str = "sticky host volume is on another node";

    /// Parses a key.
    pub fn of(key: &'a str) -> Self {
        let (label, detail) =
            key.split_once(": ").map_or((key, None), |(label, detail)| (label, Some(detail)));
        let kind = match label {
            Self::MISSING_DRIVER => FilterKind::MissingDriver,
            Self::MISSING_VOLUME => FilterKind::MissingHostVolume,
            Self::CLAIMED_VOLUME => FilterKind::ClaimedVolume,
            Self::NAMED_VOLUME => FilterKind::NamedVolume,
            Self::STICKY_VOLUME => FilterKind::StickyVolume,
            "missing devices" => FilterKind::MissingDevice,
            "missing network" => FilterKind::MissingNetwork,
            "node unavailable" => FilterKind::NodeUnavailable,
            "wrong datacenter" => FilterKind::WrongDatacenter,
            "wrong node pool" => FilterKind::WrongNodePool,
            "distinct_hosts" | "distinct_property" => FilterKind::Distinct,
            _ if label.starts_with("missing host network") => FilterKind::MissingHostNetwork,
            _ if label.starts_with("CSI ") || label.starts_with("missing CSI ") => FilterKind::Csi,
            _ if label.starts_with("did not meet") => FilterKind::Topology,
            _ if label.starts_with("missing ") => FilterKind::MissingOther,
            _ if label.starts_with("${") => FilterKind::PropertyConstraint,
            _ => FilterKind::Constraint,
        };
        Self { kind, label, detail }
    }

    /// Returns whether the job's data ties it to another node.
    pub fn is_data_elsewhere(self) -> bool {
        matches!(
            self.kind,
            FilterKind::ClaimedVolume | FilterKind::NamedVolume | FilterKind::StickyVolume
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_of_a_resource_round_trips() {
        let port = "network: reserved port collision http=80";
        let key = Exhaustion::held(port, "proxy");
        assert_eq!(key, "network: reserved port collision http=80 (held by job `proxy`)");
        let held = Exhaustion::of(&key);
        assert_eq!((held.resource, held.holding_job()), (Exhausted::Port("80"), Some("proxy")));
        assert!(!held.is_ending);

        let key = Exhaustion::held_by_stopping("devices: gpu", "a");
        assert_eq!(key, "devices: gpu (held by an allocation of job `a`, which is ending)");
        let held = Exhaustion::of(&key);
        assert_eq!((held.resource, held.holding_job()), (Exhausted::Device("gpu"), None));
        assert!(held.is_ending && Exhaustion::of(&Exhaustion::held_by_predecessor(port)).is_ending);
        assert_eq!(Exhaustion::of("memory").resource, Exhausted::Other);
    }

    #[test]
    fn a_filter_is_classified_by_its_label_only() {
        for (key, kind, detail) in [
            ("missing drivers: java", FilterKind::MissingDriver, Some("java")),
            ("missing CSI Volume db", FilterKind::Csi, None),
            ("distinct_hosts", FilterKind::Distinct, None),
            ("${meta.a} = missing drivers: b", FilterKind::PropertyConstraint, Some("b")),
        ] {
            let filter = Filter::of(key);
            assert_eq!((filter.kind, filter.detail), (kind, detail), "{key}");
        }
    }
}
