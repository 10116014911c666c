//! Reads the health reports of jobs, and describes their common parts.

use maud::{Markup, html};
use serde::de::DeserializeOwned;
use stead_api_client::{Call, v1};
use stead_compose::record::Summary;
use stead_model::policy::PeriodicConfig;
use stead_sys::sort::Order as _;
use stead_view::{Allocation, JobReport, JobStub};

use super::health::{self, Health};

use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::layout::digest;
use crate::html::{Tone, format, notice};
use crate::link;
use crate::pages::allocations::addresses::{Address, Addresses};
use crate::pages::project;

/// A job with its verdict.
#[derive(Debug)]
pub(crate) struct Assessed {
    pub(crate) job: JobReport,
    pub(crate) health: Health,
    /// Whether only the job's status is known, because the token may not read the job.
    pub(crate) is_partial: bool,
    /// Whether the job is derived from a stored project.
    pub(crate) is_project: bool,
}

impl Assessed {
    pub(crate) fn new(job: JobReport, now: i64) -> Self {
        Self { health: health::assess(&job, now), job, is_partial: false, is_project: false }
    }

    /// Returns the verdict on a project whose job has no report.
    pub(crate) fn without_job(project: &Summary) -> Self {
        let job = JobReport {
            id: project.name.clone(),
            namespace: project.namespace.clone(),
            stop: project.is_stopped,
            submit_time: project.version.time.saturating_mul(1_000_000_000),
            ..JobReport::default()
        };
        let health = Health::of_status("pending", project.is_stopped);
        Self { job, health, is_partial: false, is_project: true }
    }

    /// Assesses the job as a project. Links lead to its tabs, where an undo also restores values.
    pub(crate) fn mark_as_project(&mut self, now: i64) {
        if !self.is_partial && !self.is_project {
            self.health = health::assess_as(&self.job, true, now);
        }
        self.is_project = true;
        let project = self.url();
        for problem in &mut self.health.problems {
            problem.for_app(&project);
        }
    }

    /// Returns the ports of an allocation. Those of a project are named after their service, and
    /// lack the ones that exist only for the ingress.
    pub(crate) fn ports(&self, nodes: &Addresses, alloc: &Allocation) -> Vec<Address> {
        let mut ports = nodes.of(alloc);
        if self.is_project {
            ports.retain(|port| !port.label.starts_with("route_"));
            for port in &mut ports {
                let number = port.to.unwrap_or_else(|| port.socket.port());
                port.label = format!("{}:{number}", alloc.task_group);
            }
        }
        ports
    }

    pub(crate) fn url(&self) -> String {
        let page = if self.is_project { link::project } else { link::job };
        page(&self.job.namespace, &self.job.id)
    }

    /// Returns an ID for the element that shows the job.
    pub(crate) fn element_id(&self, prefix: &str) -> String {
        format!("{prefix}-{}", digest(&self.url()))
    }

    /// Returns the job's name, and its namespace unless that is the default.
    pub(crate) fn name(&self, class: &str) -> Markup {
        html! {
            a class=(class) href=(self.url()) { (format::truncate(&self.job.id, 80)) }
            @if self.job.namespace != "default" { " " span.tag { (format::truncate(&self.job.namespace, 40)) } }
        }
    }

    /// Returns how many allocations run, as in `2 of 3 running`.
    pub(crate) fn progress(&self) -> String {
        let (job, running) = (&self.job, self.job.count("running"));
        let expected = health::expected(job);
        if job.is_parent() {
            return if job.active_runs > 0 {
                format::count(job.active_runs, "active run")
            } else {
                String::new()
            };
        }
        let is_app =
            self.is_project || job.description.starts_with(stead_model::project::DESCRIPTION);
        // An app's finished services are not expected to run.
        let finished = if is_app && running > 0 { job.count("complete") } else { 0 };
        let expected = expected.saturating_sub(finished);
        match job.count("complete") {
            _ if job.stop || self.is_partial || expected + running == 0 => String::new(),
            complete if job.is_batch() && running == 0 => format!("{complete} of {expected} done"),
            _ if job.count("sleeping") > 0 => {
                format!("{} of {expected} sleeping", job.count("sleeping"))
            }
            _ if running >= expected => format!("{running} running"),
            _ => format!("{running} of {expected} running"),
        }
    }
}

/// Returns the type of a job as users know it.
pub(crate) fn kind(
    kind: &str,
    periodic: Option<&PeriodicConfig>,
    is_parameterized: bool,
) -> &'static str {
    match kind {
        _ if is_parameterized => "Parameterized",
        _ if periodic.is_some() => "Periodic",
        "batch" => "Batch",
        "system" => "System",
        "sysbatch" => "System batch",
        _ => "Service",
    }
}

async fn read(cx: &Context, fields: &[(&str, &str)]) -> Result<Option<Vec<Assessed>>> {
    let reports = cx.api.optional(v1::job_reports().given(fields)).await?;
    Ok(reports.map(|jobs| jobs.into_iter().map(|job| Assessed::new(job, cx.now)).collect()))
}

/// Reads all jobs and projects, without periodic and dispatched runs, sorted by name.
pub(crate) async fn all(cx: &Context) -> Result<Vec<Assessed>> {
    let mut jobs = if let Some(jobs) = read(cx, &[("namespace", "*")]).await? {
        jobs
    } else {
        let stubs = cx.api.call(v1::jobs().namespace("*")).await?;
        stubs.into_iter().filter(|stub| stub.parent_id.is_empty()).map(from_stub).collect()
    };
    for project in project::all(cx).await {
        let is_own = |one: &&mut Assessed| {
            one.job.id == project.name && one.job.namespace == project.namespace
        };
        match jobs.iter_mut().find(is_own) {
            // Another job has taken the name.
            Some(one) if project.is_stopped && !one.job.stop => {}
            Some(one) => one.mark_as_project(cx.now),
            None => jobs.push(Assessed::without_job(&project)),
        }
    }
    jobs.order_by_cached_key(|one| (one.job.id.to_lowercase(), one.job.namespace.clone()));
    Ok(jobs)
}

/// Reads one job. Returns `None` if the servers are too old to report on it.
pub(crate) async fn one(cx: &Context, namespace: &str, id: &str) -> Result<Option<Assessed>> {
    let id = short_name(id);
    Ok(read(cx, &[("namespace", namespace), ("id", &id)]).await?.and_then(|mut jobs| jobs.pop()))
}

/// Reads the runs of a periodic or parameterized job, newest first.
pub(super) async fn runs(cx: &Context, namespace: &str, parent: &str) -> Result<Vec<Assessed>> {
    let parent = short_name(parent);
    let mut runs =
        read(cx, &[("namespace", namespace), ("parent", &parent)]).await?.unwrap_or_default();
    runs.order_by_key(|run| std::cmp::Reverse(run.job.create_index));
    Ok(runs)
}

/// Reads the deployment or evaluation whose ID starts with `prefix`. `noun` is its kind.
pub(super) async fn by_prefix<T: DeserializeOwned>(
    cx: &Context,
    list: Call<Vec<T>>,
    noun: &str,
    prefix: &str,
) -> Result<T> {
    let is_id = prefix.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    let digits = prefix.bytes().filter(u8::is_ascii_hexdigit).count();
    let mut found: Vec<T> = Vec::new();
    if is_id && digits.is_multiple_of(2) && (8..=32).contains(&digits) {
        found =
            cx.api.call(list.namespace("*").with("per_page", "1").with("prefix", prefix)).await?;
    }
    found.pop().ok_or_else(|| {
        UiError::not_found(format!("There is no {noun} with this ID."))
            .hint("It may have been garbage-collected.")
    })
}

/// Returns the note for a token that may list jobs but not read them.
pub(crate) fn partial_notice(jobs: &[Assessed]) -> Markup {
    let text = html! { p { "An app that is listed as running may be unhealthy. Its health needs the role Viewer." } };
    html! { @if jobs.iter().any(|one| one.is_partial) { (notice(Tone::Neutral, "Only statuses are shown", &text)) } }
}

fn short_name(id: &str) -> String {
    stead_model::job_alias::alias(id.as_bytes()).unwrap_or_else(|| id.to_owned())
}

fn from_stub(stub: JobStub) -> Assessed {
    let health = Health::of_status(&stub.status, stub.stop);
    let job = JobReport {
        id: stub.id,
        namespace: stub.job_summary.namespace,
        kind: stub.kind,
        status: stub.status,
        stop: stub.stop,
        submit_time: stub.submit_time,
        periodic: stub.periodic.then(PeriodicConfig::default),
        parameterized: stub.parameterized_job,
        ..JobReport::default()
    };
    Assessed { job, health, is_partial: true, is_project: false }
}
