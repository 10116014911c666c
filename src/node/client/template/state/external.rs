//! The steps of the state machine that concern Consul and Vault.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::AllocId;
use stead_template::ExternalQuery;

use super::{Action, Inputs, State};
use crate::template::external_cache::{self, ExternalResult};

impl State {
    /// Stores the results and renews their queries. Results that arrive together cause one refresh.
    pub(super) fn on_external_results(
        &mut self,
        results: Vec<ExternalResult>,
        inputs: &Inputs,
        out: &mut Vec<Action>,
    ) {
        // A dead task must not acquire new leases.
        let is_over = inputs.is_dead && !self.is_starting;
        let mut has_changed = false;
        for response in results {
            let query = &response.request.query;
            if is_over || !self.external_reads.contains_key(query) {
                self.cache.external.remove(query);
                continue;
            }
            let retry = self.settings.retry_of(query);
            let (next, is_new) =
                self.cache.external.insert(response, |failures| retry.is_exhausted(failures));

            out.push(Action::QueryExternal(next));
            has_changed |= is_new;
        }
        if has_changed {
            self.refresh(inputs, out);
        }
    }

    /// Returns the queries of the last render pass that are not watched yet, each with whether the
    /// job itself makes it.
    pub(super) fn new_external_queries(&self) -> Vec<(ExternalQuery, bool)> {
        let new =
            self.external_reads.iter().filter(|(query, _)| !self.cache.external.is_watched(query));
        new.map(|(query, is_from_job)| (query.clone(), *is_from_job)).collect()
    }

    /// Returns the allocations behind all service instances that the templates read.
    pub(in crate::template) fn instances(&self) -> BTreeSet<AllocId> {
        let mut all = self.cache.instances();
        let external =
            self.external_reads.keys().filter_map(|query| self.cache.external.data(query));
        all.extend(external.flat_map(|data| external_cache::instances(data)));
        all.extend(self.placed.instances());
        all
    }
}
