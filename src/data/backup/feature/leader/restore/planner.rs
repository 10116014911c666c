//! Turns a restore request into a plan, and checks that its jobs can start afterwards. Changes nothing.

use std::path::Path;
use std::sync::Arc;

use stead_client::volume::local_data::is_slot;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::project::GIT_FILES_SUFFIX;
use stead_model::{Job, JobKey, Node};
use stead_project::restore::keep_access;
use stead_state::State;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::cpu_bound;
use stead_view::{RestorePlan, RestoredVolume};

use super::contents::{self, Located, is_copied};
use super::plan::{Part, Plan};
use super::saved::{self, SavedState};
use super::{dumps, files, images, jobs, prepare, risks};
use crate::catalog::Catalog;
use crate::feature::Backups;
use crate::feature::leader::records::Settings;
use crate::feature::leader::repository::{self, on_node};
use crate::feature::leader::run::Definition;
use crate::feature::node::{self, Order, Wanted};
use crate::manifest::{Item, Kind, Manifest};
use crate::request::Request;
use crate::selection::{self, Selection};
use crate::{copies, pins, placement};
use stead_plan::counts::CountedPlan;

/// Stands for the ID of the operation in the name of a new volume.
pub(crate) const UNKNOWN_ID: &str = "<ID>";

/// The facts that a plan needs from the repository.
struct Source {
    wanted: Vec<Wanted>,
    definition: Option<Definition>,
    state: Option<SavedState>,
}

/// Returns the description of a restore, and its plan.
pub(crate) async fn plan(
    cx: &Backups,
    store: &Store,
    request: &Request,
) -> NodeApiResult<(CountedPlan, Plan)> {
    if request.options.only_missing && (request.subject.beside || request.options.load_dump) {
        return Err(fail(
            ErrorKind::Invalid,
            "missing files can be restored only in place, and not from a dump",
        ));
    }
    let settings = Settings::of_target(store, &request.options.target)?;
    let catalog = repository::read_for_restore(cx, store, &settings).await?;
    let mut plan = Plan::new(settings.repository(), request.subject.beside);
    let (mut selected, located) = if request.options.load_dump {
        let (selected, load, located) = Box::pin(dumps::plan(cx, store, &catalog, request)).await?;
        plan.load = Some(load);
        (selected, located)
    } else {
        Box::pin(plan_files(cx, store, &settings, &catalog, request, &mut plan)).await?
    };
    let (backup, warnings) = (selected.backup, &mut selected.warnings);
    (plan.backup_id, plan.parts) = (backup.id.clone(), group(&catalog, located, request));
    warnings.extend(copies::doubtful(
        backup,
        catalog.details(&backup.id),
        selected.items.iter().copied(),
    ));
    for part in &mut plan.parts {
        let is_optional = is_spare(part, request);
        match check_part(cx, store, &plan.repository, part, plan.beside).await {
            Err(error) if is_optional && error.kind == ErrorKind::Unavailable => {
                warnings.extend(part.sources.iter().map(|it| not_reached(&it.0.item)));
            }
            checked => warnings.extend(checked?),
        }
    }
    plan.parts.retain(|part| !part.items.is_empty());
    if request.options.only_missing && plan.parts.is_empty() {
        warnings.insert(
            0,
            format!(
                "{} has no missing file to bring back",
                copies::name(&backup.id, backup.started)
            ),
        );
        return Err(Error::conflict(warnings.join("; "))
            .hint("select a backup from before the deletion with -time or -backup; `stead backup list` has them")
            .into());
    }
    check_users(&store.0.state(), &plan)?;
    let files = plan.parts.iter().flat_map(|it| it.counts.clone()).collect();
    Ok((CountedPlan { plan: describe(cx, store, &catalog, &plan, selected).await?, files }, plan))
}

/// Selects the backup and locates its items. Adds the requested job to `plan`.
async fn plan_files<'a>(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    catalog: &'a Catalog,
    request: &Request,
    plan: &mut Plan,
) -> NodeApiResult<(Selection<'a>, Vec<Located>)> {
    let mut selected = Box::pin(files::select(cx, settings, catalog, request)).await?;
    let (backup, beside) = (selected.backup, request.subject.beside);
    if beside && selected.items.is_empty() {
        let text = format!("backup {} holds no volume of the job", backup.id);
        return Err(fail(ErrorKind::NotFound, text));
    }
    if !beside && selected.job.is_none() {
        refuse_commit_files(&selected)?;
    }
    let Source { wanted, mut definition, state } =
        Box::pin(read(cx, store, settings, catalog, &selected, request)).await?;
    let then = state.as_ref().map(|saved| &saved.state);
    let located = contents::locate(&store.0.state(), then, wanted, request)?;
    plan.missing = missing(backup, request);
    plan.lacks_volume = (!plan.missing.is_empty()).into();
    if let Some(Definition { job, submission }) = &mut definition {
        let backup = defining(catalog, &selected);
        let (details, warnings) = (catalog.details(&backup.id), &mut selected.warnings);
        plan.record = prepare::find_record(job, state.as_ref(), &settings.key, &backup.id)?;
        if !request.options.old_access
            && cpu_bound(|| keep_access(store, job, plan.record.as_mut()))?
        {
            // The job file would bring the old settings back.
            *submission = None;
            let hint = "hint: -old-access restores those of the backup";
            warnings
                .push(format!("{} keeps today's domains, public ports and logins; {hint}", job.id));
        }
        warnings.extend(access_changes(cx, store, job)?);
        follow_data(&store.0.state(), then, job, &located);
        if pins::apply(job, &pins::of_writers(backup, details))
            && !stead_model::project::is_project(job)
        {
            let hint = pins::UPGRADE_HINT;
            warnings.push(format!("job {} gets the images that wrote the data; {hint}", job.id));
        }
        plan.images = Box::pin(images::plan(cx, job, details, &located, warnings)).await?;
        store.0.plan_job(Job { stop: true, ..job.clone() })?;
        plan.variables =
            prepare::find_variables(store, job, state.as_ref(), &settings.key, warnings)?;
    }
    plan.definition = definition;
    Ok((selected, located))
}

/// Describes each address whose clients the restore of `job` changes.
fn access_changes(cx: &Backups, store: &Store, job: &Job) -> NodeApiResult<Vec<String>> {
    // A stopped job starts later with the same addresses.
    let running = |job: &Job| Job { stop: false, ..job.clone() };
    let stored = store.0.state().job(&job.key()).map(|it| running(it));
    let all = cx.features()?.plan_access(stored.as_ref(), &running(job)).into_iter();
    let changed = all.filter(stead_view::access::Planned::is_changed);
    Ok(changed.map(|it| format!("{} will be {}", it.after.address, it.describe())).collect())
}

/// Returns the backup with the definition and the state for a selection.
fn defining<'a>(catalog: &'a Catalog, selected: &Selection<'a>) -> &'a Manifest {
    let found = selected
        .job
        .as_ref()
        .and_then(|job| selection::defining(&catalog.backups, selected.backup, job));
    found.unwrap_or(selected.backup)
}

/// A project from git mounts the files of its current commit, which an older copy lacks.
fn refuse_commit_files(selected: &Selection<'_>) -> NodeApiResult<()> {
    for item in &selected.items {
        let project = item.name.strip_suffix(GIT_FILES_SUFFIX);
        if let Some(id) = project.filter(|id| item.jobs.iter().any(|job| job.id == *id)) {
            let text = format!(
                "volume {} holds the files of commits, and cannot be restored without its project",
                item.name
            );
            let hint = format!("restore the job {id}, or deploy an earlier commit");
            return Err(Error::conflict(text).hint(hint).into());
        }
    }
    Ok(())
}

async fn read(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    catalog: &Catalog,
    selected: &Selection<'_>,
    request: &Request,
) -> NodeApiResult<Source> {
    let path = request.path().map_err(|text| fail(ErrorKind::Invalid, text))?;
    let job =
        selected.job.as_ref().filter(|_| !request.subject.beside && !request.options.only_missing);
    let wanted = contents::wanted(catalog, selected, request, None);
    let mut source = Source { wanted, definition: None, state: None };
    // On a single node, no data can have moved.
    let needs_state = job.is_some() || store.0.state().nodes().count() > 1;
    if !needs_state && path.as_os_str().is_empty() {
        return Ok(source);
    }
    let _reading = cx.reading.lock().await;
    let mut session = repository::open(cx, settings).await?;
    if let Some(job) = job {
        let definition = saved::definition(&mut session, defining(catalog, selected), job).await?;
        source.wanted = contents::wanted(catalog, selected, request, Some(&definition.job));
        source.definition = Some(definition);
    } else if !path.as_os_str().is_empty() {
        let path = Path::new(&request.subject.volume).join(path);
        files::narrow(&mut session, &mut source.wanted, &path).await?;
    }
    if needs_state {
        source.state = SavedState::read(&mut session, defining(catalog, selected)).await?;
    }
    Ok(source)
}

/// Describes the requested items that the backup failed to save.
fn missing(backup: &Manifest, request: &Request) -> Vec<String> {
    let path = Path::new(&request.subject.volume).join(request.path().unwrap_or_default());
    let mut items = selection::named(backup, &request.subject).0;
    items.retain(|it| it.is_lacking() && !it.is_suspect());
    items.retain(|item| Path::new(&item.name).starts_with(&path));
    items.iter().map(|item| format!("{}, which the backup lacks", item.label())).collect()
}

/// Returns the node of an item as it was at the time of the backup.
fn origin(then: Option<&State>, item: &Item) -> Arc<Node> {
    let (id, name) = (item.node_id.clone().into(), item.node_name.clone());
    let known = then.and_then(|then| then.node(&id)).cloned();
    known.unwrap_or_else(|| Arc::new(Node { id, name, ..Node::default() }))
}

/// Changes the constraints that would take a job back to a node that it has left.
fn follow_data(state: &State, then: Option<&State>, job: &mut Job, located: &[Located]) {
    for Located { wanted, node, .. } in located {
        placement::retarget(job, &origin(then, &wanted.item), node);
    }
    let current = state.job(&job.key()).and_then(|current| placement::tied_node(current));
    if let Some((from, to)) = placement::tied_node(job).zip(current).filter(|_| located.is_empty())
    {
        let [from, to] = [from, to].map(|id| Node { id: id.to_owned().into(), ..Node::default() });
        placement::retarget(job, &from, &to);
    }
}

fn group(catalog: &Catalog, located: Vec<Located>, request: &Request) -> Vec<Part> {
    let mut parts: Vec<Part> = Vec::new();
    for Located { mut wanted, users, node } in located {
        wanted.disk = contents::last_disk(catalog, &wanted, &node);
        wanted.without_disk = request.options.without_disk;
        match parts.iter_mut().find(|part| part.node.id == node.id) {
            Some(part) => part.sources.push((wanted, users)),
            None => parts.push(Part {
                node,
                items: Vec::new(),
                sources: vec![(wanted, users)],
                links: Vec::new(),
                evicting: Vec::new(),
                counts: Vec::new(),
            }),
        }
    }
    parts
}

/// Returns whether a job is restored that ran elsewhere, and that needs nothing from `part`. A node
/// that a project has left still has its Compose files.
fn is_spare(part: &Part, request: &Request) -> bool {
    !request.subject.job.is_empty()
        && request.subject.node.is_empty()
        && part.sources.iter().all(|(wanted, users)| users.are_elsewhere(&wanted.item))
}

fn not_reached(item: &Item) -> String {
    format!(
        "{} is not restored: that node does not respond, and the job runs on another",
        item.label()
    )
}

/// Has the node check the destinations, and keeps the items that it would write. Returns warnings.
async fn check_part(
    cx: &Backups,
    store: &Store,
    repository: &node::Repository,
    part: &mut Part,
    beside: bool,
) -> NodeApiResult<Vec<String>> {
    let (order, node) = (Order { dry_run: true, ..part.order(beside) }, &part.node);
    let checked = node::download(cx, node, repository, "plan", order, drop);
    let checked = on_node(store, node, checked).await?;
    let (locations, mut counts, mut warnings) =
        (checked.locations, checked.counts.into_iter(), Vec::new());
    if counts.len() == 0 && part.sources.iter().any(|it| it.0.only_missing) {
        return Err(Error::conflict(format!(
            "node {} cannot restore only missing files",
            node.name
        ))
        .hint("upgrade it")
        .into());
    }
    (part.links, part.evicting) = (checked.links, checked.evicting);
    // A node without data to restore takes no part in the operation.
    if let Some(link) = part.links.first().filter(|_| locations.iter().all(String::is_empty)) {
        let (path, target, node) = (link.path.display(), link.target.display(), &node.name);
        let text = format!("{path} on {node} was a symlink to {target}");
        return Err(Error::conflict(text).hint("create it again").into());
    }
    for ((wanted, users), path) in std::mem::take(&mut part.sources).into_iter().zip(locations) {
        let counts = counts.next().flatten();
        warnings.extend(counts.as_ref().and_then(|it| risks::skipped(&wanted.data().name, it)));
        if wanted.only_missing && is_slot(wanted.item.host_path.as_ref()) {
            warnings.push(format!(
                "{} is not compared, and can be restored only as a whole",
                wanted.item.label()
            ));
        }
        if path.is_empty() {
            continue;
        }
        part.counts.push(counts);
        let mut item = wanted.item.clone();
        if !is_copied(&item, beside) {
            let is_static = !item.volume_key.is_empty() && item.namespace.is_empty();
            let has_moved = item.node_name != node.name;
            if is_static && has_moved && !node.host_volumes.contains_key(&item.volume_key) {
                let text = format!("node {} has no host volume {}", node.name, item.name);
                let hint = "declare it there, or use -beside";
                return Err(Error::conflict(text).hint(hint).into());
            }
            item.host_path = path;
        }
        part.items.push(Item {
            node_id: node.id.to_string(),
            node_name: node.name.clone(),
            ..item
        });
        part.sources.push((wanted, users));
    }
    let warning =
        |name| format!("entries of the trash give way to {name}; hint: see `stead trash list`");
    Ok(part.evicting.iter().map(warning).chain(warnings).collect())
}

/// Fails if a job that is not redefined would keep waiting for the former node of its data.
fn check_users(state: &State, plan: &Plan) -> NodeApiResult<()> {
    let redefined = plan.definition.as_ref().map(|it| it.job.key());
    for Part { node, sources, .. } in &plan.parts {
        for item in sources.iter().map(|it| &it.0.item).filter(|it| !is_copied(it, plan.beside)) {
            let keys = item.jobs.iter().map(|job| JobKey::new(&job.namespace, job.id.as_str()));
            for key in keys.filter(|key| Some(key) != redefined.as_ref()) {
                let Some(job) = state.job(&key).filter(|job| !job.stop) else { continue };
                if placement::retarget(&mut Job::clone(job), &origin(None, item), node)
                    || !placement::lost_claims(state, &key, item, node).is_empty()
                {
                    let text =
                        format!("job {} is tied to the former node of {}", job.id, item.name);
                    let hint = "restore it with -job, or stop it first";
                    return Err(Error::conflict(text).hint(hint).into());
                }
            }
        }
    }
    Ok(())
}

async fn describe(
    cx: &Backups,
    store: &Store,
    catalog: &Catalog,
    plan: &Plan,
    Selection { backup, job, mut warnings, .. }: Selection<'_>,
) -> NodeApiResult<RestorePlan> {
    let users = plan.users(cx, store).await?;
    let (affected, mut volumes) = (plan.affected_jobs(store, &users), Vec::new());
    jobs::check_stop(store, &affected)?;
    warnings.splice(..0, risks::of_plan(&store.0.state(), catalog, plan, &users, job.as_ref()));
    if store.0.state().cluster_id().unwrap_or_default() != backup.cluster_id {
        warnings.push(format!("backup {} is from another cluster", backup.id));
    }
    for Part { node, sources, counts, .. } in &plan.parts {
        for ((wanted @ Wanted { item, .. }, _), counts) in sources.iter().zip(counts) {
            let part = counts.as_ref().filter(|_| wanted.piece.is_some() || wanted.only_missing);
            for copy in backup.items.iter().filter(|it| it.name == item.name) {
                warnings.retain(|warning| *warning != selection::only_read(copy));
            }
            if item.kind == Kind::Dump && !item.is_redundant() && plan.load.is_none() {
                let (dump, hint) = (item.label(), "hint: `-job` with `-dump` does that");
                warnings.push(format!("{dump} is restored as a file, which you must load; {hint}"));
            }
            if is_slot(item.host_path.as_ref())
                && !plan.beside
                && store.0.state().nodes().count() > 1
            {
                warnings.push(format!(
                    "only an allocation on node {} receives the {}",
                    node.name, item.name
                ));
            }
            volumes.push(RestoredVolume {
                name: wanted.data().name,
                node_name: node.name.clone(),
                size_bytes: part.map_or(item.size_bytes, |it| it.bytes),
                new_name: match item.kind {
                    Kind::Dump if plan.load.is_some() => "a new database".to_owned(),
                    Kind::Dump => "a new file".to_owned(),
                    _ if plan.beside => format!(
                        "{}-restored-{UNKNOWN_ID}",
                        item.name.rsplit('/').next().unwrap_or_default()
                    ),
                    _ if item.snapshot.is_empty() => "an empty directory".to_owned(),
                    _ => String::new(),
                },
            });
        }
    }
    warnings.extend(plan.definition.as_ref().and_then(|it| {
        stead_model::isolation::carry_over(store.0.state().job(&it.job.key())?, &mut it.job.clone())
    }));
    warnings.extend(affected.iter().flat_map(|job| job.warnings(&store.0.state())));
    let name = |key: &JobKey| format!("{}/{}", key.namespace, key.id);
    Ok(RestorePlan {
        backup_id: backup.id.clone(),
        backup_time: backup.started,
        volumes,
        stop_jobs: affected.iter().filter(|it| it.was_running).map(|it| name(&it.key)).collect(),
        job: plan.definition.as_ref().map(|it| name(&it.job.key())).unwrap_or_default(),
        warnings,
        operation: None,
    })
}
