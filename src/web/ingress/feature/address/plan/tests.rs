use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn ips(text: &str) -> Vec<IpAddr> {
    text.split_whitespace().map(|it| it.parse().unwrap()).collect()
}

/// Returns the node at 203.0.113.`number`, which is down if `seconds` is negative.
fn peer(number: u8, seconds: i64) -> Peer {
    Peer {
        id: number.to_string(),
        create_index: number.into(),
        problem: (seconds < 0).then(String::new),
        streak: Duration::from_secs(seconds.unsigned_abs()),
        addresses: vec![[203, 0, 113, number].into()],
        ..Peer::default()
    }
}

fn chosen(peers: &[Peer], found: &str) -> Option<Index> {
    choose(peers, "1", &ips(found), |it| it.id != "9").map(|it| it.create_index)
}

#[test]
fn an_address_leaves_only_a_lost_or_draining_node() {
    let draining = || Peer { is_draining: true, ..peer(1, 60) };
    for (peers, expected) in [
        (vec![peer(1, 0), peer(2, 900)], Some(1)),
        (vec![peer(1, -9), peer(2, 900)], Some(1)),
        (vec![peer(1, -10), peer(2, 20), peer(3, 90)], Some(3)),
        (vec![peer(1, -10), peer(2, 400), peer(3, 900)], Some(2)),
        (vec![peer(1, -10), peer(2, 2), peer(3, -1), peer(9, 900)], None),
        (vec![draining(), peer(2, 5)], Some(2)),
        (vec![draining(), peer(2, -5)], Some(1)),
    ] {
        assert_eq!(chosen(&peers, "203.0.113.1"), expected, "{peers:?}");
    }
}

#[test]
fn a_move_by_hand_stands_if_its_node_is_healthy() {
    assert_eq!(chosen(&[peer(1, 900), peer(2, 5)], "203.0.113.2"), Some(2));
    assert_eq!(chosen(&[peer(1, 900), peer(2, -5)], "203.0.113.2"), Some(1));
}

#[test]
fn a_replacement_is_from_the_same_kind_of_network() {
    let all = "172.17.0.1 10.0.0.2 100.99.0.2 198.51.100.2 2a01:4f8::2";
    for (samples, addresses, expected) in [
        ("203.0.113.1 2a01:4f9::1", all, "198.51.100.2 2a01:4f8::2"),
        ("10.0.0.1", all, "10.0.0.2"),
        ("100.70.0.1", all, "100.99.0.2"),
        ("192.168.1.1", all, ""),
        ("203.0.113.1 2a01:4f9::1", "10.0.0.2 2a01:4f8::2", ""),
        ("203.0.113.1 2a01:4f9::1", "198.51.100.2", "198.51.100.2"),
    ] {
        let ownership =
            Ownership { samples: ips(samples).into_iter().collect(), ..Ownership::default() };
        let peer = Peer { addresses: ips(addresses), ..Peer::default() };
        assert_eq!(ownership.values_for(&peer), ips(expected), "{samples}");
    }
}

#[test]
fn a_name_points_only_to_an_address_of_the_entry_points() {
    let samples = ips("203.0.113.1").into_iter().collect();
    let ownership = Ownership { samples, ..Ownership::default() };
    for (closed, expected) in [("203.0.113.2", "203.0.113.3"), ("203.0.113.2 203.0.113.3", "")] {
        let addresses = ips("10.0.0.2 203.0.113.2 203.0.113.3");
        let peer = Peer { addresses, closed: ips(closed), ..Peer::default() };
        assert_eq!(ownership.values_for(&peer), ips(expected));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn changes_keep_foreign_values_and_leave_one_node(
        numbers in prop::collection::btree_set(1..7_u8, 0..6),
        target in 0..3_usize,
    ) {
        let peers = [peer(1, 9), peer(2, 9), peer(3, 9)];
        let mut found: Vec<IpAddr> = numbers.iter().map(|it| [203, 0, 113, *it].into()).collect();
        let mut ownership = Ownership::default();
        let foreign = ownership.claim(&found, &peers);
        prop_assert_eq!(foreign.len(), numbers.iter().filter(|it| **it > 3).count());
        let wanted = ownership.values_for(&peers[target]);
        for change in ownership.changes(&found, &wanted, false) {
            found.retain(|it| !change.old.contains(it) && Some(*it) != change.new);
            found.extend(change.new);
        }
        found.sort_unstable();
        prop_assert!(ownership.changes(&found, &wanted, false).is_empty());
        prop_assert_eq!(found, [peers[target].addresses.clone(), foreign].concat());
    }
}
