//! `stead app status`.

use std::time::Duration;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_compose::calls;
use stead_compose::record::Summary;
use stead_model::container::{Container, Health, State};
use stead_model::{Job, JobType, project};
use stead_view::access::{AccessReport, Address, Audience};
use stead_view::git::Deployment;
use stead_view::status::CheckStatus;
use stead_view::{IngressRoute, IngressStatus, JobReport};

use super::installed::App;
use super::job_file;
use crate::alloc::checks;
use crate::client::Client;
use crate::compose::{find_containers, ps, unplaced};
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::project::describe_source;
use crate::resolve::JobRef;

const CONTEXT: &str = "Error reading the apps";
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The reports and routes of all apps.
struct Cluster {
    reports: Vec<JobReport>,
    ingress: AccessReport,
}

/// The current state of one app.
struct Status<'a> {
    summary: &'a Summary,
    /// The job, unless it is that of a project.
    file: Option<&'a Job>,
    containers: Vec<Container>,
    routes: Vec<&'a IngressRoute>,
    access: Vec<&'a Address>,
    /// Faults in labels from which no route results.
    problems: Vec<&'a str>,
    /// The reason why a service has no node.
    unplaced: Option<Failure>,
}

impl Cluster {
    async fn read(client: &Client) -> Result<Self, Failure> {
        let ingress = client.call(v1::ingress().read_as(), "Error reading the domains").await?;
        let reports = client.call(v1::job_reports(), CONTEXT).await?;
        Ok(Self { reports, ingress })
    }

    async fn status<'a>(
        &'a self,
        client: &Client,
        summary: &'a Summary,
        file: Option<&'a Job>,
    ) -> Result<Status<'a>, Failure> {
        let job = JobRef { namespace: summary.namespace.clone(), id: summary.name.clone() };
        let is_own = |namespace: &str, id: &str| namespace == job.namespace && id == job.id;
        let mut containers = find_containers(client, &job, &mut 0).await?.unwrap_or_default();
        containers.retain(|it| !it.is_leaving);
        let report = self.reports.iter().find(|it| is_own(&it.namespace, &it.id));
        let groups = report.map(|it| &it.failed_tg_allocs).filter(|it| !it.is_empty());
        let IngressStatus { routes, problems, .. } = &*self.ingress;
        let problems = problems.iter().filter(|it| is_own(&it.namespace, &it.job_id));
        let problems = problems.map(|it| it.message.as_str()).collect();
        let routes = routes.iter().filter(|it| is_own(&it.namespace, &it.job_id)).collect();
        let access = self.ingress.of_job(&summary.namespace, &summary.name).collect();
        Ok(Status {
            summary,
            file,
            containers,
            routes,
            access,
            problems,
            unplaced: groups.map(unplaced),
        })
    }
}

fn is_failing(it: &Container) -> bool {
    let has_fault = match it.state {
        State::Restarting | State::Lost => true,
        State::Running => it.health == Some(Health::Unhealthy),
        State::Exited => it.exit_code != 0,
        _ => false,
    };
    it.hold.is_none() && (it.failed || has_fault)
}

fn is_starting(it: &Container) -> bool {
    it.hold.is_none()
        && matches!(
            (it.state, it.health),
            (State::Created | State::Waking, _) | (State::Running, Some(Health::Starting))
        )
}

impl Status<'_> {
    fn word(&self) -> &'static str {
        let any = |test: fn(&Container) -> bool| self.containers.iter().any(test);
        let rules = [
            (self.summary.is_stopped, "stopped"),
            (self.unplaced.is_some() || any(is_failing), "failing"),
            (self.file.is_some_and(Job::is_parent), "scheduled"),
            (self.file.is_some_and(|it| it.task_groups.iter().all(|it| it.count == 0)), "stopped"),
            (
                self.file.is_some_and(|it| matches!(it.kind, JobType::Batch | JobType::Sysbatch))
                    && !any(|it| it.state != State::Exited),
                "complete",
            ),
            (self.containers.is_empty() || any(is_starting), "starting"),
            (any(|it| it.state == State::Sleeping), "sleeping"),
            (!any(|it| it.state == State::Running), "stopped"),
            (any(|it| it.hold.is_some()), "partly stopped"),
            (self.routes.iter().any(|it| !it.is_ready()), "unreachable"),
        ];
        rules.into_iter().find(|rule| rule.0).map_or("running", |rule| rule.1)
    }

    fn source(&self) -> String {
        self.file.map_or_else(|| describe_source(&self.summary.source), job_file::describe_source)
    }

    fn addresses(&self) -> Vec<String> {
        self.routes.iter().map(|it| it.address()).collect()
    }

    /// Like [`Self::addresses`], with the ports and the clients of each.
    fn described_addresses(&self) -> String {
        let all = self.access.iter().map(|it| format!("{} ({})", it.address, it.audience.as_str()));
        if self.access.is_empty() { self.addresses() } else { all.collect() }.join(", ")
    }

    fn json(&self) -> Value {
        let mut json = json!(self.summary);
        json["Status"] = self.word().into();
        json["IsJobFile"] = self.file.is_some().into();
        json["Addresses"] = self.addresses().into();
        json["Access"] = json!(self.access);
        json["Containers"] = json!(self.containers);
        json
    }
}

pub(super) async fn list(client: &Client, format: &OutputFormat) -> Outcome {
    let (apps, cluster) =
        (client.call(calls::projects(), CONTEXT).await?, Cluster::read(client).await?);
    let mut apps: Vec<(Summary, Option<Job>)> = apps.into_iter().map(|it| (it, None)).collect();
    for it in cluster.reports.iter().filter(|it| it.parent_id.is_empty()) {
        if !apps.iter().any(|(app, _)| (&app.namespace, &app.name) == (&it.namespace, &it.id)) {
            let job = client.find::<Job>(v1::job(&it.id).namespace(&it.namespace).read_as()).await;
            apps.extend(
                job.filter(|it| !project::is_project(it))
                    .map(|it| (job_file::summary(&it), Some(it))),
            );
        }
    }
    let (mut all, mut rows) = (Vec::new(), vec![row(["Name", "Status", "Address", "Source"])]);
    for (app, file) in &apps {
        let it = cluster.status(client, app, file.as_ref()).await?;
        let name = match client.config().namespace.as_str() {
            "*" => &format!("{} ({})", app.name, app.namespace),
            _ => &app.name,
        };
        rows.push(row([name, it.word(), &it.described_addresses(), &it.source()]));
        all.push(it.json());
    }
    let none = "No app is installed. `stead app list` prints the catalog.";
    format
        .print(all.into(), |_: Value| if apps.is_empty() { none.to_owned() } else { table(&rows) })
}

pub(super) async fn one(app: &App<'_>, format: &OutputFormat) -> Outcome {
    let (summary, cluster) = (&app.view.summary, Cluster::read(&app.client).await?);
    let mut status = cluster.status(&app.client, summary, app.file.as_ref()).await?;
    let holds = crate::project::Record { client: &app.client, job: &app.job }
        .holds()
        .await
        .unwrap_or_default();
    let mut json = status.json();
    json["Holds"] = json!(holds);
    if let Some(text) = format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    ps::explain(&app.client, &mut status.containers).await;
    let mut pairs = vec![
        ("Name", summary.name.clone()),
        ("Status", status.word().to_owned()),
        ("Address", status.described_addresses()),
        ("Source", status.source()),
        ("Version", summary.version.number.to_string()),
    ];
    pairs.retain(|(_, value)| !value.is_empty());
    output::line(output::pairs(&pairs));
    if summary.is_stopped {
        return Ok(0);
    }
    let mut rows = vec![row(["Service", "Status", "Image", "Node"])];
    for it in &status.containers {
        let image = it.image.split('@').next().unwrap_or_default();
        rows.push(row([&it.service, &ps::describe(it), image, &it.node_name]));
    }
    output::line(format!("\n{}", table(&rows)));
    for hold in &holds {
        output::line(format!("{}. `stead app update` installs a newer image.", hold.describe()));
    }
    print_problems(app, &status).await;
    Ok(0)
}

fn warn(text: &str, hint: &str) {
    output::note(format!("warning: {text}"));
    if !hint.is_empty() {
        output::note(format!("hint: {hint}"));
    }
}

async fn print_problems(app: &App<'_>, status: &Status<'_>) {
    let name = &app.job.id;
    if let Some(Failure { text, hint, .. }) = &status.unplaced {
        warn(text, hint.as_deref().unwrap_or_default());
    }
    for it in &status.containers {
        if let Some(cause) = fault(&app.client, it).await {
            let hint = format!("`stead app logs {name} {}` shows its output", it.service);
            warn(&format!("{}: {cause}", it.service), &hint);
        }
    }
    for route in status.routes.iter().filter(|it| !it.is_ready()) {
        // The hint of an unavailable route leads to this command.
        let hint = if route.status == IngressRoute::UNAVAILABLE { "" } else { &route.hint };
        warn(&format!("{} is not served: {}", route.address(), route.explanation), hint);
    }
    let unserved = status.access.iter().filter(|it| it.audience == Audience::NotServed);
    for it in unserved.filter(|_| status.routes.is_empty()) {
        warn(&format!("{} is not served: {}", it.address, it.detail), "see `stead ingress status`");
    }
    if let Ok(Some(it)) = app.repository().await
        && (!it.problem.is_empty() || [Deployment::FAILED, Deployment::HELD].contains(&&*it.status))
    {
        let hint = format!("`stead git status {}` shows the cause", it.name);
        warn("the newest commit may not be deployed", &hint);
    }
    for notice in app.view.notices.iter().map(String::as_str).chain(status.problems.iter().copied())
    {
        warn(notice, "");
    }
}

/// Returns the output of a container's failing check, or else the cause of its failure.
async fn fault(client: &Client, it: &Container) -> Option<String> {
    if it.state != State::Running {
        let has_exited = it.exit_code != 0 && !it.started_at.is_never();
        let cause =
            if has_exited || it.message.is_empty() { ps::describe(it) } else { it.message.clone() };
        return is_failing(it).then_some(cause);
    }
    let checks = checks::fetch_within(client, &it.alloc_id, CHECK_TIMEOUT).await;
    let mut own = checks.values().filter(|check| check.task.is_empty() || check.task == it.service);
    let output = &own.find(|check| check.status() == CheckStatus::Failure)?.output;
    Some(format!("the health check does not pass: {}", output.lines().next().unwrap_or_default()))
}
