//! Tests of snapshot restore.

use super::*;
use crate::restore::Part;
use crate::{Restoration, Table};

fn restore(world: &mut World, from: &State, in_parts_of: usize) -> Applied {
    let (id, index) = ("a".to_owned(), from.index());
    world.ok(Intent::Restore(Restoration::Begin { id: id.clone(), index }));
    let rows: Vec<_> = from.stored_rows().collect();
    let mut number = 0;
    for rows in rows.chunks(in_parts_of) {
        number += 1;
        let part = Part { id: id.clone(), number, rows: rows.to_vec() };
        world.ok(Intent::Restore(Restoration::Rows(part)));
    }
    world.ok(Intent::Restore(Restoration::End { id, parts: number as usize + 1 }))
}

/// Returns all rows except nodes, without the fields that a restore changes.
fn comparable(state: &State) -> Vec<(&'static str, String, serde_json::Value)> {
    let rows = dump(state).into_iter().filter(|(table, ..)| *table != "nodes");
    rows.map(|(table, key, text)| {
        let mut row: serde_json::Value = serde_json::from_str(&text).unwrap();
        if table == "allocs" {
            row["AllocModifyIndex"] = 0.into();
        }
        (table, key, row)
    })
    .collect()
}

#[test]
fn the_state_is_what_the_snapshot_says() {
    let mut saved = State::new();
    for command in random_log(600) {
        let index = saved.index() + 1;
        apply(&mut saved, &command, index);
    }
    for in_parts_of in [1, 7, 10_000] {
        let mut world = World::new();
        let here = Node { name: "here".into(), ..node("here") };
        world.ok(Intent::RegisterNode(Box::new(here)));
        world.register(job("of-before"));
        assert!(restore(&mut world, &saved, in_parts_of).is_replaced);
        assert_eq!(comparable(&world.state), comparable(&saved));
        assert_eq!(world.state.node(&"here".into()).unwrap().status, NodeStatus::Ready);
        for node in saved.nodes() {
            let status = world.state.node(&node.id).unwrap().status;
            assert_eq!(status, NodeStatus::Initializing, "a restored node must not be ready before its first heartbeat");
        }
        assert!(world.state.job(&key("of-before")).is_none());
        assert!(Table::ALL.iter().all(|t| world.state.table_index(*t) == world.state.index()));
    }
}

#[test]
fn until_its_end_nothing_is_different_and_two_do_not_mix() {
    let mut world = World::new();
    world.register(job("web"));
    let begin = |id: &str| Intent::Restore(Restoration::Begin { id: id.to_owned(), index: 90 });
    let rows = |id: &str, number| {
        Intent::Restore(Restoration::Rows(Part { id: id.to_owned(), number, rows: Vec::new() }))
    };
    world.ok(begin("a"));
    assert_eq!(world.state.index(), 90, "later changes must be newer than the snapshot");
    world.ok(rows("a", 1));
    assert!(world.state.job(&key("web")).is_some());
    world.refused(rows("a", 3));
    world.ok(begin("b"));
    world.refused(rows("a", 2));
    world.refused(Intent::Restore(Restoration::End { id: "b".into(), parts: 2 }));
    world.ok(Intent::Restore(Restoration::Forget));
    world.refused(Intent::Restore(Restoration::End { id: "b".into(), parts: 1 }));
    assert!(world.state.job(&key("web")).is_some() && world.state.restoration.is_empty());
}
