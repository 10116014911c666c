//! Tests of the decisions about backups, through the crate's public interface.

mod manifest;
mod retention;
mod schedule;
mod selection;

use stead_backup::manifest::{Item, Kind, Status};

fn item(kind: Kind, name: &str, node: &str, status: Status) -> Item {
    Item { kind, name: name.into(), node_name: node.into(), status, ..Item::default() }
}
