//! Adds remedies to the servers' errors about volumes, whose texts are Nomad's.

use stead_model::reason::Refusal;

use crate::exit::Failure;

/// The remedy for each cause.
const HINTS: [(Refusal, &str); 4] = [
    (
        Refusal::NoNodeForVolume,
        "check `plugin_id`, `node_pool` and the constraints; `stead node status -verbose` lists a \
         node's plugins as `plugins.host_volume.*`",
    ),
    (Refusal::VolumeNameTaken, "to update the existing volume, add `-id` with its name"),
    (Refusal::UnknownPlugin, "run the plugin's job first; `stead plugin status` lists the plugins"),
    (
        Refusal::VolumeInUse,
        "`stead volume status` with the volume's name lists the allocations; stop their jobs first",
    ),
];

/// Returns `failure` with a hint, if it has none and its cause is known.
pub(super) fn explain(failure: Failure) -> Failure {
    let refusal = Refusal::of(&failure.text);
    match HINTS.iter().find(|(cause, _)| Some(*cause) == refusal) {
        Some((_, hint)) if failure.hint.is_none() => failure.hint(*hint),
        Some(_) | None => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_name_is_told_from_a_missing_plugin() {
        let hint = |taken: u8| {
            let text = format!("no node meets constraints: {taken} nodes had existing volume");
            explain(Failure::new(text)).hint.unwrap()
        };
        assert!(hint(0).contains("`plugin_id`"));
        assert!(hint(1).contains("`-id`") && hint(10).contains("`-id`"));
        assert_eq!(explain(Failure::new("other")).hint, None);
    }
}
