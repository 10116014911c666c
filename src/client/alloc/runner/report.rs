//! Publishes the status of an allocation to the servers and to local watchers.

use std::sync::Arc;

use stead_model::Allocation;

use super::{Remains, Runner};
use crate::alloc::handle::View;
use crate::alloc::status;

impl Runner {
    /// Builds the status update for the servers.
    fn told(&self) -> Allocation {
        let states = self.task_states();
        let (client_status, description) = status::told(&states, &self.row);
        let alloc = &self.row.alloc;
        Allocation {
            client_status,
            client_description: description.to_owned(),
            task_states: states,
            deployment_status: self.row.health.clone(),
            deployment_id: alloc.deployment_id.clone(),
            network_status: self.attached.borrow().status.clone(),
            services: self.row.services.clone(),
            ..alloc.bare()
        }
    }

    pub(super) fn publish(&mut self) {
        self.list_services();
        let told = self.told();
        let view = View {
            alloc: Arc::clone(&self.row.alloc),
            cluster: Arc::clone(&self.row.cluster),
            ended: self.row.ended,
            stopping: self.life.is_stopping() || self.row.ended,
            gone: self.remains == Remains::Nothing,
            checks: self.services.found(),
        };
        if self.told.as_ref() != Some(&told) && self.remains != Remains::Nothing {
            self.told = Some(told.clone());
            self.board.put(told);
        }
        let now = (view.ended, view.gone);
        let before = self.out.send_replace(view);
        if now != (before.ended, before.gone) {
            self.changed.notify_one();
            self.site.crowd_changed.notify_one();
        }
    }
}
