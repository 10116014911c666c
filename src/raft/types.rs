//! What openraft is told of us: our commands, our answers, our servers.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use serde::{Deserialize, Serialize};

use crate::model::Index;
use crate::state::{Command, Reply, State};

openraft::declare_raft_types!(
    pub Types: D = Batch, R = Answers, NodeId = u64, Node = Member
);

pub(super) type Entry = EntryOf<Types>;
pub(super) type LogId = LogIdOf<Types>;
pub(super) type Vote = VoteOf<Types>;
pub(super) type StoredMembership = StoredMembershipOf<Types>;
pub(super) type SnapshotMeta = SnapshotMetaOf<Types>;
pub(super) type Snapshot = SnapshotOf<Types, Arc<State>>;
pub(super) type Membership = openraft::Membership<u64, Member>;
pub(super) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(super) type Openraft = openraft::Raft<Types, super::machine::Machine>;

/// A server, as the members of a cluster know it. Its identity is a number of its own, never its address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Its name, for people.
    pub name: String,
    /// Where other servers reach it.
    pub address: String,
    /// Where its HTTP API is.
    pub http_address: String,
    /// The version of its binary.
    pub version: String,
    /// Whether its configuration wants access control.
    pub has_acl: bool,
}

/// Commands that become one entry of the log. Shared between the cache, the writer and the state machine.
#[derive(Clone)]
pub struct Batch(Arc<Inner>);

struct Inner {
    /// Until they are applied. The log and the other servers need only the text.
    commands: Mutex<Option<Vec<Command>>>,
    text: String,
}

impl Batch {
    /// A batch of commands and their texts in the log; the texts may be left out where nothing is written.
    pub(super) fn new(commands: Vec<Command>, texts: &[String]) -> Self {
        let length = texts.iter().map(|text| text.len() + 1).sum::<usize>() + 1;
        let mut text = String::with_capacity(length);
        for (at, one) in texts.iter().enumerate() {
            text.push(if at == 0 { '[' } else { ',' });
            text.push_str(one);
        }
        text.push(']');
        Self(Arc::new(Inner { commands: Mutex::new(Some(commands)), text }))
    }

    /// A batch as the log has it.
    pub(super) fn parse(text: String) -> Result<Self, serde_json::Error> {
        let commands = commands_of(&text)?;
        Ok(Self(Arc::new(Inner { commands: Mutex::new(Some(commands)), text })))
    }

    /// The commands, for the state machine: they are freed while the processor still has them at hand. A second time they are
    /// read from the text; a log without texts ends with its state machine, and has no second time.
    pub(super) fn take_commands(&self) -> Result<Vec<Command>, serde_json::Error> {
        let kept = self.0.commands.lock().unwrap_or_else(PoisonError::into_inner).take();
        kept.map_or_else(|| commands_of(self.text()), Ok)
    }

    /// The text in the log: an array of commands.
    pub(super) fn text(&self) -> &str {
        &self.0.text
    }
}

fn commands_of(text: &str) -> Result<Vec<Command>, serde_json::Error> {
    // As bytes, as requests are read: the reader of every noun is compiled once.
    serde_json::from_slice(text.as_bytes())
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "commands of {} bytes", self.0.text.len())
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "commands of {} bytes", self.0.text.len())
    }
}

/// What became of each command of a batch, and the state's index afterwards.
#[derive(Debug, Clone, Default)]
pub struct Answers(pub(super) Vec<(Index, Reply)>);
