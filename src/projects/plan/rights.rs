//! The access to the host that a service gains.
//!
//! Pure: no I/O, clock or randomness.

use std::path::{Component, Path};

use stead_inventory::system::is_system;
use stead_model::bind_mount::{BindMount, bind_mounts};
use stead_model::user_namespace::{Decision, decide};
use stead_model::{Job, grant, isolation, project};

use crate::data::HARMLESS;
use crate::service::Service;

fn binds(service: Service<'_>) -> impl Iterator<Item = BindMount<'_>> {
    service
        .task
        .config
        .iter()
        .flat_map(bind_mounts)
        .filter(move |it| grant::is_host_path(service.task, it.source))
}

/// Describes the rights that `service` did not have in the `old` job. If `is_strict`, these include
/// the requests of that job which are granted only now.
pub(crate) fn gained(old: &Job, service: Service<'_>, is_strict: bool) -> Vec<String> {
    let former = service.find_in(old);
    let is_new = |right: &str| {
        is_strict
            && grant::has(service.task, right)
            && former.is_some_and(|it| !grant::has(it.task, right))
    };
    let mut before = former.map(|it| grant::privileges(it.task)).unwrap_or_default();
    before.retain(|_, right| !right.as_deref().is_some_and(is_new));
    if before.contains_key(grant::ALL_PRIVILEGES) {
        return Vec::new();
    }
    let mut found: Vec<_> =
        grant::privileges(service.task).into_keys().filter(|it| !before.contains_key(it)).collect();
    if isolation::is_isolated(old)
        && !isolation::is_isolated(service.job)
        && grant::has(service.task, grant::RAW_SOCKETS)
    {
        found.push("the capability NET_RAW among other jobs".to_owned());
    }
    for bind in binds(service) {
        let path = Path::new(bind.source);
        // The services of an app share its data, but not the paths of the system.
        let holders = former.into_iter().chain(Service::all(old).filter(|_| !is_system(path)));
        let granted = holders.flat_map(binds).filter(|it| bind.read_only || !it.read_only);
        let mut granted =
            granted.map(|it| it.source).chain(HARMLESS).chain(project::directory(service.job));
        let is_inside = |rest: &Path| rest.components().all(|it| it != Component::ParentDir);
        if !granted.any(|it| path.strip_prefix(it).is_ok_and(is_inside)) {
            let access = if bind.read_only { "read" } else { "write" };
            found.push(format!("{access} access to the host path {}", bind.source));
        }
    }
    found
}

/// Whether `service` had a user namespace in the `old` job, and has none now.
pub(crate) fn loses_user_namespace(old: &Job, service: Service<'_>) -> bool {
    let of = |it: Service<'_>| decide(it.job, it.group, it.task);
    service.find_in(old).map(of).as_ref().is_some_and(Decision::is_requested)
        && !of(service).is_requested()
}
