//! Decides which machine is a node, when several have its ID and secret.
//!
//! Each machine registers with a claim. A node keeps its first claim until an operator's takeover
//! brings a new one, and a replaced claim is never accepted again. The decision needs no clock, and
//! does not depend on which machine is running.

use sha2::{Digest as _, Sha256};
use stead_model::Node;

/// Node attribute with the machine's claim. Nodes of earlier releases have none.
pub const CLAIM: &str = "unique.stead.machine";
/// Node attribute with the replaced claims, newest first. The leader sets it.
const REPLACED: &str = "unique.stead.former_machines";
const MAX_REPLACED: usize = 16;
const MAX_CLAIM_BYTES: usize = 256;
const TAKEOVER_PREFIX: &str = "takeover-";

/// Returns the first claim of the machine with these IDs. It hides them, because jobs can read
/// node attributes, and other programs derive secrets from `/etc/machine-id`.
pub fn first_claim(ids: &str) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::digest(format!("{CLAIM}/{ids}")))
}

/// Returns a claim that replaces the node's current one.
pub fn new_claim() -> String {
    format!("{TAKEOVER_PREFIX}{}", stead_sys::ids::uuid())
}

/// Returns the node's claim, or an empty string.
pub fn claim(node: &Node) -> &str {
    node.attributes.get(CLAIM).map_or("", String::as_str)
}

pub(crate) fn is_takeover(claim: &str) -> bool {
    claim.starts_with(TAKEOVER_PREFIX)
}

fn replaced(node: &Node) -> impl Iterator<Item = &str> {
    node.attributes.get(REPLACED).into_iter().flat_map(|list| list.split(','))
}

/// Fails with the reason unless the machine with the claim `offered` may be the `stored` node.
pub(crate) fn check(stored: &Node, offered: &str) -> Result<(), String> {
    let current = claim(stored);
    let is_new = is_takeover(offered) && replaced(stored).all(|it| it != offered);
    if is_new || offered == current || offered.is_empty() || current.is_empty() {
        return Ok(());
    }
    Err(format!("node {} belongs to another machine ({})", stored.id, stored.name))
}

/// Checks a registration, and adds the claims that the node must retain.
pub(crate) fn admit(stored: Option<&Node>, node: &mut Node) -> Result<(), String> {
    let offered = claim(node).to_owned();
    if offered.len() > MAX_CLAIM_BYTES {
        return Err(format!("invalid {CLAIM}: expected at most {MAX_CLAIM_BYTES} bytes"));
    }
    node.attributes.remove(REPLACED);
    let Some(stored) = stored.filter(|it| !claim(it).is_empty()) else { return Ok(()) };
    check(stored, &offered).map_err(|reason| {
        format!("{reason}; hint: if that one is gone for good, run `stead node take-over` here")
    })?;
    let mut former: Vec<&str> = replaced(stored).collect();
    if offered.is_empty() {
        node.attributes.insert(CLAIM.to_owned(), claim(stored).to_owned());
    } else if offered != claim(stored) {
        former.insert(0, claim(stored));
        former.truncate(MAX_REPLACED);
    }
    if !former.is_empty() {
        node.attributes.insert(REPLACED.to_owned(), former.join(","));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_claim_distinguishes_machines_and_hides_their_ids() {
        assert_ne!(first_claim("board/one"), first_claim("board/two"));
        assert!(!first_claim("board/one").contains("one"));
    }

    #[test]
    fn only_a_takeover_changes_the_machine_and_a_former_one_stays_out() {
        let mut stored = None;
        for (offered, is_admitted) in [
            ("", true),
            ("a", true),
            ("b", false),
            ("takeover-1", true),
            ("a", false),
            ("takeover-2", true),
            // A downgrade loses no claim.
            ("", true),
            ("takeover-1", false),
            ("a", false),
            ("takeover-2", true),
        ] {
            let mut node = Node::default();
            node.attributes.insert(CLAIM.to_owned(), offered.to_owned());
            assert_eq!(admit(stored.as_ref(), &mut node).is_ok(), is_admitted, "{offered}");
            if is_admitted {
                stored = Some(node);
            }
        }
    }
}
