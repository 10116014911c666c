//! A project as it runs: each service is a task of the project's job.

use stead_compose::convert::Options;
use stead_model::Job;
use stead_view::Allocation;

use super::stack;
use crate::client::Client;
use crate::exit::Failure;
use crate::resolve::JobRef;

/// Fails unless the project exists and has all `wanted` services.
pub(super) async fn require(
    client: &Client,
    job: &JobRef,
    wanted: &[String],
) -> Result<(), Failure> {
    let Some(stored) = stack::read_job(client, job).await? else {
        return Err(Failure::new(format!("App \"{}\" is not running", job.id))
            .hint("start it with `stead compose up`"));
    };
    let known: Vec<&str> = services(&stored).map(String::as_str).collect();
    match wanted.iter().find(|name| !known.contains(&name.as_str())) {
        Some(name) => Err(Failure::new(format!("App \"{}\" has no service \"{name}\"", stored.id))
            .hint(format!("its services are {}", known.join(", ")))),
        None => Ok(()),
    }
}

/// Returns the flags that select the domains and public ports of `options`, if it has any.
pub(super) fn exposure_flags(options: &Options) -> Option<String> {
    let domains = options.domains.iter().map(|domain| format!("-domain {domain}"));
    let public = options.public.iter().map(|ports| format!("-public {ports}"));
    Some(domains.chain(public).collect::<Vec<_>>().join(" ")).filter(|flags| !flags.is_empty())
}

/// Returns the names of the services.
pub(super) fn services(stored: &Job) -> impl Iterator<Item = &String> {
    stack::tasks(stored).map(|(_, task)| &task.name)
}

/// Returns the name of a service's instance, which counts from 1 as in Compose: `web-1`.
pub(super) fn instance_name(alloc: &Allocation, task: &str) -> String {
    let index = alloc.name.rsplit('[').next().and_then(|rest| rest.strip_suffix(']'));
    let index: u64 = index.and_then(|index| index.parse().ok()).unwrap_or(0);
    format!("{task}-{}", index.saturating_add(1))
}
