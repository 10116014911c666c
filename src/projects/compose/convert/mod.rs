//! Converts a Compose project to a job file and variables.
//!
//! A project is one job, and each service is a group with one task. Services with
//! `network_mode: service:NAME` are further tasks in the group of `NAME`. Nothing that belongs to
//! one service is at the job's level, so a change replaces only that service. The `meta` keys of
//! [`stead_model::project`] provide the behaviour that a Nomad job lacks.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod addresses;
mod cgroup;
mod container;
mod files;
mod group;
mod guards;
mod hcl;
pub(crate) mod isolation;
mod lifecycle;
mod maintenance;
pub(crate) mod mounts;
pub(crate) mod network;
mod options;
mod output;
mod ports;
pub(crate) mod routes;
mod services;
#[doc(hidden)]
pub mod socket;
mod task;
pub(crate) mod user_namespace;
mod values;

use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) use maintenance::HOLD_RISKS;
pub use mounts::anonymous_volumes;
pub(crate) use mounts::derived_name;
pub use mounts::mounts_of;
#[doc(hidden)]
pub use options::DOMAINS_META;
pub use options::{Domain, Options, PublicPort};
pub use output::{Access, Conversion, PublishedPort};
pub(crate) use routes::needs_image_port;
use stead_model::Nanos;
use stead_model::project::PROJECT_META;
pub(crate) use values::has_hidden_literals;
pub use values::{DIGEST_META, SALT_ITEM, values_digest};

use self::hcl::{Block, Template};
use crate::project::Service;
use crate::{Diagnostic, Location, Project};

/// Returns the start of the paths of a project's variables.
pub fn variable_prefix(project: &str) -> String {
    format!("nomad/jobs/{project}/")
}

/// Converts a project. If it cannot run, fails with the errors and the warnings.
pub fn convert(project: &Project, options: &Options) -> Result<Conversion, Vec<Diagnostic>> {
    convert_hiding(project, options, &|_| false)
}

/// Like [`convert`]. In the groups that `hides` selects, text of the Compose file that can be a
/// password also goes to the variables.
pub(crate) fn convert_hiding(
    project: &Project,
    options: &Options,
    hides: &dyn Fn(&str) -> bool,
) -> Result<Conversion, Vec<Diagnostic>> {
    let out = Conversion { job_id: project.name.clone(), ..Conversion::default() };
    let mut cx = Context { project, options, hides, out, covered: BTreeSet::new() };
    cx.check_options();
    isolation::report(&mut cx);
    addresses::report(&mut cx);
    let mut job = job_block(&mut cx);
    for block in group::convert_all(&mut cx) {
        job.push(block);
    }
    ports::report(&mut cx);
    guards::report(&mut cx);
    let mut out = cx.out;
    out.diagnostics.sort();
    out.diagnostics.dedup();
    if out.diagnostics.iter().any(Diagnostic::is_error) {
        return Err(out.diagnostics);
    }
    out.text = header(project, &out) + &job.render();
    Ok(out)
}

/// The input, and the output so far.
struct Context<'a> {
    project: &'a Project,
    options: &'a Options,
    hides: &'a dyn Fn(&str) -> bool,
    out: Conversion,
    /// The services to which a route may lead.
    covered: BTreeSet<String>,
}

impl Context<'_> {
    fn warn(&mut self, location: &Location, message: impl Into<String>, hint: &str) {
        self.out.diagnostics.push(Diagnostic::warning(location, message).with_hint(hint));
    }

    fn error(&mut self, location: &Location, message: impl Into<String>, hint: &str) {
        self.out.diagnostics.push(Diagnostic::error(location, message).with_hint(hint));
    }

    /// Records that `service` needs an agent setting.
    fn need(&mut self, service: &Service, setting: &str) {
        self.out.settings.entry(setting.to_owned()).or_default().insert(service.name.clone());
    }

    /// Like [`Self::need`], for a setting of the container driver.
    fn need_of_driver(&mut self, service: &Service, setting: &str) {
        self.need(service, &format!("plugin \"docker\" {{ config {{ {setting} }} }}"));
    }

    fn check_options(&mut self) {
        let (project, options) = (self.project, self.options);
        let names: Vec<&str> = project.services.iter().map(|one| one.name.as_str()).collect();
        if names.is_empty() {
            let hint = "add a service, or enable a profile with `-profile`";
            self.error(&Location::default(), "the project has no service to run", hint);
        }
        let domains = options.domains.iter().map(|domain| ("-domain", &domain.service));
        let public =
            options.public.iter().filter_map(|one| Some(("-public", one.service.as_ref()?)));
        for (flag, name) in
            domains.chain(public).filter(|(_, name)| project.service(name).is_none())
        {
            let message = format!("`{flag}` names `{name}`, which is not an enabled service");
            self.error(&Location::default(), message, &format!("use one of {}", names.join(", ")));
        }
    }
}

fn job_block(cx: &mut Context<'_>) -> Block {
    let (project, options) = (cx.project, cx.options);
    let mut job = Block::labelled("job", &project.name);
    job.set_some("namespace", options.namespace.as_deref());
    job.comment("Keeps the names of the services within the project, and applies `memory_max`.");
    let mut meta = vec![(PROJECT_META.to_owned(), project.name.as_str().into())];
    meta.extend(isolation::job_meta(project));
    meta.extend(user_namespace::job_meta(cx));
    meta.extend(maintenance::standby_meta(cx));
    meta.extend(maintenance::policy_meta(cx));
    job.push(Block::map("meta", meta));
    if let Some(node) = &options.node {
        job.comment("The services reach each other over the bridge of one node.");
        job.nest("constraint", |pin| {
            pin.set("attribute", Template::default().reference("node.unique.id"));
            pin.set("value", node.as_str());
        });
    }
    job.comment("As in Compose, a service is restarted in place and never moved.");
    job.nest("reschedule", |policy| {
        policy.set("attempts", 0_u64).set("unlimited", false);
    });
    job
}

fn header(project: &Project, out: &Conversion) -> String {
    let mut lines = vec![
        format!("Converted from {} by `stead compose`.", project.files.join(", ")),
        "The services must run on one node. In a cluster, that needs a `constraint`.".to_owned(),
    ];
    if !out.variables.is_empty() {
        lines.extend([String::new(), "The job reads these variables:".to_owned()]);
        lines.extend(out.variables.keys().map(|path| format!("  {path}")));
    }
    for (setting, services) in &out.settings {
        let services: Vec<&str> = services.iter().map(String::as_str).collect();
        let intro = format!("For {}, the agent's configuration needs:", services.join(", "));
        lines.extend([String::new(), intro, format!("  {setting}")]);
    }
    lines.iter().map(|line| hcl::comment("", line)).chain(["\n".to_owned()]).collect()
}

/// Formats a duration without the units that are zero, such as `5m`.
fn duration(time: Duration) -> String {
    const MAX: Duration = Duration::from_hours(365 * 24);
    let nanos = i64::try_from(time.min(MAX).as_nanos()).unwrap_or_default();
    stead_model::duration::format(Nanos(nanos)).replace("m0s", "m").replace("h0m", "h")
}

#[cfg(test)]
mod tests;
