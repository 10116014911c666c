//! The `compose ps` command.

use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use stead_model::Timestamp;
use stead_sys::clock;
use stead_view::status::{CheckStatus, ClientStatus, DesiredStatus, TaskStatus};
use stead_view::{Allocation, CheckResults, IngressStatus, TaskState};

use super::deployed::{self, instance_name};
use super::project::ProjectArgs;
use super::summary;
use crate::alloc::checks;
use crate::client::{Client, escape};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::get;
use crate::resolve::JobRef;

const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// List the instances of the project's services, and its URLs
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Services [default: all]
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Also list the instances that have completed
    #[arg(long, short)]
    all: bool,
    /// Print only the allocation IDs
    #[arg(long, short, conflicts_with_all = ["json", "t"])]
    quiet: bool,
    #[command(flatten)]
    format: OutputFormat,
    #[command(flatten)]
    project: ProjectArgs,
}

/// One task of one allocation.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    name: String,
    service: String,
    #[serde(rename = "AllocID")]
    alloc_id: String,
    node_name: String,
    image: String,
    /// `created`, `running`, `restarting`, `exited` or `lost`.
    state: &'static str,
    /// `starting`, `healthy`, `unhealthy`, or empty without a check.
    health: &'static str,
    exit_code: i64,
    status: String,
    /// The ports of the host that lead to the allocation, as `host->container`.
    ports: Vec<String>,
    #[serde(rename = "URLs")]
    urls: Vec<String>,
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = args.project.after(outer).job(connection)?;
    let wanted = args.services;
    let (mut instances, mut routes) = (Vec::new(), IngressStatus::default());
    if let Some(stored) = deployed::find(&client, &job).await? {
        deployed::check_services(&stored, &wanted)?;
        routes = summary::routes(&client, &job).await.unwrap_or_default();
        instances = read(&client, &job, &routes).await?;
    } else {
        output::note(format!("Project \"{}\" is not running", job.id));
    }
    // Unlike in Compose, a failed instance is listed without -all.
    instances.retain(|it| args.all || it.state != "exited" || it.exit_code != 0);
    instances.retain(|it| wanted.is_empty() || wanted.contains(&it.service));
    if let Some(text) = args.format.render(&json!(instances))? {
        output::line(text);
    } else if args.quiet {
        instances.dedup_by(|a, b| a.alloc_id == b.alloc_id);
        for instance in &instances {
            output::line(&instance.alloc_id);
        }
    } else {
        print(&instances, &routes);
    }
    Ok(0)
}

fn print(instances: &[Instance], routes: &IngressStatus) {
    let mut rows = vec![row(["Name", "Allocation", "Image", "Status", "Ports", "URL"])];
    rows.extend(instances.iter().map(|it| {
        let (id, ports, urls) =
            (format::id(&it.alloc_id, false), it.ports.join(", "), it.urls.join(", "));
        row([&it.name, &id, &it.image, &it.status, &ports, &urls])
    }));
    for line in table(&rows).lines() {
        output::line(line.trim_end());
    }
    for route in routes.routes.iter().filter(|route| !route.is_ready()) {
        output::note(format!("warning: {} is not served: {}", route.address(), route.explanation));
    }
}

async fn read(
    client: &Client,
    job: &JobRef,
    routes: &IngressStatus,
) -> Result<Vec<Instance>, Failure> {
    let context = "Error reading allocations";
    let mut instances = Vec::new();
    for stub in deployed::current(job.get(client, "/allocations", context).await?) {
        // Only the full allocation has the version of the job that it runs.
        let path = format!("/v1/allocation/{}", escape(&stub.id));
        let alloc: Allocation = get(client, &path, &job.query(), context).await?;
        let checks = if alloc.is_running() {
            checks::fetch_within(client, &alloc.id, CHECK_TIMEOUT).await
        } else {
            CheckResults::new()
        };
        let groups = alloc.job.task_groups.iter().filter(|group| group.name == alloc.task_group);
        for task in groups.flat_map(|group| &group.tasks) {
            let own = routes.routes.iter();
            let own = own.filter(|route| route.backends.iter().any(|it| it.alloc_id == alloc.id));
            let mut urls: Vec<String> = own.flat_map(|route| route.urls.clone()).collect();
            urls.dedup();
            let image = task.config["image"].as_str().unwrap_or_default().to_owned();
            let instance = describe(&alloc, &task.name, &checks, clock::unix_nanos());
            instances.push(Instance { image, urls, ..instance });
        }
    }
    Ok(instances)
}

fn describe(alloc: &Allocation, name: &str, checks: &CheckResults, now: i64) -> Instance {
    let unstarted = TaskState::default();
    let task = alloc.task_states.get(name).unwrap_or(&unstarted);
    let exit = task.events.iter().rfind(|event| event.kind == "Terminated");
    let exit_code = exit.map_or_else(|| i64::from(task.failed), |event| event.exit_code);
    let own = checks.values().filter(|check| check.task.is_empty() || check.task == name);
    let health = match own.map(|check| check.status() != CheckStatus::Success).max() {
        None => "",
        Some(false) => "healthy",
        Some(true) if alloc.deployment_status.healthy.is_none() => "starting",
        Some(true) => "unhealthy",
    };
    let since = |time: &str| {
        let time = Timestamp::parse_rfc3339(time).map_or(now, |time| time.0);
        format::span(now.saturating_sub(time) / 1_000_000_000)
    };
    let last_event = task.events.last().map_or("", |event| &event.display_message);
    let (state, status) = match task.state() {
        _ if matches!(alloc.client_status(), ClientStatus::Lost | ClientStatus::Disconnected) => {
            ("lost", "Lost (its node is unreachable)".to_owned())
        }
        TaskStatus::Running if alloc.desired_status() != DesiredStatus::Run => {
            ("running", "Stopping".to_owned())
        }
        TaskStatus::Running if health.is_empty() => {
            ("running", format!("Up {}", since(&task.started_at)))
        }
        TaskStatus::Running => ("running", format!("Up {} ({health})", since(&task.started_at))),
        TaskStatus::Dead => {
            ("exited", format!("Exited ({exit_code}) {} ago", since(&task.finished_at)))
        }
        _ if exit.is_some() => ("restarting", format!("Restarting ({exit_code})")),
        _ if last_event.is_empty() => ("created", "Created".to_owned()),
        _ => ("created", format!("Created ({})", stead_sys::text::excerpt(last_event))),
    };
    let ports = alloc.allocated_resources.shared.ports.iter().filter(|_| !alloc.has_exited());
    let ports =
        ports.map(|it| format!("{}->{}", it.value, if it.to == 0 { it.value } else { it.to }));
    Instance {
        name: instance_name(alloc, name),
        service: name.to_owned(),
        alloc_id: alloc.id.clone(),
        node_name: alloc.node_name.clone(),
        image: String::new(),
        state,
        health,
        exit_code,
        status,
        ports: ports.collect(),
        urls: Vec::new(),
    }
}
