//! The `compose events` and `compose wait` commands, which follow the list of containers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{Args as _, FromArgMatches as _};
use serde_json::json;
use stead_api_client::v1;
use stead_model::Timestamp;
use stead_model::container::{Container, Event, Health, State};
use stead_sys::clock;
use stead_sys::sort::{CollectMap as _, Order as _};

use super::control::Services;
use super::down;
use super::project::ProjectArgs;
use super::stack::{self, Stack, is_up};
use crate::alloc::lines::parse_time;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;

/// Print the events of containers as they occur
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print one JSON object for each event
    #[arg(long)]
    json: bool,
    /// Time of the first event, or a duration before now [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<i64>,
    /// Time at which to exit
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<i64>,
    #[command(flatten)]
    services: Services,
}

/// Waits for a change of the project's containers. The project need not exist.
async fn next(stack: &Stack, index: &mut u64) -> Result<Vec<Container>, Failure> {
    let Stack { client, job, .. } = stack;
    let listed = stack::containers(client, job, index).await;
    if listed.is_ok() {
        return listed;
    }
    let (call, mut jobs_index) = (v1::jobs().namespace(&job.namespace).with("prefix", &job.id), 0);
    loop {
        let jobs = client.watch(call.clone(), &mut jobs_index, "Error listing jobs").await?;
        if jobs.iter().any(|it| it.id == job.id) {
            *index = 0;
            return stack::containers(client, job, index).await;
        }
        // The removal is reported once.
        if std::mem::take(index) != 0 {
            return Ok(Vec::new());
        }
    }
}

/// Returns the exit of a container that has left the list.
async fn last_exit(stack: &Stack, container: &Container) -> Result<Option<i64>, Failure> {
    let call = v1::alloc(&container.alloc_id).namespace(&stack.job.namespace);
    let alloc = stack.client.call(call, "Error reading the exit code").await?;
    let mut events =
        alloc.task_states.get(&container.service).into_iter().flat_map(|it| &it.events);
    Ok(events.rfind(|event| event.kind == "Terminated").map(|event| event.exit_code))
}

/// Returns the events between two lists of containers.
async fn changes<'a>(
    stack: &Stack,
    old: &'a [Container],
    new: &'a [Container],
) -> Vec<(&'a Container, Event)> {
    let time = Timestamp(clock::unix_nanos());
    let observed = |action: &str, exit_code| Event { time, action: action.to_owned(), exit_code };
    let mut before: BTreeMap<_, _> = old.iter().map(|it| (&it.id, it)).collect_map();
    let mut found = Vec::new();
    for it in new {
        let old = before.remove(&it.id);
        let seen: BTreeSet<_> = old.iter().flat_map(|old| &old.events).map(|it| it.time).collect();
        found.extend(
            it.events.iter().filter(|it| !seen.contains(&it.time)).map(|event| (it, event.clone())),
        );
        if let Some(health) = it.health.filter(|health| *health != Health::Starting)
            && old.is_some_and(|old| old.health != it.health)
        {
            found.push((it, observed(&format!("health_status: {}", health.as_str()), 0)));
        }
    }
    for gone in before.into_values().filter(|it| it.state != State::Removed) {
        if is_up(gone)
            && let Ok(Some(code)) = last_exit(stack, gone).await
        {
            found.extend(["stop", "die"].map(|action| (gone, observed(action, code))));
        }
        found.push((gone, observed("destroy", 0)));
    }
    found.order_by_key(|(_, event)| event.time);
    found
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let since = args.since.unwrap_or_else(|| args.until.map_or_else(clock::unix_nanos, |_| 0));
    let (stack, until) =
        (args.services.open(outer, connection).await?, args.until.unwrap_or(i64::MAX));
    let (mut old, mut new, mut index) = (Vec::new(), stack.containers.clone(), 0);
    loop {
        for (container, event) in changes(&stack, &old, &new).await {
            if stack.is_wanted(&container.service) && (since..=until).contains(&event.time.0) {
                output::line(describe(container, &event, args.json));
            }
        }
        let left = u64::try_from(until.saturating_sub(clock::unix_nanos())).unwrap_or(0);
        if left == 0 || output::is_closed() {
            return Ok(0);
        }
        let changed = tokio::time::timeout(Duration::from_nanos(left), next(&stack, &mut index));
        let Ok(changed) = changed.await else { return Ok(0) };
        old = std::mem::replace(&mut new, changed?);
    }
}

fn describe(container: &Container, event: &Event, is_json: bool) -> String {
    let Container { id, service, name, image, .. } = container;
    let mut attributes = container.labels.clone();
    attributes.retain(|name, _| !name.starts_with("com.docker.compose."));
    attributes.extend([("image".into(), image.clone()), ("name".into(), name.clone())]);
    if event.action == "die" {
        attributes.insert("exitCode".into(), event.exit_code.to_string());
    }
    if is_json {
        let object = json!({
            "action": event.action, "attributes": attributes, "id": id, "service": service,
            "time": event.time.rfc3339(), "type": "container",
        });
        return object.to_string();
    }
    let time = jiff::Timestamp::from_nanosecond(event.time.0.into()).unwrap_or_default();
    let time = time.to_zoned(jiff::tz::TimeZone::system()).strftime("%F %T%.6f");
    let pairs: Vec<_> = attributes.iter().map(|(name, value)| format!("{name}={value}")).collect();
    format!("{time} container {} {id} ({})\n", event.action, pairs.join(", "))
}

/// Wait until containers exit, and exit with the code of the last one
#[derive(Debug, clap::Args)]
pub(crate) struct WaitArgs {
    /// Run `down` afterwards
    #[arg(long)]
    down_project: bool,
    #[command(flatten)]
    services: Services,
}

pub(super) async fn wait(args: WaitArgs, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let stack = args.services.open(outer, connection).await?;
    let mut open: Vec<_> =
        stack.listed().filter(|it| it.state != State::Created || it.hold.is_none()).collect();
    if open.is_empty() {
        return Err(Failure::new(format!("no containers for project \"{}\"", stack.job.id)));
    }
    open.order_by_key(|it| it.finished_at);
    let (mut index, mut code) = (0, 0);
    while !open.is_empty() {
        let current = next(&stack, &mut index).await?;
        for old in std::mem::take(&mut open) {
            code = match current.iter().find(|it| it.id == old.id) {
                None => last_exit(&stack, old).await?.unwrap_or(1),
                Some(it) if it.failed || matches!(it.state, State::Exited | State::Removed) => {
                    it.exit_code
                }
                Some(_) => {
                    open.push(old);
                    continue;
                }
            };
            output::line(format!("container \"{}\" exited with status code {code}", old.id));
        }
    }
    if args.down_project {
        let defaults = down::Args::augment_args(clap::Command::new("down"))
            .try_get_matches_from(["down", "--remove-orphans"]);
        let defaults = defaults.and_then(|matches| down::Args::from_arg_matches(&matches));
        let defaults =
            defaults.map_err(|error| Failure::with_context("Error in `down`", &error))?;
        Box::pin(down::run(defaults, stack.files, connection)).await?;
    }
    Ok(u8::try_from(code).unwrap_or(1))
}
