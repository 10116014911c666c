//! Tests of snapshot restore.

use super::*;
use crate::restore::RestoreChunk;
use crate::{RestoreStep, Table};

fn restore(harness: &mut Harness, from: &State, chunk_size: usize) -> Applied {
    let (id, index) = ("a".to_owned(), from.index());
    harness.ok(Operation::Restore(RestoreStep::Begin { id: id.clone(), index }));
    let rows: Vec<_> = from.stored_rows().collect();
    let mut number = 0;
    for rows in rows.chunks(chunk_size) {
        number += 1;
        let part = RestoreChunk { id: id.clone(), number, rows: rows.to_vec() };
        harness.ok(Operation::Restore(RestoreStep::Rows(part)));
    }
    harness.ok(Operation::Restore(RestoreStep::End { id, parts: number as usize + 1 }))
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
fn restored_state_matches_the_snapshot() {
    let mut saved = State::new();
    for command in random_log(600) {
        let index = saved.index() + 1;
        apply(&mut saved, &command, index);
    }
    for chunk_size in [1, 7, 10_000] {
        let mut harness = Harness::new();
        let here = Node { name: "here".into(), ..node("here") };
        harness.ok(Operation::RegisterNode(Box::new(here)));
        harness.register(job("of-before"));
        assert!(restore(&mut harness, &saved, chunk_size).is_replaced);
        assert_eq!(comparable(&harness.state), comparable(&saved));
        assert_eq!(harness.state.node(&"here".into()).unwrap().status, NodeStatus::Ready);
        for node in saved.nodes() {
            let status = harness.state.node(&node.id).unwrap().status;
            assert_eq!(
                status,
                NodeStatus::Initializing,
                "a restored node must not be ready before its first heartbeat"
            );
        }
        assert!(harness.state.job(&key("of-before")).is_none());
        assert!(Table::ALL.iter().all(|t| harness.state.table_index(*t) == harness.state.index()));
    }
}

#[test]
fn restore_replaces_acl_records_and_keeps_the_others() {
    let with_records = |keys: &[&str]| {
        let mut harness = Harness::new();
        for key in keys {
            harness.ok(Operation::PutRow {
                table: crate::records::RECORD_TABLE,
                key: (*key).to_owned(),
                row: serde_json::json!({}),
                check_index: None,
            });
        }
        harness
    };
    let saved = with_records(&["acl/auth-method/old", "acl/one-time-token/used"]);
    let mut harness = with_records(&["acl/binding-rule/new", "acl/one-time-token/new", "other"]);
    restore(&mut harness, &saved.state, 10);
    let rows = harness.state.rows(crate::records::RECORD_TABLE);
    let keys: Vec<String> = rows.map(|(key, _)| key.to_string()).collect();
    assert_eq!(keys, ["acl/auth-method/old", "other"]);
}

#[test]
fn restore_is_atomic_and_restores_do_not_interleave() {
    let mut harness = Harness::new();
    harness.register(job("web"));
    let begin = |id: &str| Operation::Restore(RestoreStep::Begin { id: id.to_owned(), index: 90 });
    let rows = |id: &str, number| {
        Operation::Restore(RestoreStep::Rows(RestoreChunk {
            id: id.to_owned(),
            number,
            rows: Vec::new(),
        }))
    };
    harness.ok(begin("a"));
    assert_eq!(harness.state.index(), 90, "later changes must be newer than the snapshot");
    harness.ok(rows("a", 1));
    assert!(harness.state.job(&key("web")).is_some());
    harness.rejected(rows("a", 3));
    harness.ok(begin("b"));
    harness.rejected(rows("a", 2));
    harness.rejected(Operation::Restore(RestoreStep::End { id: "b".into(), parts: 2 }));
    harness.ok(Operation::Restore(RestoreStep::Forget));
    harness.rejected(Operation::Restore(RestoreStep::End { id: "b".into(), parts: 1 }));
    assert!(harness.state.job(&key("web")).is_some() && harness.state.restore_chunks.is_empty());
}
