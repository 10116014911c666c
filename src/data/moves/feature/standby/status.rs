//! The status of the copies, for the API and for alerts.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use stead_alert::{Alert, Event, job_subject};
use stead_feature::Store;
use stead_http::feature_api::FeatureRequest;
use stead_model::JobKey;
use stead_operation::Lease;
use stead_state::State;
use stead_state::records::RECORD_TOPIC;
use stead_sys::sort::Order as _;
use stead_view::Standby;

use super::age::{self, Age};
use super::duty::{self, Duty};
use super::record::Set;
use super::run::until;
use crate::feature::journal::Journal;
use crate::feature::leader::users::needs_command;
use crate::feature::{Moves, fence};

/// A copy is stale when it is older than two intervals and this time.
const STALE_MARGIN: Duration = Duration::from_mins(1);
/// A problem raises an alert when two checks in a row find it.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
const SUBJECT_PREFIX: &str = "standby copy of ";

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_micros().div_ceil(1000)).unwrap_or(u64::MAX)
}

/// Returns the copies of the requested namespace, or those of `?job=`.
pub(crate) async fn list(cx: &Moves, store: &Store, request: FeatureRequest<'_>) -> Vec<Standby> {
    let job = request.param("job");
    let is_selected = |key: &JobKey| {
        request.includes_namespace(&key.namespace) && (job.is_empty() || *key.id == *job)
    };
    let mut sets = Set::all(&store.0.state());
    sets.retain(|set| request.can_see(&set.owner.namespace) && set.jobs.iter().any(is_selected));
    views(cx, store, sets).await
}

async fn views(cx: &Moves, store: &Store, mut sets: Vec<Set>) -> Vec<Standby> {
    sets.retain(|set| !set.is_retired);
    sets.order_by(|a, b| (&a.owner, &a.source_name).cmp(&(&b.owner, &b.source_name)));
    let views: Vec<_> = sets.iter().map(|set| view(cx, store, set)).collect();
    join_all(views).await
}

pub(super) async fn view(cx: &Moves, store: &Store, set: &Set) -> Standby {
    // Only a node that is up confirms its copy. A restored cluster has the record without the data.
    let is_confirmed =
        !set.is_missing && set.standby().is_some_and(|it| duty::is_up(&store.0.state(), it));
    let age = match set.copy.as_ref().filter(|_| is_confirmed) {
        Some(copy) => Some(age::of(cx, store, copy).await),
        None => None,
    };
    let state = store.0.state();
    let plan = set.copy.as_ref().map(|copy| &copy.plan).or(set.next.as_ref());
    let mut planned = plan.map(|plan| plan.view.clone()).unwrap_or_default();
    planned.warnings.extend(unfenced(&state, set));
    let fenced = fence::explain(cx, store, set).map(|text| (Standby::SOURCE_LOST, text));
    let (status, error) = fenced.unwrap_or_else(|| assess(&state, set, age));
    let jobs = set.jobs.iter().filter(|key| key.namespace == set.owner.namespace);
    Standby {
        id: set.id.clone(),
        namespace: set.owner.namespace.to_string(),
        job: set.owner.id.to_string(),
        jobs: jobs.map(|key| key.id.to_string()).collect(),
        volumes: planned.volumes,
        source: set.source_name.clone(),
        node: planned.to,
        status: status.to_owned(),
        age_millis: age.map(|it| millis(it.duration)),
        is_age_estimated: age.is_some_and(|it| it.is_estimated),
        interval_millis: millis(duty::interval(&state, set)),
        is_automatic: set.is_automatic(&state),
        sent_bytes: set.copy.as_ref().map_or(0, |copy| copy.sent_bytes),
        error,
        warnings: planned.warnings,
    }
}

/// Returns a warning if one job prevents the automatic failover that another requests.
fn unfenced(state: &State, set: &Set) -> Option<String> {
    let job =
        set.jobs.iter().filter_map(|key| state.job(key)).find(|job| needs_command(state, job))?;
    let is_visible = *job.namespace == *set.owner.namespace;
    let name = if is_visible {
        format!("job {}", job.id)
    } else {
        "a job of another namespace".to_owned()
    };
    set.settings(state).iter().any(|it| it.is_automatic).then(|| {
        format!(
            "the failover is manual, because {name} uses the same data or network without \
             automatic failover"
        )
    })
}

/// Returns the status, and its cause.
fn assess(state: &State, set: &Set, age: Option<Age>) -> (&'static str, String) {
    let error = match duty::of(state, set) {
        Duty::FailingOver => return (Standby::FAILING_OVER, String::new()),
        Duty::SourceLost => {
            return (Standby::SOURCE_LOST, format!("node {} is down", set.source_name));
        }
        Duty::Unwanted if !set.error.is_empty() => return (Standby::KEPT, set.error.clone()),
        Duty::Paused | Duty::Unwanted | Duty::Retired => return (Standby::PAUSED, String::new()),
        Duty::Locked { holder, is_stuck: false } if set.copy.is_none() => {
            return (Standby::PENDING, format!("waiting for {holder}"));
        }
        Duty::Locked { holder, .. } => format!("waiting for {holder}"),
        Duty::Doubtful => {
            "an operation on the data did not finish; hint: check the data, and start the job"
                .to_owned()
        }
        Duty::Refresh(_) => set.error.clone(),
    };
    if let Some(copy) = set.copy.as_ref().filter(|it| !duty::is_up(state, &it.plan.target)) {
        let down = format!("node {} is down", copy.plan.view.to);
        return (Standby::UNAVAILABLE, if error.is_empty() { down } else { error });
    }
    let Some((copy, age)) = set.copy.as_ref().zip(age) else {
        return (if error.is_empty() { Standby::PENDING } else { Standby::UNAVAILABLE }, error);
    };
    let error = match &set.next {
        Some(next) if error.is_empty() && next.target != copy.plan.target => {
            format!("copying to {}", next.view.to)
        }
        _ => error,
    };
    if age.duration > duty::interval(state, set) * 2 + STALE_MARGIN {
        let slow = "the pass takes longer than the interval";
        (Standby::STALE, if error.is_empty() { slow.to_owned() } else { error })
    } else if !set.blocker.is_empty() {
        (Standby::BLOCKED, set.blocker.clone())
    } else if is_complete(state, set, &copy.plan) {
        (Standby::CURRENT, error)
    } else {
        (if set.error.is_empty() { Standby::PENDING } else { Standby::BLOCKED }, error)
    }
}

/// Returns whether the copy has each job, and was checked for its present version. An operation
/// may still return to an earlier version.
fn is_complete(state: &State, set: &Set, plan: &Journal) -> bool {
    let copied = plan.jobs();
    set.jobs.iter().all(|key| {
        let is_newer = state.job(key).is_some_and(|it| it.job_modify_index > plan.planned_index);
        copied.contains(key) && (!is_newer || Lease::of_job(state, key).is_some())
    })
}

/// Omits the error of a pass, which can quote a file name or a registry's response.
fn alert(copy: &Standby) -> Alert {
    let job = job_subject(&copy.namespace, &copy.job);
    let name = job.strip_prefix("job ").unwrap_or(&job);
    let title = match copy.status.as_str() {
        Standby::SOURCE_LOST => format!("The node with the data of {name} is down"),
        Standby::KEPT => format!("The standby copy of {name} may be its only data"),
        Standby::BLOCKED => format!("The standby node cannot run {name}"),
        status => format!("The standby copy of {name} is {status}"),
    };
    let age = copy.age().map_or_else(
        || "No copy is available.".to_owned(),
        |age| format!("The copy on {} is {age} old.", copy.node),
    );
    let age = if copy.status == Standby::SOURCE_LOST {
        format!("{age}\nCause: {}.", copy.error)
    } else {
        age
    };
    let subject = format!("{SUBJECT_PREFIX}{job} from {}", copy.source);
    let action = match copy.status.as_str() {
        Standby::KEPT => format!("hint: {}", copy.hint()),
        Standby::SOURCE_LOST => {
            format!("Wait for {}, or fail over.\nRun `stead job failover` for that.", copy.source)
        }
        _ => "Run `stead job standby` for the cause.".to_owned(),
    };
    Alert::new(Event::BackupMissing, &subject, &title, &format!("{age}\n{action}"))
}

/// Whether the alert about an absent node covers the problem of a copy.
fn is_of_absence(state: &State, copy: &Standby) -> bool {
    let is_absent = |name: &String| {
        let mut all = state.nodes().filter(|it| it.name == *name).peekable();
        all.peek().is_some() && all.all(|it| !duty::is_up(state, &it.id))
    };
    let lacks_standby = copy.age_millis.is_none() && state.nodes().any(|it| is_absent(&it.name));
    copy.status != Standby::KEPT
        && (is_absent(&copy.source) || is_absent(&copy.node) || lacks_standby)
}

/// Returns a notice, with its ID, for each edit on the standby that does not reach the jobs.
fn edits(set: &Set) -> Vec<(Alert, String)> {
    let Some(plan) = set.copy.as_ref().map(|it| &it.plan).filter(|_| !set.is_retired) else {
        return Vec::new();
    };
    let (job, from, to) = (&set.owner.id, &plan.view.from, &plan.view.to);
    let notice = |name: &String| {
        let title = format!("An edit on {to} does not reach {job}, which runs on {from}");
        let detail =
            format!("Copy {name} to {from}. A failover would move your version to the trash.");
        let alert =
            Alert::new(Event::UpdateFailed, &format!("standby {}", set.id), &title, &detail);
        (alert, format!("{name} {}", set.epoch))
    };
    plan.edited.iter().map(notice).collect()
}

/// Raises and resolves the alerts. Never returns.
#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
pub(super) async fn watch(cx: &Moves, store: &Store) {
    let mut earlier = BTreeSet::new();
    loop {
        let (sets, mut subjects) = (Set::all(&store.0.state()), BTreeSet::new());
        for (alert, id) in sets.iter().flat_map(edits).collect::<Vec<_>>() {
            cx.backups.engine.alerts().notify(alert, &id).await;
        }
        let copies = views(cx, store, sets).await;
        let is_own = |it: &&Standby| it.has_problem() && !is_of_absence(&store.0.state(), it);
        let alerts: Vec<Alert> = copies.iter().filter(is_own).map(alert).collect();
        for alert in alerts {
            subjects.insert(alert.subject.clone());
            if earlier.contains(&alert.subject) {
                cx.backups.engine.alerts().raise(alert).await;
            }
        }
        resolve_except(cx, &subjects).await;
        earlier = subjects;
        if copies.is_empty() {
            until(store, &[RECORD_TOPIC], |state| Set::all(state).iter().any(|it| !it.is_retired))
                .await;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

pub(super) async fn resolve_except(cx: &Moves, subjects: &BTreeSet<String>) {
    let has_ended =
        |it: &Alert| it.subject.starts_with(SUBJECT_PREFIX) && !subjects.contains(&it.subject);
    cx.backups.engine.alerts().resolve_all(has_ended).await;
}
