//! The steps of the state machine that keep a restart from causing another one.
//! Pure: no I/O, clock or randomness.

use stead_model::Registration;
use stead_model::task::Template;

use super::{Action, Inputs, State};
use crate::template::cycle;
use crate::template::held::{Cause, HeldServices, OwnServices};

/// The view for templates that restart the task, and the cause of its unwritten changes.
#[derive(Debug, Default)]
pub(super) struct Restarts {
    pub held: HeldServices,
    pub cause: Cause,
    /// Whether an in-place update may have changed the task's own services.
    pub is_updated: bool,
    is_querying: bool,
}

impl State {
    pub(in crate::template) fn held(&self) -> &HeldServices {
        &self.restarts.held
    }

    /// Sets the allocation's services for the next refresh.
    pub(in crate::template) fn set_own_services(&mut self, own: OwnServices) {
        self.restarts.held.own = own;
    }

    pub(super) fn on_dependent(
        &mut self,
        services: Vec<Registration>,
        inputs: &Inputs,
        out: &mut Vec<Action>,
    ) {
        self.restarts.is_querying = false;
        self.restarts.held.dependent = Some(services);
        self.refresh(inputs, out);
        if !self.restarts.is_querying {
            self.restarts.held.dependent = None;
        }
    }

    /// Updates the view, and keeps a query open while it holds an instance of another allocation.
    pub(super) fn update_held(&mut self, out: &mut Vec<Action>) {
        let Restarts { held, cause, is_querying, .. } = &mut self.restarts;
        *cause = held.update(&self.cache).max(*cause);
        if held.holds_others && !std::mem::replace(is_querying, true) {
            out.push(Action::QueryDependent(held.dependent.clone()));
        }
    }

    /// Removes the templates that would restart the task only because of its own services.
    pub(super) fn skip_own_changes(&mut self, changed: &mut Vec<Template>) {
        if self.restarts.cause == Cause::Own && !self.restarts.is_updated {
            changed.retain(|template| !cycle::restarts(template));
        }
        // A change that waits for data, a timer or a retry keeps its cause.
        if self.pass_error.is_none() && self.refresh_at.is_none() {
            self.restarts.cause = Cause::None;
        }
    }
}
