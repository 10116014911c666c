//! Publishes the status of an allocation to the servers and to local watchers.

use std::sync::Arc;

use stead_model::{Allocation, ClientStatus, container, job_meta};

use super::{CleanupState, Runner};
use crate::alloc::handle::AllocSnapshot;
use crate::alloc::status;

impl Runner {
    /// Builds the status update for the servers.
    fn status_update(&self) -> Allocation {
        let mut states = self.task_states();
        self.add_health(&mut states);
        let (client_status, description) = status::reported(&states, &self.row);
        let is_kept = self.keeps_containers() && !self.lifecycle.is_stopping() && !self.row.ended;
        let (client_status, client_description) = match container::summary(&states)
            .filter(|_| is_kept)
        {
            Some(state) => (ClientStatus::Running, format!("{}{state}", container::SUMMARY_PREFIX)),
            None => (client_status, description.to_owned()),
        };
        let alloc = &self.row.alloc;
        Allocation {
            client_status,
            client_description,
            task_states: states,
            deployment_status: self.row.health.clone(),
            deployment_id: alloc.deployment_id.clone(),
            network_status: self.sandbox.borrow().status.clone(),
            services: self.row.services.clone(),
            service_details: self.services.details(&self.row.services),
            handover: self.reported_handover(),
            ..alloc.bare()
        }
    }

    /// Signals a new version of any allocation, and any change of an app that may sleep.
    fn notify_sleep(&self, before: &AllocSnapshot) {
        let alloc = &self.row.alloc;
        let is_app = alloc.job.as_ref().is_some_and(|job| job_meta::sleep_after(job).is_set());
        if !Arc::ptr_eq(&before.alloc, alloc) || (is_app && before.reported != self.last_reported) {
            self.client.sleep.notify(is_app);
        }
    }

    pub(super) fn publish(&mut self) {
        self.update_registrations();
        self.publish_to_consul();
        self.publish_to_project();
        let status_update = self.status_update();
        if self.last_reported.as_deref() != Some(&status_update)
            && self.cleanup != CleanupState::Finished
        {
            self.last_reported = Some(Arc::new(status_update.clone()));
            self.updates.put(status_update);
        }
        let snapshot = AllocSnapshot {
            alloc: Arc::clone(&self.row.alloc),
            reported: self.last_reported.clone(),
            cluster: Arc::clone(&self.row.cluster),
            ended: self.row.ended,
            stopping: self.lifecycle.is_stopping() || self.row.ended,
            gone: self.cleanup == CleanupState::Finished,
            has_switched: self.handover.has_switched(),
            checks: self.services.results(),
        };
        let now = (snapshot.ended, snapshot.gone, snapshot.has_switched);
        let before = self.out.send_replace(snapshot);
        self.notify_sleep(&before);
        if now != (before.ended, before.gone, before.has_switched) {
            self.changed.notify_one();
            self.client.crowd_changed.notify_one();
        }
    }
}
