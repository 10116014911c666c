//! The steps of the state machine that keep the placed instances of services current.
//! Pure: no I/O, clock or randomness.

use stead_model::{MonotonicTime, Nanos};

use super::{Action, Inputs, State};
use crate::discovery::placed::PlacedServices;
use crate::template::placed::{PlacedCache, Read};

/// Time after a resumed start for which the catalog may still have the health from before a reboot.
const STALE_HEALTH_WINDOW: Nanos = Nanos::from_secs(30);

/// The first start of a task under a new agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resumption {
    None,
    Expected,
    At(MonotonicTime),
}

impl State {
    pub(in crate::template) fn placed(&self) -> &PlacedCache {
        &self.placed
    }

    pub(in crate::template) fn set_remote_consul(&mut self, is_remote: bool) {
        self.placed.is_remote = is_remote;
    }

    /// Returns the reads that have a query of the live data.
    fn watched_reads(&self) -> Vec<Read> {
        let native = self.queried.iter().cloned().map(Read::Native);
        native.chain(self.cache.external.queries().cloned().map(Read::External)).collect()
    }

    /// Stores a result, and renews its query.
    pub(super) fn on_placed(
        &mut self,
        read: Read,
        result: Option<PlacedServices>,
        inputs: &Inputs,
        out: &mut Vec<Action>,
    ) {
        if !self.watched_reads().contains(&read) {
            self.placed.remove(&read);
        } else if self.placed.insert(&read, result.clone(), &self.templates) {
            out.push(Action::QueryPlaced { read, was_refused: result.is_none(), known: result });
            self.refresh(inputs, out);
        }
    }

    /// Begins the missing queries, and updates the view.
    pub(super) fn update_placed(&mut self, now: MonotonicTime, out: &mut Vec<Action>) {
        if self.is_starting && self.resumption == Resumption::Expected {
            self.resumption = Resumption::At(now);
        }
        let is_starting = self.is_starting
            || matches!(self.resumption, Resumption::At(at) if now.since(at) < STALE_HEALTH_WINDOW);
        for read in self.watched_reads() {
            if read.query(&self.alloc.namespace).is_some()
                && self.placed.watch(&read, &self.cache, &self.templates, is_starting)
            {
                out.push(Action::QueryPlaced { read, was_refused: false, known: None });
            }
        }
        self.placed.update(&self.cache);
    }
}
