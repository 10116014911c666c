//! The routes `/v1/git/…`. `stead_view::git` has their bodies.

use stead_compose::record::{Source, Summary};
use stead_feature::{Caller, Grant, Route, fail, respond, routes};
use stead_http::feature_api::{FeatureRequest, FeatureResponse, Resource};
use stead_http::node_api::NodeApiResult;
use stead_model::Timestamp;
use stead_model::acl::Capability::{ReadJob, ReadLogs, SubmitJob};
use stead_model::acl::{Permission, Secret};
use stead_plan::risk::Consent;
use stead_sys::error::ErrorKind;
use stead_sys::ids;
use stead_sys::sort::Order as _;
use stead_view::git::{Deployment, Log, Repository};

use super::leader::resolve_alert;
use super::record::{self, Record, Request};
use super::{Git, invalid, node, settings};

pub(super) const ALL: &[Route<Git>] = routes! { |git: Git, r|
    Get "git/repositories", Namespace(&[ReadJob]), Leader => list(git, r);
    Get "git/repository/*", Namespace(&[ReadJob]), Leader => show(git, r, read(git, r)?);
    Put "git/repository/*", Namespace(&[SubmitJob]), Leader
        => show(git, r, Box::pin(settings::put(git, r)).await?);
    Delete "git/repository/*", Namespace(&[SubmitJob]), Leader => respond(&remove(git, r).await?);
    Get "git/repository/*/log", Namespace(&[ReadLogs]), Leader => respond(&log(git, r)?);
    Put "git/repository/*/deploy", Namespace(&[SubmitJob]), Leader
        => show(git, r, deploy(git, r).await?);
    Put "git/repository/*/pause", Namespace(&[SubmitJob]), Leader
        => show(git, r, record::update(git, &find(git, r)?, |it| it.is_paused = true).await?);
    Put "git/repository/*/resume", Namespace(&[SubmitJob]), Leader
        => show(git, r, resume(git, r).await?);
    Put "git/repository/*/webhook", Public, Leader => respond(&webhook(git, r).await?);
    Get "git/may-build", Namespace(&[SubmitJob]), Leader => respond(&r.allows(Permission::Management));
    Put "client/git/call", Management, Node => Box::pin(node::serve(git, r.body)).await;
    Put "client/git/upload", Management, Node => respond(&node::receive(git, r).await?);
};

pub(super) fn namespace(request: FeatureRequest<'_>) -> &str {
    Some(request.param("namespace")).filter(|it| !it.is_empty()).unwrap_or("default")
}

/// Returns the repository of the request, if the caller may control its jobs.
pub(super) fn find(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<Record> {
    let record = read(git, request)?;
    require_control(git, request, &record).map(|()| record)
}

fn require_control(git: &Git, request: FeatureRequest<'_>, record: &Record) -> NodeApiResult<()> {
    let deployed = record.digests.keys().chain([&record.name]).cloned();
    let jobs = deployed.chain(record.jobs(&git.store()?));
    request.require_control(&record.namespace, jobs.map(Resource::Job))
}

fn read(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<Record> {
    let (name, mut all) = (request.id(), record::all(&git.store()?)?.into_iter());
    let found = all.find(|it| it.name == name && it.namespace == namespace(request));
    found.ok_or_else(|| fail(ErrorKind::NotFound, format!("repository {name:?} not found")))
}

fn projects(git: &Git) -> NodeApiResult<Vec<Summary>> {
    stead_project::summaries(&git.store()?, &|_| true)
}

fn list(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<FeatureResponse> {
    let (mut all, projects) = (record::all(&git.store()?)?, projects(git)?);
    all.retain(|record| request.includes_namespace(&record.namespace));
    all.order_by_key(Record::project_key);
    let described = all.into_iter().map(|record| describe(git, request, record, &projects));
    respond(&described.collect::<NodeApiResult<Vec<_>>>()?)
}

fn show(git: &Git, request: FeatureRequest<'_>, record: Record) -> NodeApiResult<FeatureResponse> {
    #[derive(serde::Serialize)]
    struct Shown {
        #[serde(flatten)]
        dockerfile: crate::dockerfile::Settings,
        #[serde(flatten)]
        repository: Repository,
    }
    let dockerfile = record.dockerfile.clone();
    respond(&Shown { dockerfile, repository: describe(git, request, record, &projects(git)?)? })
}

fn describe(
    git: &Git,
    request: FeatureRequest<'_>,
    mut record: Record,
    projects: &[Summary],
) -> NodeApiResult<Repository> {
    let project =
        projects.iter().find(|it| it.name == record.name && it.namespace == record.namespace);
    // A restore changes the project's commit without a deployment.
    let commit = project.and_then(|it| {
        if let Source::Git { commit, .. } = &it.source { Some(commit.clone()) } else { None }
    });
    let is_reserved = require_control(git, request, &record).is_err();
    if is_reserved || !request.allows(Permission::In(&record.namespace, &[SubmitJob])) {
        record.webhook_secret = Secret::default();
    }
    if is_reserved || !request.allows(Permission::In(&record.namespace, &[ReadLogs])) {
        // An error can quote a file or a value.
        for deployment in &mut record.history {
            deployment.message.clear();
        }
    }
    if record.problem.is_empty() && record.current.is_none() && record.is_orphaned(&git.store()?)? {
        "the project was deleted; hint: remove the repository, or deploy it again"
            .clone_into(&mut record.problem);
    }
    let status = match record.history.first() {
        _ if record.current.is_some() => Deployment::DEPLOYING,
        _ if record.request.is_some() => Repository::CHECKING,
        _ if record.is_paused => Repository::PAUSED,
        _ if !record.problem.is_empty() => Repository::BLOCKED,
        Some(last) => last.status.as_str(),
        None => Repository::CHECKING,
    };
    Ok(Repository {
        status: status.to_owned(),
        warnings: warnings(git, &record)?,
        jobs: record.jobs(&git.store()?),
        has_project: commit.is_some(),
        current_commit: commit
            .or_else(|| (!record.has_created_project).then_some(record.deployed))
            .unwrap_or_default(),
        namespace: record.namespace,
        name: record.name,
        url: record.remote.url,
        branch: record.remote.branch,
        path: record.path,
        poll_seconds: record.poll_seconds,
        is_paused: record.is_paused,
        problem: record.problem,
        grantor: record.grantor,
        deploy_key: record.public_key,
        webhook_secret: record.webhook_secret,
        domains: record.domains,
        deployments: record.history,
    })
}

fn warnings(git: &Git, record: &Record) -> NodeApiResult<Vec<String>> {
    let (state, mut found) = (git.server()?.state(), Vec::new());
    if let Grant::Token(accessor) = &record.grant
        && let Some(token) = state.acl_token(accessor)
        && token.expiration_time != Timestamp::NEVER
    {
        found.push(format!(
            "deployments stop when the token of {} expires at {}; hint: save the settings with a \
             lasting login or token",
            record.grantor,
            token.expiration_time.rfc3339()
        ));
    }
    if ["http:", "git:"].iter().any(|scheme| record.remote.url.starts_with(scheme)) {
        found.push(
            "the connection to the repository is not encrypted; hint: use HTTPS or SSH".into(),
        );
    }
    Ok(found)
}

fn log(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<Log> {
    let (record, number) = (find(git, request)?, request.param("number"));
    let found =
        record.history.iter().find(|it| number.is_empty() || number.parse() == Ok(it.number));
    let found = found.ok_or_else(|| fail(ErrorKind::NotFound, "deployment not found"))?;
    Ok(git.store()?.get(&record.log_path(found.number))?.unwrap_or_default())
}

async fn deploy(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<Record> {
    let (record, prefix) = (find(git, request)?, request.param("commit"));
    let mut earlier = record.history.iter().filter(|it| it.status == Deployment::DEPLOYED);
    let commit = earlier.find(|it| prefix.len() >= 4 && it.commit.starts_with(prefix));
    if commit.is_none() && !prefix.is_empty() {
        return Err(invalid("invalid commit: expected that of an earlier successful deployment"));
    }
    let (state, name) = (git.server()?.state(), request.param("build_on"));
    let build_on = state.nodes().find(|it| it.name == name).map(|it| it.id.to_string());
    if build_on.is_none() && !name.is_empty() {
        return Err(invalid(format!("invalid node {name:?}: expected the name of a node")));
    }
    let accepts = request.param("accept") == "true";
    let held = record
        .history
        .first()
        .filter(|it| accepts && it.status == Deployment::HELD && commit.is_none());
    let consent = match held {
        // A later commit may have other risks.
        Some(_) => Consent::Given(record.held.clone()),
        None if accepts => Consent::All,
        None => Consent::Absent,
    };
    let commit = commit.or_else(|| held.filter(|it| it.commit != record.seen));
    let wanted = Request {
        consent,
        build_on,
        id: ids::random_u64(),
        user: Some(record::shorten(Caller::of(&request).name(), 60)),
        is_management: request.allows(Permission::Management),
        is_grantor: Caller::of(&request).grant() == record.grant,
        commit: commit.map(|it| it.commit.clone()),
    };
    record::update(git, &record, |it| it.request = Some(wanted)).await
}

async fn resume(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<Record> {
    let _changing = git.changing.lock().await;
    let mut record = Record { is_paused: false, ..find(git, request)? };
    settings::authorize(git, request, &mut record)?;
    record.request.get_or_insert_default().id = ids::random_u64();
    git.store()?.put(&record.storage_path(), &record).await?;
    Ok(record)
}

async fn webhook(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<()> {
    let is_signed = |it: &Record| crate::webhook::is_authentic(&it.webhook_secret, request.body);
    let record = read(git, request).ok().filter(is_signed);
    let record =
        record.ok_or_else(|| fail(ErrorKind::Denied, "wrong secret, or unknown repository"))?;
    if !record.is_paused {
        record::update(git, &record, |it| {
            it.request.get_or_insert_default().id = ids::random_u64();
        })
        .await?;
    }
    Ok(())
}

/// Removes the record and the logs. The project, the jobs and the volumes stay.
async fn remove(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<()> {
    let (store, _changing) = (git.store()?, git.changing.lock().await);
    let record = find(git, request)?;
    let change = record.current.as_ref().map(|it| stead_change::journal::find(&store, &it.change));
    if change.transpose()?.flatten().is_some() {
        let text = "a deployment is changing the services; hint: wait until it has finished";
        return Err(fail(ErrorKind::Conflict, text));
    }
    store.delete(&record.storage_path()).await?;
    resolve_alert(git, &record).await;
    for deployment in &record.history {
        store.delete(&record.log_path(deployment.number)).await?;
    }
    Ok(())
}
