//! Turns the request of a person or a script into a proposal.

use stead_compose::access::Login;
use stead_compose::record::{Address, Applied, Effect, Preview, Subject};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_plan::api::{Plan, Request, Started};
use stead_plan::risk::Origin;
use stead_plan::store;
use stead_project::Record;
use stead_project::draft::{Draft, Rejection, Session, plain};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::ids;
use stead_view::access::Audience;

use crate::{Changes, Part, Proposal, journal, undo};

/// Returns the proposal, and the parts of the plan that only the request has. An undo to a backup
/// has no proposal.
async fn proposal(
    cx: &Changes,
    session: &Session,
    record: &Record,
    request: &Request,
) -> Result<(Plan, Option<Proposal>), Rejection> {
    let (edit, mut plan) = (&request.edit, Plan::default());
    let (origin, draft, points) = match (&request.undo, &request.derived) {
        (Some(undo), _) => {
            let (target, found) =
                Box::pin(undo::draft(cx, session, record, undo, edit.expected_version)).await?;
            plan.target = Some(target);
            let Some((draft, points)) = found else { return Ok((plan, None)) };
            (Origin::Undo, draft, points)
        }
        (None, Some(derived)) => {
            (Origin::Up, session.draft_derived(record, edit, derived).await?, Vec::new())
        }
        (None, None) if let Some(registration) = &request.registration => {
            let draft = session.admit(registration).await?;
            if stead_model::project::is_project(&draft.version.job) || record.current().is_some() {
                return Err(fail(
                    ErrorKind::Invalid,
                    "invalid job: expected one that is no project",
                )
                .into());
            }
            (Origin::JobFile, draft, Vec::new())
        }
        (None, None) => {
            let draft = Box::pin(session.draft_with(record, edit, request.login.as_ref())).await?;
            (Origin::Edit, draft, Vec::new())
        }
    };
    let Draft { mut version, preview, index, restarts, notes, .. } = draft;
    if version.note.is_empty() {
        version.note = match &request.login {
            Some(Login { service: Some(name), is_on }) => {
                format!("Turned the login of {name} {}", if *is_on { "on" } else { "off" })
            }
            _ => cause(&preview),
        };
    }
    let section = if origin == Origin::JobFile { "jobs" } else { "projects" };
    let proposal = Proposal {
        id: ids::uuid(),
        origin,
        consent: request.consent.clone(),
        parts: vec![Part::new(record, version, index)?],
        points,
        keeps_failure: request.keeps_failure,
        wait_seconds: request.wait_seconds,
        page: format!("{section}/{}@{}", session.key.id, session.key.namespace),
        ..Proposal::default()
    };
    Ok((Plan { preview, restarts, notes, ..plan }, Some(proposal)))
}

/// Completes the plan of a request with that of its proposal.
fn merged(
    mut own: Plan,
    Plan { risks, new_code, data, stores, restarts, broken, access, .. }: Plan,
) -> Plan {
    own.restarts.extend(restarts);
    let served = access.iter().map(|it| &it.after).filter(|it| it.audience != Audience::NotServed);
    own.preview.addresses.extend(served.map(|it| Address {
        service: it.service.clone(),
        address: it.address.clone(),
        reachable_from: it.detail.clone(),
    }));
    Plan { risks, new_code, data, stores, broken, access, ..own }
}

/// Describes an edit for the history, without a value.
fn cause(preview: &Preview) -> String {
    let edited = preview
        .lines
        .iter()
        .filter(|it| !matches!(it.subject, Subject::Service | Subject::Volume | Subject::Login));
    let described = edited.map(|it| match it.effect {
        Effect::Create => format!("added {}", it.name),
        Effect::Delete => format!("removed {}", it.name),
        Effect::Start | Effect::Update | Effect::Unchanged => format!("changed {}", it.name),
    });
    described.collect::<Vec<_>>().join(", ")
}

/// `PUT changes/plan`.
pub(crate) async fn plan(
    cx: &Changes,
    session: &Session,
    request: &Request,
) -> NodeApiResult<Plan> {
    Changes::await_turn(&session.store, &session.key).await;
    let (_, record) = session.open_for(&request.edit).await?;
    match proposal(cx, session, &record, request).await {
        Ok((plan, None)) => Ok(plan),
        Ok((own, Some(proposal))) => {
            let mut plan = merged(own, cx.plan(&session.store, proposal).await?);
            let times = plan.stores.iter().filter_map(|it| match it.effect {
                store::Effect::Returns(time) => Some(time),
                _ => None,
            });
            if let Some(target) = &mut plan.target {
                target.data_time =
                    times.min().or(target.data_time).filter(|_| !plan.data.is_empty());
            }
            Ok(plan)
        }
        Err(rejection) if matches!(rejection.kind, ErrorKind::Denied | ErrorKind::Unavailable) => {
            Err(rejection.into())
        }
        Err(Rejection { problems: errors, .. }) => {
            let version = record.current().map_or(0, |it| it.version.number);
            Ok(Plan {
                preview: Preview { version, errors, ..Preview::default() },
                ..Plan::default()
            })
        }
    }
}

/// `PUT changes`.
pub(crate) async fn start(
    cx: &Changes,
    session: &Session,
    request: &Request,
) -> NodeApiResult<Started> {
    Changes::await_turn(&session.store, &session.key).await;
    let (_guard, mut record) = session.open_for(&request.edit).await?;
    let (own, proposal) = proposal(cx, session, &record, request).await?;
    let proposal = proposal.ok_or_else(|| {
        Error::invalid("that data is in a backup").hint("restore the job from it")
    })?;
    let Started { plan, progress } =
        Box::pin(cx.propose(&session.store, Some(&mut record), proposal)).await?;
    Ok(Started { plan: merged(own, plan), progress })
}

/// Returns a plan as the routes of 0.3.0 show it: its risks are its first warnings.
pub(crate) fn preview(Plan { risks, mut preview, .. }: Plan) -> Preview {
    preview.warnings.splice(..0, risks.iter().map(|it| plain(&it.to_string())));
    preview
}

/// `PUT project/NAME`, which responds once the job is registered.
pub(crate) async fn save(
    cx: &Changes,
    session: &Session,
    request: &Request,
) -> NodeApiResult<Applied> {
    if request.edit.is_deployed {
        return session.record_deployed(&request.edit).await;
    }
    let Started { plan, mut progress } = start(cx, session, request).await?;
    if progress.status == stead_plan::api::Status::Running {
        progress =
            journal::follow(&session.store, &progress.id, |it| it.progress.applied.is_some())
                .await?
                .progress;
    }
    let applied = progress.applied.ok_or_else(|| fail(ErrorKind::Conflict, progress.text))?;
    Ok(Applied { warnings: preview(plan).warnings, ..applied })
}
