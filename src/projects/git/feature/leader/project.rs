//! Proposes the Compose project of a commit. Its values and domains stay as they are.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::json;
use sha2::{Digest as _, Sha256};
use stead_api_client::v1;
use stead_change::Part;
use stead_compose::record::{Definition, Edit, Effect, Problem, Settings, Source, View};
use stead_compose::{Loaded, Project, deploy};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::Items;
use stead_model::acl::Secret;
use stead_model::project::{GIT_DATA_SUFFIX, GIT_FILES_SUFFIX};
use stead_plan::api::{self, Started};
use stead_project::CallerApi;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::cpu_bound;

use super::is_stopped;
use super::run::Run;
use super::transfer::{Target, has_volume};
use crate::feature::node::{Action, Call};
use crate::feature::{invalid, record};
use crate::fetch::Checkout;
use crate::layout::{self, Layout, OVERRIDE_FILE};
use crate::{dockerfile, source};

/// Fails unless a project came from git, and from `wanted` if that URL is given.
pub(in crate::feature) fn check_source(view: &View, wanted: Option<&str>) -> NodeApiResult<()> {
    if matches!(&view.summary.source, Source::Git { url, .. } if wanted.is_none_or(|it| it == url))
    {
        return Ok(());
    }
    let text = "exists, and is not from this repository; hint: choose another name";
    Err(fail(ErrorKind::Conflict, format!("the project `{}` {text}", view.summary.name)))
}

/// `generated` is the text of the file at `path`, if the commit has only a Dockerfile.
pub(super) async fn apply(
    run: &mut Run<'_>,
    checkout: &Checkout,
    path: &Path,
    generated: Option<&str>,
) -> NodeApiResult<Started> {
    let (key, name) = (run.record.project_key(), run.record.name.clone());
    run.await_idle(&key).await;
    let view = run.api()?.project(&name, &["reveal"]).await?;
    if let Some(view) = &view {
        check_source(view, None)?;
    } else if run.record.has_created_project && run.current.request.user.is_none() {
        return Err(invalid("the project was deleted"));
    } else if !is_stopped(&run.store.0.state(), &key) {
        return Err(invalid(format!("a job named `{name}` exists; hint: choose another name")));
    }
    let (version, current) =
        view.map(|it| (it.summary.version.number, it.definition)).unwrap_or_default();
    if generated.is_some() {
        check_only_dockerfile(run, &current)?;
    }
    let dotenv = if version == 0 { run.record.values.clone() } else { Secret::default() };
    let values = if version == 0 { first_values(run).await? } else { current.values.clone() };
    let loaded = cpu_bound(|| source::project(checkout, path, generated, &name, values.0));
    let (loaded, mut files) = loaded.map_err(invalid)?;
    let domains =
        (version == 0).then(|| domains(&run.record.domains, &loaded.project)).transpose()?;
    let target = locate(run, &loaded).await?;
    let layout = Box::pin(provide(run, &target, checkout, &loaded.project, &current)).await?;

    files.insert(OVERRIDE_FILE.to_owned(), layout.text());
    let compose_files = [loaded.project.files.clone(), vec![OVERRIDE_FILE.to_owned()]].concat();
    let source = Source::Git {
        repository: name.clone(),
        url: run.record.remote.url.clone(),
        branch: run.record.remote.branch.clone(),
        commit: run.deployment.commit.clone(),
    };
    let node = Some(target.0.id.to_string());
    let settings = Settings { compose_files, node, ..current.settings.clone() };
    let note = format!("commit {} {}", run.commit(), run.deployment.subject);
    let edit = replacement(&current, source, Items(files), settings);
    let edit = Edit {
        expected_version: Some(version),
        dotenv,
        domains,
        note,
        suspended: run.current.suspended.clone(),
        ..edit
    };
    run.await_idle(&key).await;
    let latest = run.api()?.project(&name, &[]).await?.map_or(0, |it| it.summary.version.number);
    if latest != version || locate(run, &loaded).await?.0.id != target.0.id {
        return Err(fail(ErrorKind::Unavailable, "the project was changed meanwhile"));
    }
    // That route also checks the grantor's access to the project and its values.
    plan(run, &edit).await?;
    let (session, mut proposal) = (run.session(key)?, run.proposal());
    let (_guard, mut record) = session.open_for(&edit).await?;
    check_running(run, version).await?;
    let draft = Box::pin(session.draft(&record, &edit)).await?;
    let mut part = Part::new(&record, draft.version, draft.index)?;
    if let Some(tree) = &layout.working {
        part.restarted = target.plan_merge(run, tree, &mut proposal.steps).await?;
    }
    proposal.parts.push(part);
    run.current.is_project = true;
    run.propose(Some(&mut record), proposal).await
}

/// Fails if one service would replace those of a file that the commit has deleted or moved.
fn check_only_dockerfile(run: &Run<'_>, current: &Definition) -> NodeApiResult<()> {
    let first = current.settings.compose_files.first();
    if run.record.digests.is_empty()
        && first.is_none_or(|it| it.ends_with(dockerfile::COMPOSE_FILE))
    {
        return Ok(());
    }
    Err(invalid("the commit has no Compose file or job file; hint: set the file's new path"))
}

/// Returns the values of a new project: those that it inherits from a deleted one, and the given ones.
async fn first_values(run: &Run<'_>) -> NodeApiResult<Items> {
    let deleted = stead_project::Record::read(run.store, &run.record.project_key())?;
    let mut values = stead_project::inherited_values(&deleted)?;
    if !values.0.is_empty() {
        // Another user may have chosen them, and no plan has checked them with these files.
        if !run.current.request.is_grantor && !run.current.request.is_management {
            return Err(invalid(
                "the project would get the values of a deleted one; hint: to confirm that, save \
                 the repository's settings",
            ));
        }
        // Fails unless the grantor may read them.
        run.api()?.project(&run.record.name, &["deleted", "reveal"]).await?;
    }
    let given = stead_compose::dotenv_values(run.record.values.reveal(), &values.0);
    let (given, _) = given.map_err(|found| invalid(source::errors(&found)))?;
    values.0.extend(given.0);
    Ok(values)
}

/// Fails if the owner has stopped the project, which a save would start. Its start repeats the commit.
async fn check_running(run: &Run<'_>, version: u64) -> NodeApiResult<()> {
    if version > 0 && is_stopped(&run.store.0.state(), &run.record.project_key()) {
        record::update(run.git, &run.record, |it| it.seen.clear()).await?;
        return Err(invalid("the project was stopped meanwhile; hint: start it"));
    }
    Ok(())
}

/// Returns the edit that replaces all files.
fn replacement(current: &Definition, source: Source, files: Items, settings: Settings) -> Edit {
    let delete_files =
        current.files.0.keys().filter(|it| !files.0.contains_key(*it)).cloned().collect();
    Edit {
        source: Some(source),
        delete_files,
        set_files: files,
        settings: Some(settings),
        ..Edit::default()
    }
}

/// Gives each bare host name to the only service, or to the only one with ports.
fn domains(given: &[String], project: &Project) -> NodeApiResult<Vec<String>> {
    let all = &project.services;
    let serving =
        all.iter().filter(|it| all.len() == 1 || !it.ports.is_empty() || !it.expose.is_empty());
    let serving: Vec<&str> = serving.map(|it| it.name.as_str()).collect();
    let complete = |domain: &String| match serving[..] {
        _ if domain.contains('=') => Ok(domain.clone()),
        [service] => Ok(format!("{service}={domain}")),
        _ => Err(invalid(format!(
            "several services could serve {domain}; hint: change the domain to `SERVICE={domain}`"
        ))),
    };
    given.iter().map(complete).collect()
}

/// Validates the project, and returns its node.
async fn locate(run: &Run<'_>, loaded: &Loaded) -> NodeApiResult<Target> {
    let state = run.store.0.state();
    let with_data = state.nodes().find(|node| has_volume(run, node, GIT_DATA_SUFFIX));
    let request = deploy::Request {
        namespace: run.record.namespace.clone(),
        directory: Some(loaded.project.directory.clone()),
        preferred_node: with_data.map(|node| node.id.to_string()),
        ..deploy::Request::default()
    };
    let caller = run.api()?.caller;
    let api = CallerApi { cx: run.git, caller: &caller };
    match Box::pin(deploy::locate(&api, loaded, &request)).await {
        Ok(Some(id)) => Target::find(run, &id),
        Ok(None) => {
            Err(invalid(format!("{} needs the permission to read nodes", run.record.grantor)))
        }
        Err(deploy::Error::Invalid(found)) => Err(invalid(source::errors(&found))),
        Err(deploy::Error::Failed(error)) => {
            let is_final = error.status.is_some_and(|status| status < 500);
            Err(fail(
                if is_final { ErrorKind::Invalid } else { ErrorKind::Unavailable },
                error.message,
            ))
        }
    }
}

/// Puts the files and the images of the commit on the node, beside those in use.
async fn provide(
    run: &mut Run<'_>,
    target: &Target,
    checkout: &Checkout,
    project: &Project,
    current: &Definition,
) -> NodeApiResult<Layout> {
    let previous = current.files.0.get(OVERRIDE_FILE).map_or("", String::as_str);
    if let Some(mount) =
        layout::moved_to_host(project, previous).filter(|_| !run.current.request.is_management)
    {
        return Err(invalid(format!(
            "{}: {} would change from the repository to a path of the host, and its data would not \
             move; hint: an Admin confirms that by deploying manually",
            mount.location, mount.target
        )));
    }
    if project.services.iter().any(stead_builder::compose::is_buildable)
        && !run.api()?.send(v1::may_build()).await?
    {
        return Err(invalid(format!(
            "`build` needs an Admin, and the repository has the permissions of {}; hint: use an \
             image from a registry, or have an Admin save the repository's settings",
            run.record.grantor
        )));
    }
    let binds = layout::binds(checkout, project).map_err(invalid)?;
    let mut written = BTreeSet::new();
    if has_volume(run, &target.0, GIT_DATA_SUFFIX) {
        let paths = binds.iter().map(|it| it.path.clone()).collect();
        written = target.in_volume(run, GIT_DATA_SUFFIX, Action::Written(paths)).await?;
    }
    let mut layout =
        cpu_bound(|| Layout::new(checkout, &project.name, &binds, written)).map_err(invalid)?;
    let owner =
        format!("{:x}", Sha256::digest(format!("{}/{}", run.record.namespace, project.name)));
    let prefix = format!("localhost/{}-{owner:.16}/", layout::alphanumeric(&project.name));
    let tag = format!("{}-{}", run.commit(), run.deployment.start_time);
    let mut builds = layout.builds(checkout, project, &prefix, &tag).map_err(invalid)?;
    prune(run, target, prefix, previous).await?;
    for service in &project.services {
        let is_local = service.pull_policy.as_ref().is_some_and(|it| it.as_str() == "never");
        if !is_local && !layout.is_built(&service.name) {
            run.log(&format!("Preparing the image of {}", service.name)).await;
            let platform = service.platform.as_ref().map(|it| it.as_str().to_owned());
            target
                .call::<()>(run, Call::Pull { image: service.image.as_str().to_owned(), platform })
                .await?;
        }
    }
    if !builds.targets.is_empty() {
        Box::pin(target.build(run, builds.clone())).await?;
        if let Some(id) = run.current.request.build_on.clone() {
            // A move accepts only a build that is newer than the running one.
            for build in &mut builds.targets {
                build.switches.insert(stead_builder::Switch::NoCache);
            }
            Box::pin(Target::find(run, &id)?.build(run, builds)).await?;
        }
    }
    run.await_idle(&run.record.project_key()).await;
    target.store(run, GIT_FILES_SUFFIX, &checkout.root, layout.fixed.values().collect()).await?;
    target.store(run, GIT_DATA_SUFFIX, &checkout.root, layout.working.iter().collect()).await?;
    Ok(layout)
}

/// Removes the trees and the images that neither the job, a live allocation nor an undo needs.
async fn prune(run: &Run<'_>, target: &Target, prefix: String, current: &str) -> NodeApiResult<()> {
    let (record, mut earlier) =
        (stead_project::Record::read(run.store, &run.record.project_key())?, Vec::new());
    for entry in record.retained()? {
        earlier.extend(record.definition(entry)?.files.0.remove(OVERRIDE_FILE));
    }
    let used = {
        let (state, key) = (run.store.0.state(), run.record.project_key());
        let live = state.allocs_by_job(&key).filter(|it| !it.is_client_terminal());
        let groups = state.job(&key).into_iter().flat_map(|job| job.task_groups.iter());
        let tasks = groups.chain(live.filter_map(|it| it.group())).flat_map(|group| &group.tasks);
        json!([current, earlier, tasks.map(|task| &task.config).collect::<Vec<_>>()]).to_string()
    };
    for suffix in [GIT_FILES_SUFFIX, GIT_DATA_SUFFIX] {
        if has_volume(run, &target.0, suffix) {
            target.in_volume::<()>(run, suffix, Action::Prune(used.clone())).await?;
        }
    }
    target.call(run, Call::PruneImages { prefix, used }).await
}

async fn plan(run: &mut Run<'_>, edit: &Edit) -> NodeApiResult<()> {
    let request = api::Request { edit: edit.clone(), ..api::Request::default() };
    let call = api::plan_change().with("job", &run.record.name).body(&request);
    let api::Plan { risks, preview, notes, restarts, .. } = run.api()?.send(call).await?;
    if !preview.errors.is_empty() {
        return Err(invalid(preview.errors.iter().map(describe).collect::<Vec<_>>().join("\n")));
    }
    for risk in &risks {
        run.output(&format!("Warning: {risk}")).await;
    }
    for problem in &preview.warnings {
        run.output(&format!("Warning: {}", describe(problem))).await;
    }
    for line in &preview.lines {
        if line.effect != Effect::Unchanged && line.name != OVERRIDE_FILE {
            let subject = format!("{:?}", line.subject).to_lowercase();
            run.output(&format!("{:?} {subject} {}", line.effect, line.name)).await;
        }
    }
    for name in &restarts {
        run.output(&format!("Restart service {name}")).await;
    }
    for note in &notes {
        run.output(note).await;
    }
    Ok(())
}

fn describe(Problem { file, line, message, hint, .. }: &Problem) -> String {
    let location = if file.is_empty() { String::new() } else { format!("{file}:{line}: ") };
    format!(
        "{location}{message}{}",
        hint.as_ref().map(|it| format!("; hint: {it}")).unwrap_or_default()
    )
}
