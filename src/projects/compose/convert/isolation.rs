//! Converts `x-stead-isolate` and `internal` to the keys of [`stead_model::isolation`].

use stead_model::isolation::{CLOSE_HINT, INTERNAL_META, ISOLATION_META};

use super::Context;
use super::hcl::Value;
use crate::project::Service;
use crate::{Location, Project};

/// Top-level key of the Compose file. `deploy` sets it to null for a project from 0.2.0.
pub(crate) const KEY: &str = "x-stead-isolate";

/// Returns whether the project is isolated, or `None` if it keeps the access that 0.2.0 gave it.
pub(crate) fn choice(project: &Project) -> Option<bool> {
    project.extensions.get(KEY).map_or(Some(true), |key| key.value.as_bool())
}

pub(super) fn job_meta(project: &Project) -> Option<(String, Value)> {
    choice(project).map(|choice| (ISOLATION_META.to_owned(), choice.to_string().into()))
}

/// One network that is not internal gives a service a way out.
pub(super) fn group_meta(project: &Project, service: &Service) -> Option<(String, Value)> {
    let is_internal = |key: &String| project.networks.get(key).is_some_and(|it| it.internal);
    let is_closed = !service.networks.is_empty() && service.networks.keys().all(is_internal);
    (is_closed && choice(project) == Some(true)).then(|| (INTERNAL_META.to_owned(), "true".into()))
}

/// Reports the isolation that the project does not get.
pub(super) fn report(cx: &mut Context<'_>) {
    let project = cx.project;
    if choice(project).is_none() {
        let message = "this app is not isolated: other containers can reach its unpublished ports";
        cx.warn(&Location::default(), message, CLOSE_HINT);
    }
    if choice(project) != Some(true) {
        for network in project.networks.values().filter(|network| network.internal) {
            let message = "`internal` has no effect in an app that is not isolated";
            cx.warn(&network.location, message, "set `x-stead-isolate: true` at the top level");
        }
    }
}
