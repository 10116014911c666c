//! Renders a task's templates in a dry run, without writing them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use stead_driver::TaskDirs;
use stead_model::task::Template;
use stead_model::{Allocation, TaskGroup};
use stead_sys::error::ErrorKind;
use stead_template::{Dependency, ExternalData, ExternalQuery};

use super::data_cache::{self, DataCache, TaskDataSource};
use super::external_cache::ExternalResult;
use super::placed::{PlacedCache, Read};
use super::render::{RenderContext, RenderPass};
use crate::alloc::registration::RegistrationContext;
use crate::context;
use crate::dry_run::{DryRun, Found, Lookup};
use crate::task::prepare::TaskRef;
use crate::upstream::{TaskIdentity, UpstreamError, WatchResult};
use crate::workload::TaskCredentials;

/// The output of a missing field.
const NO_VALUE: &str = "<no value>";

/// The results of all templates.
#[derive(Default)]
pub(crate) struct Rendered {
    pub environment: Vec<(String, String)>,
    /// The host path and the mode of each file.
    pub files: Vec<(PathBuf, u32)>,
}

/// Returns `None` unless all templates can be rendered.
pub(crate) fn render(
    run: &mut DryRun<'_>,
    services: RegistrationContext<'_>,
    environment: &BTreeMap<String, String>,
    dirs: &TaskDirs,
    credentials: &TaskCredentials,
) -> Option<Rendered> {
    let (client, TaskRef { alloc, task, .. }) = (run.client, run.task_ref);
    let (written, placed) = (BTreeMap::new(), PlacedCache::default());
    let render = |templates: &[Template], cache: &DataCache| {
        let (region, node, settings) = (services.region, services.node, &client.templates);
        let context = RenderContext {
            source: TaskDataSource {
                cache,
                placed: &placed,
                reloads: false,
                environment,
                dirs,
                region,
                node,
                settings,
            },
            alloc,
            task: &task.name,
            now: context::now(),
            written: &written,
            denied: &client.settings.denied_functions,
            credentials,
            safe_defaults: client.safe_defaults,
        };
        RenderPass::render(templates.iter().enumerate(), &context)
    };
    let mut cache = DataCache::default();
    let mut pass = render(&task.templates, &cache);
    while fill(run, services, &pass, &mut cache) {
        pass = render(&task.templates, &cache);
    }
    if !run.report.lookups.is_empty() {
        return None;
    }
    if let Some(error) = pass.error_message() {
        // Without a stale template, the pass has exceeded a limit of the whole task.
        let mut is_explained = false;
        for template in task.templates.iter().filter(|_| !pass.stale.is_empty()) {
            is_explained |=
                explain(run, template, &render(std::slice::from_ref(template), &cache), &cache);
        }
        if !is_explained {
            run.problem(error);
        }
        return None;
    }
    let strict = |it: &Template| Template { err_missing_key: true, ..it.clone() };
    let failures = render(&task.templates.iter().map(strict).collect::<Vec<_>>(), &cache).failures;
    for failure in failures {
        run.unverified(format!(
            "a template reads a missing field, which may be optional: {failure}"
        ));
    }
    let mut rendered = Rendered::default();
    for file in pass.files {
        if run.arrival.is_none() && String::from_utf8_lossy(&file.bytes).contains(NO_VALUE) {
            run.problem(format!(
                "template {:?} prints `{NO_VALUE}` for a missing field",
                file.template_dest
            ));
        }
        rendered.environment.extend(file.environment);
        rendered.files.push((file.location.base.join(file.location.path), file.permissions.mode));
    }
    Some(rendered)
}

/// Adds the results of the lookups of `pass`. Returns whether any is new.
fn fill(
    run: &mut DryRun<'_>,
    services: RegistrationContext<'_>,
    pass: &RenderPass,
    cache: &mut DataCache,
) -> bool {
    let (client, TaskRef { alloc, task, .. }, mut is_new) = (run.client, run.task_ref, false);
    for dependency in &pass.reads {
        let is_from_job = pass.embedded_reads.contains(dependency);
        let by = TaskIdentity { alloc: alloc.id.clone(), task: task.name.clone(), is_from_job };
        let query =
            data_cache::query_for(dependency, &by, &alloc.namespace, &client.settings.region);
        let query = query.filter(|_| !cache.contains(dependency));
        let result = match query.and_then(|query| run.look_up(Lookup::Native(query))) {
            Some(Found::Native(result)) => Ok(with_own(*result, dependency, services)),
            Some(Found::Refused(reason)) => Err(reason),
            Some(Found::Consul(_) | Found::Vault(_)) | None => continue,
        };
        is_new |= cache.insert(dependency.clone(), result);
    }
    for (query, is_from_job) in &pass.external_reads {
        let lookup = match query {
            _ if cache.external.is_watched(query) => continue,
            ExternalQuery::Consul(request) => Lookup::Consul(request.clone()),
            ExternalQuery::Vault(query) => Lookup::Vault(query.clone(), *is_from_job),
        };
        let result = match run.look_up(lookup) {
            Some(Found::Consul(response)) => Ok((1, ExternalData::Consul(*response))),
            Some(Found::Vault(response)) => Ok((1, ExternalData::Vault(response))),
            Some(Found::Refused(reason)) => Err(UpstreamError { kind: ErrorKind::Denied, reason }),
            Some(Found::Native(_)) | None => continue,
        };
        let request = cache.external.watch(query.clone(), *is_from_job);
        cache.external.insert(ExternalResult { request, result }, |_| false);
        is_new = true;
    }
    is_new
}

/// Adds the instances of the planned allocation itself, which its templates list from the start.
fn with_own(
    mut result: WatchResult,
    dependency: &Dependency,
    own: RegistrationContext<'_>,
) -> WatchResult {
    if let WatchResult::Service(all) = &mut result
        && let Some(query) = Read::Native(dependency.clone()).query(&own.alloc.namespace)
    {
        let alloc = Allocation { network_status: own.inside.cloned(), ..own.alloc.clone() };
        all.retain(|it| it.alloc_id != alloc.id);
        all.extend(query.resolve(&alloc.into(), own.node).service_registrations());
    }
    result
}

/// Reports why `template` was not rendered in `pass`. Returns false if it was.
fn explain(
    run: &mut DryRun<'_>,
    template: &Template,
    pass: &RenderPass,
    cache: &DataCache,
) -> bool {
    let Some(error) = pass.error_message() else { return false };
    let text = format!("template {:?}: {error}", template.dest_path);
    let job = run.task_ref.job;
    let is_of_job = |name: &String| {
        let mut services = job.task_groups.iter().flat_map(TaskGroup::all_services);
        services.any(|it| {
            [')', '|'].iter().any(|end| name.contains(&format!("service({}{end}", it.name)))
        })
    };
    let needs_server = pass.external_reads.keys().any(|query| !cache.external.is_watched(query));
    let reads_file = pass.reads.iter().any(|it| matches!(it, Dependency::File(_)));
    // The services of a lost node return only with its failover.
    let namespace = &job.namespace;
    let reads_services =
        pass.reads.iter().any(|it| Read::Native(it.clone()).query(namespace).is_some())
            || pass.external_reads.keys().any(|it| matches!(it, ExternalQuery::Consul(_)));
    if (needs_server && pass.cause.is_none()) || (reads_services && run.arrival.is_some()) {
        run.unverified(format!("template {:?} was not rendered", template.dest_path));
    } else if !pass.missing.is_empty() && pass.missing.iter().all(is_of_job) {
        run.unverified(format!("another task of the job must become healthy first: {text}"));
    } else if pass.missing.is_empty() && reads_file {
        run.unverified(format!("the task's files do not exist yet: {text}"));
    } else if pass.missing.is_empty() && !template.source_path.is_empty() {
        run.absent_file(&text);
    } else {
        run.problem(text);
    }
    true
}
