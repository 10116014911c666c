//! The requests behind `PUT /v1/client/moves/replica?set=&ticket=`.
//!
//! - With `read=N`, the response is one message of the node's worker: batch N, or the end of its
//!   command. It is empty if the worker needs more time.
//! - With `write=N`, the body is batch N for the node's worker.
//! - Otherwise the body is a [`Call`], and the response is JSON.
//!
//! The ticket identifies a pass. After `Begin` or `Open`, a node rejects the requests of other passes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_backup::images::Tag;
use stead_image::Digest;
use stead_model::NodeId;

use super::roots::Root;
use crate::feature::journal::Item;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// Checks the source's items, and returns their [`Roots`].
    Identify {
        items: Vec<Item>,
    },
    /// Begins a pass on the standby, and returns its [`Standing`].
    Begin {
        epoch: u64,
        items: Vec<Item>,
        roots: Roots,
    },
    /// Begins a pass on the source. Returns whether it can continue at the standby's position.
    Open {
        items: Vec<Item>,
        standing: Standing,
    },
    /// Starts a new stream on the source, and returns the size of each item.
    Follow,
    /// Starts a new stream on the standby, and the listing of its copy.
    List {
        sizes: Vec<u64>,
    },
    /// Starts comparing the source while its tasks run.
    Scan,
    /// Compares the source while its tasks are frozen, and returns the duration of the pause.
    Cut,
    /// Checks the source's items again, and returns their [`Roots`].
    Confirm,
    /// Makes all batches of the stream a part of the copy.
    Commit {
        batches: u64,
        copy: StandbyCopy,
        roots: Roots,
    },
    Describe,
    CheckPromotion,
    Promote {
        operation: String,
    },
    Discard {
        keep: bool,
    },
    /// Returns whether the node has a complete copy afterwards.
    Demote(Demotion),
}

/// The request to turn the data of a former source into its copy.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Demotion {
    /// The failover, which owns the hold on the data.
    pub operation: String,
    /// The `target_path` of each item has its data.
    pub copy: StandbyCopy,
    /// Those of the new source.
    pub roots: Roots,
    pub original: Original,
}

/// The need for the data in its place, from where it goes to the trash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Original {
    /// It has writes that no other node has.
    Required,
    /// It stays if the disk has the space for both.
    Wanted,
    Unwanted,
}

/// By name of the item.
pub(crate) type Roots = BTreeMap<String, Root>;

/// A position in the batches of one worker of the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The ticket of the pass that started the worker.
    pub stream: String,
    pub batches: u64,
}

/// The state of the standby at the start of a pass.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Standing {
    pub position: Option<Position>,
    /// Those of the source at the instant of the copy.
    pub roots: Roots,
}

/// A complete copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StandbyCopy {
    pub epoch: u64,
    pub source: NodeId,
    pub items: Vec<Item>,
    /// The label of the pass that committed it.
    pub label: Value,
    /// Its approximate disk space.
    pub bytes: u64,
    /// The builds that wrote it. They get their tags when the copy is applied.
    #[serde(default)]
    pub images: Vec<(Tag, Digest)>,
}
