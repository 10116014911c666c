//! Derives the job of an edited project with the caller's permissions. Changes nothing.

use std::future::{poll_fn, ready};
use std::path::PathBuf;

use stead_compose::access::{Access, Login};
use stead_compose::convert::{Domain, Options, PublicPort};
use stead_compose::deploy::{self, Choices, Exposure, Plan, Request};
use stead_compose::reconstruct::is_reconstructed;
use stead_compose::record::{Definition, Edit, Preview, Problem, Source};
use stead_compose::{Project, stored};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::Job;
use stead_plan::point::Image;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::cpu_bound;
use stead_sys::{clock, ids};

use crate::access::{self, Treatment};
use crate::problem::{self, Rejection};
use crate::session::Session;
use crate::{Record, adopt, delete, describe, edit, images, variables, volumes};

/// An edit that can be applied.
pub(crate) struct Prepared {
    pub(crate) definition: Definition,
    pub(crate) access: Access,
    pub(crate) plan: Plan,
    pub(crate) preview: Preview,
    pub(crate) notes: Vec<String>,
}

pub(crate) fn current_number(record: &Record) -> u64 {
    record.current().map_or(0, |entry| entry.version.number)
}

/// The parts of an undo that exceed a revert.
#[derive(Clone, Copy)]
pub(crate) struct Return<'a> {
    pub(crate) images: &'a [Image],
    pub(crate) keeps_access: bool,
}

/// Fails if the edit was made for another version, or if the name belongs to a plain job.
pub(crate) fn check_target(record: &Record, edit: &Edit) -> NodeApiResult<()> {
    let (name, number) = (&record.key.id, current_number(record));
    let has_job = record.store.0.state().job(&record.key).is_some();
    let text = match edit.expected_version {
        _ if has_job && record.job().is_none() => format!(
            "the job `{name}` exists, and is not a Compose project; hint: give the project another \
             name, or delete that job"
        ),
        Some(0) if number > 0 => {
            format!("the project `{name}` already exists; hint: choose another name")
        }
        Some(expected) if expected != number => format!(
            "the project has changed since version {expected}, so nothing was applied; hint: \
             review its current version, and plan again"
        ),
        _ if has_job && number == 0 && !edit.is_deployed => format!(
            "the project `{name}` exists, and its definition is not stored yet; hint: try again, \
             or choose another name"
        ),
        _ if !has_job && number == 0 => {
            let capacity = record.store.0.check_variable_capacity();
            return capacity.map_err(|text| fail(ErrorKind::Invalid, text));
        }
        _ => return Ok(()),
    };
    Err(fail(ErrorKind::Conflict, text))
}

/// Plans an edit. Loading and converting take long, so the worker hands over its other tasks.
pub(crate) async fn prepare(
    session: &Session,
    record: &Record,
    edit: &Edit,
    undo: Option<Return<'_>>,
    login: Option<&Login>,
) -> Result<Prepared, Rejection> {
    let mut work = Box::pin(derive(session, record, edit, undo, login));
    poll_fn(|cx| cpu_bound(|| work.as_mut().poll(cx))).await
}

async fn derive(
    session: &Session,
    record: &Record,
    edit: &Edit,
    undo: Option<Return<'_>>,
    login: Option<&Login>,
) -> Result<Prepared, Rejection> {
    check_target(record, edit)?;
    if !record.head.entries.is_empty() {
        session.require_secrets()?;
    }
    let (name, job) = (&*record.key.id, record.job());
    let old = record.current().map(|entry| record.definition(entry)).transpose()?;
    let (mut definition, mut warnings) = edited(record, old.as_ref(), edit, undo)?;
    let old_project =
        old.as_ref().and_then(|old| stored::load(name, old).ok()).map(|it| it.project);
    let mut loaded = stored::load(name, &definition)?;
    let treatment = Treatment { keeps_today: undo.is_some_and(|it| it.keeps_access), login };
    let access = access::settle(record, edit, treatment, &mut definition, &mut loaded.project)?;
    let (project, mut choices) = (&loaded.project, stored::choices(&definition));
    if undo.is_some() {
        choices.orphans = deploy::Orphans::Remove;
    }
    if let Some(old) = &old {
        edit::check_data(old, old_project.as_ref(), &definition)?;
        if let Some((job, old_project)) = job.as_deref().zip(old_project.as_ref()) {
            keep_scale(&mut choices, project, job, old_project, &stored::choices(old), edit);
        }
    }
    if definition.settings.directory.is_none() {
        edit::check_files(project, old_project.as_ref())?;
    }
    if let Some(unknown) = edit.recreate.iter().find(|name| project.service(name).is_none()) {
        let text = format!("no such service: {}", stead_sys::text::excerpt(unknown));
        return Err(fail(ErrorKind::Invalid, text).into());
    }
    let old_volumes = volumes::of_project(record)?;
    let request = Request {
        namespace: record.key.namespace.to_string(),
        directory: definition.settings.directory.as_ref().map(PathBuf::from),
        node: node(record, &definition).filter(|_| job.is_none()),
        exposure: exposure(&mut definition, project, edit)?,
        services: definition.settings.services.clone(),
        recreate: edit.recreate.clone(),
        salt: ids::uuid() + &ids::uuid(),
        now: clock::unix_nanos(),
        ..Request::default()
    };
    if let Some(old) = old.as_ref().filter(|_| edit.revert_to.is_none()) {
        adopt::check(session, record, old, &definition, &request).await?;
    }
    let api = &session.api();
    let mut plan = Box::pin(deploy::plan_with(api, &loaded, &request, &choices)).await?;
    return_to_images(&mut plan, record, project, edit, undo)?;
    if !edit.ignores_docker_data {
        let (switch, listed) = ("\"Ignore data in Docker\"", ready(Vec::new()));
        let checked = deploy::check_docker_data(api, project, &plan, switch, listed);
        warnings.extend(Box::pin(checked).await?.as_ref().map(problem::located));
    }
    Box::pin(plan.check_subnets(api)).await?;
    let notes = [describe::notes(record, project, old.as_ref(), &plan)?, access.notes()].concat();
    let mut preview = describe::preview(&old.unwrap_or_default(), &definition, &plan);
    describe::add_volumes(&mut preview, record, &old_volumes, &plan);
    describe::add_state(&mut preview, record, &plan);
    preview.version = current_number(record);
    preview.warnings.splice(..0, warnings);
    Ok(Prepared { definition, access, plan, preview, notes })
}

/// Selects the earlier images for an undo, or for a revert that undoes a restore.
fn return_to_images(
    plan: &mut Plan,
    record: &Record,
    project: &Project,
    edit: &Edit,
    undo: Option<Return<'_>>,
) -> NodeApiResult<()> {
    let running = record.job().as_deref().map(Image::all).unwrap_or_default();
    let wanted = match (undo, edit.revert_to) {
        (Some(undo), _) => undo.images.to_vec(),
        (None, Some(number)) => images::of_revert(record, number, &running)?,
        (None, None) => Vec::new(),
    };
    for image in &wanted {
        if let Some(service) = project.service(&image.task)
            && image.find_in(&running).is_none_or(|it| it.reference != image.reference)
        {
            plan.set_image(&image.task, service.image.as_str(), &image.reference);
        }
    }
    Ok(())
}

/// Returns the new definition, and warnings.
fn edited(
    record: &Record,
    old: Option<&Definition>,
    edit: &Edit,
    undo: Option<Return<'_>>,
) -> Result<(Definition, Vec<Problem>), Rejection> {
    let (mut base, mut warnings) = (old.cloned().unwrap_or_default(), Vec::new());
    if let Some(entry) = record.current() {
        let (recorded, stored) = (record.load(&entry.variables)?, variables::read(record)?);
        if edit.revert_to.is_some() {
            base = Definition::default();
        }
        for (path, item) in variables::absorb(&mut base, &recorded, &stored) {
            warnings.push(problem::plain(&format!(
                "`{item}` was edited directly in the variable {path}, and this change discards \
                 that edit; hint: to keep it, set it in the app's values or files"
            )));
        }
    } else {
        base.values = delete::inherited_values(record)?;
    }
    if let Some(number) = edit.revert_to {
        base = record.definition(record.entry(number)?)?;
        match (old, undo) {
            (Some(old), None) => edit::check_revert(&old.source, &base.source)?,
            (Some(old), Some(Return { keeps_access: true, .. })) => {
                stead_plan::access::keep_definition(old, &mut base);
            }
            _ => {}
        }
        if is_reconstructed(&base) {
            warnings.push(problem::plain(
                "that version's file is reconstructed, and lacks any hooks, links, fixed addresses \
                 and direct edits; hint: add those that it needs to the file",
            ));
        }
    }
    let mut new = base.clone();
    warnings.extend(edit::apply(&mut new, edit)?);
    warnings.extend(stead_compose::catalog::follow_domain(&base, &mut new));
    if old.is_none() && !base.values.0.is_empty() {
        warnings.extend(describe::inheritance(&base, &new));
    }
    Ok((new, warnings))
}

/// Keeps the number of replicas of each service for which the edit does not change it.
fn keep_scale(
    choices: &mut Choices,
    new: &Project,
    job: &Job,
    old: &Project,
    before: &Choices,
    edit: &Edit,
) {
    let declared = |project: &Project, choices: &Choices, name: &str| {
        let written = project.service(name)?.deploy.replicas.unwrap_or(1);
        Some((written, choices.scale.get(name).copied()))
    };
    for group in &job.task_groups {
        let Some(task) = group.tasks.first() else { continue };
        let Some((written, chosen)) = declared(new, choices, &task.name) else { continue };
        let suspended = edit.suspended.get(&group.name).filter(|_| group.count == 0);
        if declared(old, before, &task.name) == Some((written, chosen))
            && let Ok(count) = u32::try_from(suspended.copied().unwrap_or(group.count))
            && count != chosen.unwrap_or(written)
        {
            choices.scale.insert(task.name.clone(), count);
        }
    }
}

/// Returns the node for a project without a job. With `None`, its volumes decide.
pub(crate) fn node(record: &Record, definition: &Definition) -> Option<String> {
    if record.current().is_none() {
        return definition.settings.node.clone();
    }
    let own = volumes::of_project(record).unwrap_or_default();
    let is_there = |id: &String| own.is_empty() || own.iter().any(|it| it.node_id.as_str() == id);
    record.head.node.clone().filter(is_there)
}

/// Returns the complete domains and public ports. Removes those from `definition` that go away with
/// their service or port, unless the edit lists them or no user reviews its plan.
fn exposure(
    definition: &mut Definition,
    project: &Project,
    edit: &Edit,
) -> Result<Exposure, Rejection> {
    let mut domains: Vec<Domain> = edit::parse_all(&definition.domains)?;
    let mut public: Vec<PublicPort> = edit::parse_all(&definition.public)?;
    let is_disabled = |name: &String| project.disabled_services.contains(name);
    let mut valid = Options { public: public.clone(), ..Options::default() };
    Exposure::default().apply(project, &mut valid)?;
    if edit.domains.is_none() && !matches!(edit.source, Some(Source::Git { .. })) {
        domains.retain(|it| project.service(&it.service).is_some() || is_disabled(&it.service));
        definition.domains = domains.iter().map(ToString::to_string).collect();
    }
    if edit.public.is_none() {
        public
            .retain(|it| valid.public.contains(it) || it.service.as_ref().is_some_and(is_disabled));
        definition.public = public.iter().map(ToString::to_string).collect();
    }
    domains.retain(|it| !is_disabled(&it.service));
    public.retain(|it| !it.service.as_ref().is_some_and(is_disabled));
    let selected = stored::choices(definition).selected(project, &definition.settings.services);
    let all_ports =
        |name: &String| PublicPort { service: Some(name.clone()), first: 1, last: u16::MAX };
    Ok(Exposure {
        domains,
        removed_domains: selected.iter().cloned().collect(),
        public,
        removed_public: selected.iter().map(all_ports).collect(),
    })
}
