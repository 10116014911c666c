//! The plan of one `up`, and its execution.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::endpoint::{ENDPOINT_META, Planned};
use stead_model::reason::{Refusal, WarningKind};
use stead_model::{Job, job_meta};
use stead_view::{JobPlan, WriteResult};

use super::api::{Adapter, Namespace, failed_to, unexpected};
use super::choices::unknown_service;
use super::differences::Diff;
use super::node::Cluster;
use super::remembered::{decode_job, options_of, read_job, record_directory};
use super::starts::{Starts, Target};
use super::variables::{self, Stored, Write};
use super::{
    Api, ApiError, Change, Choices, Error, Request, groups, remarks, routes, safeguards,
    user_namespace,
};
use crate::convert::{Conversion, Domain, Options, variable_prefix};
use crate::diagnostic::inline_hint;
use crate::record::UserNamespaces;
use crate::{Diagnostic, Loaded, Location, Project, convert};

/// The changes that bring a project up. Nothing is changed until [`Plan::apply`].
#[derive(Debug)]
pub struct Plan {
    /// The converted project. Its diagnostics include those of loading and planning.
    pub conversion: Conversion,
    /// The node, domains and public ports in effect.
    pub options: Options,
    /// Name of the project's node.
    pub node_name: Option<String>,
    /// The effect on each service, by task name.
    pub changes: BTreeMap<String, Change>,
    /// The scheduler's dry run.
    pub dry_run: JobPlan,
    targets: BTreeMap<String, Target>,
    namespace: String,
    job: Value,
    /// Whether the job has stored groups that its text does not describe.
    is_merged: bool,
    /// The stored groups that keep passwords in the job.
    unencrypted: BTreeSet<String>,
    pub(super) writes: Vec<Write>,
    pub(super) diff: Diff,
    pub(super) notes: Vec<String>,
}

/// Plans an `up`. Fails if the job's name is taken by a job that is not a project.
pub async fn plan<A: Api>(api: &A, loaded: &Loaded, request: &Request) -> Result<Plan, Error> {
    plan_with_meta(api, loaded, request, &[]).await
}

/// Like [`plan`], and submits the job with these additional `meta` keys.
pub async fn plan_with_meta<A: Api>(
    api: &A,
    loaded: &Loaded,
    request: &Request,
    meta: &[(&str, String)],
) -> Result<Plan, Error> {
    let meta = meta.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    plan_with(api, loaded, request, &Choices { meta, ..Choices::default() }).await
}

/// Returns the ID of the node that a plan would select, which needs the images before the plan.
pub async fn locate<A: Api>(
    api: &A,
    loaded: &Loaded,
    request: &Request,
) -> Result<Option<String>, Error> {
    let project = &loaded.project;
    let last = super::remembered(api, &request.namespace, &project.name).await?;
    let options = options(last.unwrap_or_default(), project, request, &Choices::default())?;
    let conversion = converted(loaded, project, &options)?;
    let api = Namespace::new(api, &request.namespace);
    let mut cluster = Cluster::read(&api, &project.name, options.node).await?;
    cluster.place(&api, project, request, &conversion).await
}

/// Like [`plan`], with further choices.
pub async fn plan_with<A: Api>(
    api: &A,
    loaded: &Loaded,
    request: &Request,
    choices: &Choices,
) -> Result<Plan, Error> {
    if loaded.has_errors() {
        return Err(Error::Invalid(loaded.diagnostics.clone()));
    }
    let plan = Box::pin(derive(api, loaded, request, choices, &BTreeSet::new())).await?;
    let (mut changed, differences) = (plan.unencrypted.clone(), plan.differences());
    changed.retain(|group| {
        plan.changes_values(group)
            || differences.iter().any(|it| it.starts_with(&format!("{group}.")))
    });
    if changed.is_empty() {
        return Ok(plan);
    }
    Box::pin(derive(api, loaded, request, choices, &changed)).await
}

/// Plans an `up` in which the `changed` groups move their passwords out of the job.
async fn derive<A: Api>(
    api: &A,
    loaded: &Loaded,
    request: &Request,
    choices: &Choices,
    changed: &BTreeSet<String>,
) -> Result<Plan, Error> {
    let scaled = choices.scaled(&loaded.project)?;
    let (api, project) = (Namespace::new(api, &request.namespace), &*scaled);
    let (stored, old) = read_job(&api, &project.name).await?;
    let old = old.as_ref();
    let last = old.map(options_of).transpose()?.unwrap_or_default();
    let project = &*super::isolation::resolve(project, old, request, choices)?;
    let old_domains = last.domains.clone();
    let mut options = options(last, project, request, choices)?;
    let variables = variables::read(&api, &project.name).await?;
    options.stored = variables.iter().map(|(path, it)| (path.clone(), it.items.clone())).collect();
    let mut cluster = Cluster::read(&api, &project.name, options.node.clone()).await?;
    options.node =
        cluster.place(&api, project, request, &converted(loaded, project, &options)?).await?;
    let (mut completed, notes) =
        Box::pin(complete(&api, project, old, &options, &cluster, choices)).await?;
    let support = user_namespace::read(&api, options.node.as_deref()).await?;
    user_namespace::resolve(&mut completed, old, support.as_ref());
    let (project, mut conversion) = (&completed, converted(loaded, &completed, &options)?);
    let unencrypted =
        super::literals::hide(&api, project, &options, &stored, changed, &mut conversion).await?;
    conversion.diagnostics.extend(notes);
    if user_namespace::has_changed(project, old) {
        choices.require_all(request, old, convert::user_namespace::KEY)?;
    }

    let mut job = parse(&api, &conversion).await?;
    let untouched = groups::merge(&mut job, &stored, project, request, choices)?;
    super::isolation::constrain(&mut job, project);
    let new = decode_job(&job).unwrap_or_default();
    let notes = new_notes(&new, old, support.as_ref())?;
    record_directory(&mut job, &stored, request.directory.as_deref());
    record_meta(&mut job, choices);
    let mut writes = writes(&conversion, variables, &untouched);
    if choices.adopts_variables {
        variables::keep_unsalted(&mut writes, &mut job);
    } else {
        check_writes(&writes)?;
    }
    let (dry_run, diff) = dry_run(&api, &project.name, &job, old).await?;
    check_warnings(&dry_run)?;
    routes::check(&api, &dry_run, &project.name, request).await?;

    conversion.diagnostics.splice(..0, loaded.diagnostics.clone());
    conversion.diagnostics.extend(warnings(&new, old, &options));
    let mut changes = groups::changes(&job, old, &dry_run, &diff);
    let allocs = api.get(v1::job_tasks(&project.name), &[404], "list the allocations").await?;
    let (allocs, stored) = (&allocs.unwrap_or_default(), &stored);
    let (selected, now) = (&choices.selected(project, &request.services), request.now);
    let starts =
        Starts { project, choices, selected, stored, allocs, dry_run: &dry_run, diff: &diff, now };
    let targets = starts.add_to(&mut job, &mut changes);
    conversion.diagnostics.extend(lost_domains(&old_domains, &options, &changes));
    Ok(Plan {
        conversion,
        node_name: options.node.as_ref().map(|id| cluster.name_of(id)),
        options,
        changes,
        dry_run,
        targets,
        namespace: request.namespace.clone(),
        job,
        is_merged: !untouched.is_empty(),
        unencrypted,
        writes,
        diff,
        notes,
    })
}

/// Completes the project from its images, its external networks and its `old` job. Also returns
/// warnings.
async fn complete(
    api: &Namespace<'_>,
    project: &Project,
    old: Option<&Job>,
    options: &Options,
    cluster: &Cluster,
    choices: &Choices,
) -> Result<(Project, Vec<Diagnostic>), Error> {
    let can_build = options.directory.is_some();
    let (mut completed, mut notes) =
        super::images::complete(api, project, old, options, cluster, can_build).await;
    if notes.iter().any(Diagnostic::is_error) {
        return Err(Error::Invalid(notes));
    }
    let missing = super::networks::resolve(api, &mut completed, old).await?;
    if !choices.assumes_networks {
        notes.extend(missing);
    }
    convert::socket::inherit(&mut completed, old);
    Ok((completed, notes))
}

fn record_meta(job: &mut Value, choices: &Choices) {
    for (key, value) in &choices.meta {
        job["Meta"][key] = json!(value);
    }
}

/// Converts `project`. An error also has the diagnostics of its files.
fn converted(loaded: &Loaded, project: &Project, options: &Options) -> Result<Conversion, Error> {
    convert(project, options)
        .map_err(|found| Error::Invalid([loaded.diagnostics.clone(), found].concat()))
}

pub(super) async fn parse(api: &Namespace<'_>, conversion: &Conversion) -> Result<Value, Error> {
    let source = json!({ "JobHCL": conversion.text });
    api.send(v1::parse_job().body(&source)).await.map_err(failed_to("parse the converted job"))
}

/// Has the scheduler plan `job`.
async fn dry_run(
    api: &Namespace<'_>,
    id: &str,
    job: &Value,
    stored: Option<&Job>,
) -> Result<(JobPlan, Diff), Error> {
    let (body, failed) = (json!({ "Job": job, "Diff": true }), failed_to("plan the job"));
    let mut dry_run =
        api.send(v1::plan_job(id).with("risks", "false").body(&body)).await.map_err(&failed)?;
    // The plan is only valid for the job that it was derived from.
    dry_run.job_modify_index = stored.map_or(0, |job| job.job_modify_index);
    let diff = stead_api::decode::from_value(dry_run.diff.clone());
    Ok((dry_run, diff.map_err(|error| failed(unexpected(&error)))?))
}

/// Returns the options of the last `up` with the request's changes.
fn options(
    mut options: Options,
    project: &Project,
    request: &Request,
    choices: &Choices,
) -> Result<Options, Error> {
    if let Some(name) = request.services.iter().find(|name| project.service(name).is_none()) {
        return Err(unknown_service(project, name));
    }
    let named = request.exposure.apply(project, &mut options)?;
    let selected = choices.selected(project, &request.services);
    if let Some(name) = named.difference(&selected).next().filter(|_| !request.services.is_empty())
    {
        return Err(Error::refused(
            format!("a domain or port of `{name}` would change, but that service is not selected"),
            "name it too, or name no service",
        ));
    }
    if let Some(name) = named.first().filter(|_| choices.no_recreate) {
        let message = format!("a change of a domain or port replaces `{name}`");
        return Err(Error::refused(message, "run the command without -no-recreate"));
    }
    options.directory.clone_from(&request.directory);
    options.namespace = Some(request.namespace.clone());
    options.salt.clone_from(&request.salt);
    Ok(options)
}

/// Returns the changes to the variables of all but the `untouched` groups.
fn writes(
    conversion: &Conversion,
    mut stored: BTreeMap<String, Stored>,
    untouched: &BTreeSet<String>,
) -> Vec<Write> {
    let mut writes = Vec::new();
    for (path, items) in &conversion.variables {
        let old = stored.remove(path);
        if old.as_ref().is_none_or(|old| old.items != *items) {
            writes.push(Write { path: path.clone(), old, new: Some(items.clone()) });
        }
    }
    let unused = stored.into_iter().filter(|(_, old)| old.is_managed());
    writes.extend(unused.map(|(path, old)| Write { path, old: Some(old), new: None }));
    let prefix = variable_prefix(&conversion.job_id);
    writes.retain(|write| {
        let group = write.path.strip_prefix(&prefix).and_then(|rest| rest.split('/').next());
        group.is_none_or(|group| !untouched.contains(group))
    });
    writes
}

fn check_writes(writes: &[Write]) -> Result<(), Error> {
    if let Some(Write { path, .. }) = writes.iter().find(|write| write.is_destructive()) {
        return Err(Error::refused(
            format!("the variable {path} exists, and was not written for this project"),
            format!("give the project another name, or delete it with `stead var purge {path}`"),
        ));
    }
    Ok(())
}

/// Fails if the servers would accept the job, but a service could not start.
fn check_warnings(dry_run: &JobPlan) -> Result<(), Error> {
    let lines =
        dry_run.warnings.lines().filter(|line| WarningKind::of(line) == WarningKind::PreventsStart);
    let fatal: Vec<&str> = lines.map(|line| line.trim().trim_start_matches("* ")).collect();
    if fatal.is_empty() {
        return Ok(());
    }
    // Each line has its own hint.
    Err(Error::refused(remarks::in_compose_terms(&fatal.join("\n")), "nothing was changed"))
}

/// Returns the notes that the `stored` job did not have. Fails if a service could not start.
fn new_notes(
    job: &Job,
    stored: Option<&Job>,
    support: Option<&UserNamespaces>,
) -> Result<Vec<String>, Error> {
    let mut notes = user_namespace::review(job, support)?;
    let Some(stored) = stored else { return Ok([remarks::privileges(job), notes].concat()) };
    let known = user_namespace::review(stored, support).unwrap_or_default();
    notes.retain(|it| !known.contains(it));
    Ok(notes)
}

fn warnings(job: &Job, stored: Option<&Job>, options: &Options) -> Vec<Diagnostic> {
    let warning = |message: String| Diagnostic::warning(&Location::default(), message);
    let mut found = stored.map(|stored| safeguards::warnings(job, stored)).unwrap_or_default();
    if options.node.is_none() {
        let message = "the token cannot list nodes, so the project is not tied to one; services on \
                       different nodes do not reach each other by name";
        found.push(warning(message.to_owned()).with_hint("pass a full node ID with -node"));
    }
    found
}

/// Returns a warning for each domain that goes away with its service.
fn lost_domains(
    old: &[Domain],
    options: &Options,
    changes: &BTreeMap<String, Change>,
) -> Vec<Diagnostic> {
    let is_lost = |domain: &&Domain| {
        changes.get(&domain.service) == Some(&Change::Remove)
            && options.domains.iter().all(|kept| kept.host != domain.host)
    };
    let warning = |Domain { service, host, .. }: &Domain| {
        let message = format!("{host} is no longer served once `{service}` is removed");
        let hint = format!("if the service was renamed, pass `-domain NEW_NAME={host}`");
        Diagnostic::warning(&Location::default(), message).with_hint(hint)
    };
    old.iter().filter(is_lost).map(warning).collect()
}

impl Plan {
    /// Returns the job to change it. Its text is then not submitted.
    pub(super) fn job_mut(&mut self) -> &mut Value {
        self.is_merged = true;
        &mut self.job
    }

    /// Returns the effect on the containers of each service that the job will have.
    pub fn targets(&self) -> &BTreeMap<String, Target> {
        &self.targets
    }

    /// Fails if the node would refuse a subnet or an address, after the old container has stopped.
    pub async fn check_subnets<A: Api>(&self, api: &A) -> Result<(), Error> {
        let job = self.job().unwrap_or_default();
        let groups = job.task_groups.iter().filter(|it| it.count != 0);
        let texts: BTreeSet<_> = groups.filter_map(|it| it.meta.get(ENDPOINT_META)).collect();
        let Some(node) = self.options.node.as_deref().filter(|_| !texts.is_empty()) else {
            return Ok(());
        };
        let planned = Planned {
            namespace: self.namespace.clone(),
            job_id: self.conversion.job_id.clone(),
            endpoints: texts
                .iter()
                .filter_map(|text| stead_sys::json::from_str(text).ok())
                .collect(),
        };
        let call = v1::check_subnets().with("node_id", node).body(&planned);
        // The start checks again, and an update must stay possible while the node is unreachable.
        let found = call.send(&Adapter(api)).await;
        let Ok(Some(reason)) = found else { return Ok(()) };
        Err(Error::refused(inline_hint(&reason), "nothing was changed"))
    }

    /// Returns the job that [`Self::apply`] submits, with a default priority.
    pub fn job(&self) -> Option<Job> {
        decode_job(&self.job).ok()
    }

    /// Applies the plan's writes and deletions to a copy of the variables, by path.
    pub fn change_variables(&self, variables: &mut BTreeMap<String, stead_model::Items>) {
        for Write { path, new, .. } in &self.writes {
            variables.remove(path);
            variables.extend(new.clone().map(|items| (path.clone(), items)));
        }
    }

    /// Returns the services whose routes lose the login that they have in the `stored` job.
    pub fn lost_logins(&self, stored: &Job) -> BTreeSet<String> {
        safeguards::lost_logins(&self.job().unwrap_or_default(), stored)
    }

    /// Runs `image` in a service whose file has `written`, whichever image the stored job has
    /// pinned. Returns whether there is such a service.
    pub fn set_image(&mut self, service: &str, written: &str, image: &str) -> bool {
        let found = groups::tasks_mut(&mut self.job)
            .find(|task| task["Name"] == service && task["Config"]["image"] == written);
        let Some(task) = found else { return false };
        let from = if image == written { "" } else { written };
        task["Config"]["image"] = json!(image);
        task["Meta"][job_meta::FROM_META] = json!(from);
        self.changes.insert(service.to_owned(), Change::Update);
        self.targets.entry(service.to_owned()).or_default().is_replaced = true;
        true
    }

    /// Returns the writes of [`Self::apply`].
    #[doc(hidden)]
    pub fn derived(&self) -> super::Derived {
        let text = json!({ "Source": self.conversion.text, "Format": "hcl2" });
        let registration = json!({
            "Job": self.job,
            "Submission": (!self.is_merged).then_some(text),
            "EnforceIndex": true,
            "JobModifyIndex": self.dry_run.job_modify_index,
        });
        let write = |Write { path, old, new }: &Write| {
            (path.clone(), (old.as_ref().map_or(0, |it| it.index), new.clone()))
        };
        let variables = self.writes.iter().map(write).collect();
        super::Derived { registration, variables, follows_access: false }
    }

    /// Whether a variable is written or deleted.
    pub fn changes_variables(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Writes the variables and registers the job, unless either has changed since the plan. If
    /// the agent rejects a step, the earlier ones are reverted.
    pub async fn apply<A: Api>(&self, api: &A) -> Result<WriteResult, Error> {
        let (api, mut written) = (Namespace::new(api, &self.namespace), Vec::new());
        let mut error = match self.submit(&api, &mut written).await {
            Ok(result) => {
                for write in &self.writes {
                    if write.new.is_none() {
                        // No task reads a leftover, and the next `up` or `down` deletes it.
                        drop(write.apply(&api).await);
                    }
                }
                return Ok(result);
            }
            Err(error) => error,
        };
        // Without a response the job may have been registered, and then needs the new values.
        let mut is_reverted = error.status.is_some();
        for (write, index) in written.into_iter().rev() {
            is_reverted &= error.status.is_some() && write.undo(&api, index).await.is_ok();
        }
        if is_reverted {
            error.hint.get_or_insert_with(|| "nothing was changed".to_owned());
        } else {
            error.hint = Some("the change may be incomplete; run the command again".to_owned());
        }
        Err(Error::Failed(error))
    }

    /// Adds each written variable, with its new index, to `written`.
    async fn submit<'a>(
        &'a self,
        api: &Namespace<'_>,
        written: &mut Vec<(&'a Write, u64)>,
    ) -> Result<WriteResult, ApiError> {
        for write in &self.writes {
            if write.new.is_none() {
                continue;
            }
            let action = format!("write the variable {}", write.path);
            written.push((write, write.apply(api).await.map_err(|error| error.during(&action))?));
        }
        api.send(v1::register_job().body(&self.derived().registration)).await.map_err(|error| {
            let is_conflict = Refusal::of(&error.message) == Some(Refusal::IndexConflict);
            let cause = if is_conflict { "another command changed it" } else { &error.message };
            ApiError { message: format!("failed to submit the job: {cause}"), ..error }
        })
    }
}
