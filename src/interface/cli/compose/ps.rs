//! The `compose ps` command.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::container::{Container, Health, State};
use stead_model::{bind_mount, project};
use stead_sys::clock;
use stead_view::IngressStatus;

use super::control::Services;
use super::port::{self, Publisher};
use super::project::ProjectArgs;
use super::render::{self, Row};
use super::stack::{Stack, is_up};
use super::{summary, volumes};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output_format::OutputFormat;
use crate::{format, output};

const STATES: [&str; 10] = [
    "created",
    "running",
    "paused",
    "restarting",
    "exited",
    "lost",
    "removing",
    "dead",
    "sleeping",
    "waking",
];
const COLUMNS: [(&str, &str); 7] = [
    ("Name", "NAME"),
    ("Image", "IMAGE"),
    ("Command", "COMMAND"),
    ("Service", "SERVICE"),
    ("RunningFor", "CREATED"),
    ("Status", "STATUS"),
    ("Ports", "PORTS"),
];

/// List the project's containers, and its URLs
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Also list the containers that do not run, and those of `run`
    #[arg(long, short)]
    all: bool,
    /// Print only the allocation IDs
    #[arg(long, short, conflicts_with_all = ["json", "t"])]
    quiet: bool,
    /// Print only the names of the services
    #[arg(long = "services")]
    only_services: bool,
    /// State of the containers to list; repeatable
    #[arg(long, value_name = "STATE", value_parser = STATES)]
    status: Vec<String>,
    /// Another form of -status
    #[arg(long, value_name = "status=STATE", value_parser = parse_filter)]
    filter: Vec<String>,
    /// `table`, `json`, a Go template, or `table TEMPLATE`, with Docker's fields
    #[arg(long, default_value = "table", conflicts_with_all = ["json", "t"])]
    format: String,
    /// Do not shorten IDs, commands and mounts
    #[arg(long)]
    no_trunc: bool,
    /// List the services that are not in the files [default: true]
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    orphans: Option<bool>,
    #[command(flatten)]
    own_format: OutputFormat,
    #[command(flatten)]
    services: Services,
}

fn parse_filter(text: &str) -> Result<String, String> {
    let state = text.strip_prefix("status=").filter(|state| STATES.contains(state));
    state
        .map(str::to_owned)
        .ok_or_else(|| format!("expected `status=` and one of {}", STATES.join(", ")))
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let mut stack = args.services.open(outer, connection).await?;
    super::older_agent::add_health(&stack.client, &stack.job, &mut stack.containers).await;
    let states = [&args.status[..], &args.filter].concat();
    if args.all || !states.is_empty() {
        stack.add_one_offs().await?;
    }
    let is_shown = |it: &&Container| {
        if !states.is_empty() {
            return states.iter().any(|state| state == it.state.as_str());
        }
        let has_completed = it.state == State::Exited && it.exit_code == 0;
        // Scripts pass the IDs of failed containers to `stead alloc`.
        let has_id = args.quiet && it.hold.is_none();
        args.all || is_up(it) || ((has_id || args.own_format.is_given()) && !has_completed)
    };
    let own =
        stack.listed().filter(|it| args.orphans != Some(false) || stack.is_enabled(&it.service));
    let (shown, hidden): (Vec<_>, Vec<_>) = own.partition(is_shown);
    if args.quiet || args.only_services {
        let names = shown.iter().map(|it| if args.quiet { &it.alloc_id } else { &it.service });
        let mut seen = BTreeSet::new();
        names.filter(|name| seen.insert(*name)).for_each(output::line);
        return Ok(0);
    }
    let routes = summary::routes(&stack.client, &stack.job).await.unwrap_or_default();
    if let Some(text) =
        args.own_format.render(&shown.iter().map(|it| instance(it, &routes)).collect())?
    {
        output::line(text);
        return Ok(0);
    }
    let mut rows: Vec<Row> = shown.iter().map(|it| row(&stack, it, args.no_trunc)).collect();
    let mut columns = COLUMNS.to_vec();
    if args.format == "table" && !routes.routes.is_empty() {
        columns.push(("URL", "URL"));
        for (row, container) in rows.iter_mut().zip(&shown) {
            row.fields["URL"] = urls(container, &routes).join(", ").into();
        }
    }
    render::list(&args.format, &columns, &rows)?.iter().for_each(output::line);
    if args.format == "table" && states.is_empty() {
        print_problems(&stack, &hidden, &routes);
        crate::job::standby::print_notes(&stack.client, &stack.job).await;
    }
    Ok(0)
}

fn print_problems(stack: &Stack, hidden: &[&Container], routes: &IngressStatus) {
    if stack.stored.is_none() {
        output::note(format!("Project \"{}\" is not running", stack.job.id));
    }
    for it in
        hidden.iter().filter(|it| it.hold.is_none() && (it.failed || it.state == State::Created))
    {
        output::note(format!("warning: {} is not running: {}", it.service, describe(it)));
    }
    for route in routes.routes.iter().filter(|route| !route.is_ready()) {
        output::note(format!("warning: {} is not served: {}", route.address(), route.explanation));
    }
}

fn urls(container: &Container, routes: &IngressStatus) -> Vec<String> {
    let own = routes.routes.iter();
    let own = own.filter(|route| route.backends.iter().any(|it| it.alloc_id == container.alloc_id));
    let mut urls: Vec<String> = own.flat_map(|route| route.urls.clone()).collect();
    urls.dedup();
    urls
}

/// Returns a status such as `Up 2 hours (healthy)`.
pub(crate) fn describe(it: &Container) -> String {
    status(it, render::age)
}

/// Replaces Nomad's verdict on a dead task, which hides the cause, with the failure before it.
pub(crate) async fn explain(client: &Client, containers: &mut [Container]) {
    for it in containers.iter_mut().filter(|it| it.message == "Unhealthy because of dead task") {
        let alloc = Box::pin(client.find(v1::alloc(&it.alloc_id).namespace("*"))).await;
        let state = alloc.as_ref().and_then(|alloc| alloc.task_states.get(it.service.as_str()));
        let cause = state.and_then(|state| {
            state.failures().filter(|event| event.kind != "Alloc Unhealthy").last()
        });
        it.message = cause.map_or_else(
            || "the service is not running".to_owned(),
            |event| event.display_message.clone(),
        );
    }
}

/// `age` formats the time between two Unix nanoseconds.
fn status(it: &Container, age: fn(i64, i64) -> String) -> String {
    let [up, down] = [it.started_at, it.finished_at].map(|time| age(time.0, clock::unix_nanos()));
    match (it.state, it.health) {
        (State::Running, _) if it.is_leaving => "Stopping".to_owned(),
        (State::Running, None) => format!("Up {up}"),
        (State::Running, Some(Health::Starting)) => format!("Up {up} (health: starting)"),
        (State::Running, Some(health)) => format!("Up {up} ({})", health.as_str()),
        (State::Paused, _) => format!("Up {up} (Paused)"),
        // After a reboot, a container has no recorded exit.
        (State::Restarting, _) if it.finished_at.is_never() => {
            format!("Restarting ({})", stead_sys::text::excerpt(&it.message))
        }
        (State::Exited | State::Removed, _) if it.finished_at.is_never() => {
            format!("Exited ({})", it.exit_code)
        }
        (State::Restarting, _) => format!("Restarting ({}) {down} ago", it.exit_code),
        (State::Exited | State::Removed, _) => format!("Exited ({}) {down} ago", it.exit_code),
        (State::Sleeping, _) => format!("Sleeping {down}"),
        (State::Waking, _) => "Waking".to_owned(),
        (State::Lost, _) => "Lost (its node is unreachable)".to_owned(),
        (State::Created, _) if it.hold.is_some() || it.message.is_empty() => "Created".to_owned(),
        (State::Created, _) => format!("Created ({})", stead_sys::text::excerpt(&it.message)),
    }
}

/// Returns an entry of `-json` and `-t`.
fn instance(it: &Container, routes: &IngressStatus) -> Value {
    let ports = it.ports.iter().filter(|_| it.state != State::Exited);
    let ports =
        ports.map(|it| format!("{}->{}", it.value, if it.to == 0 { it.value } else { it.to }));
    json!({
        "Name": format!("{}-{}", it.service, it.replica),
        "Service": it.service,
        "AllocID": it.alloc_id,
        "NodeName": it.node_name,
        "Image": it.image,
        "State": if it.failed && it.state == State::Created { State::Exited } else { it.state },
        "Health": it.health.map_or("", Health::as_str),
        "ExitCode": it.exit_code,
        "Status": status(it, |since, now| format::span(now.saturating_sub(since) / 1_000_000_000)),
        "Ports": ports.collect::<Vec<_>>(),
        "URLs": urls(it, routes),
    })
}

/// Returns an entry of `-format`.
fn row(stack: &Stack, it: &Container, is_full: bool) -> Row {
    let shorten = |text: &str, most: usize| {
        if is_full || text.chars().count() <= most {
            text.to_owned()
        } else {
            format!("{text:.0$}…", most - 1)
        }
    };
    let quote = |word: &String| if word.contains(' ') { format!("'{word}'") } else { word.clone() };
    let command = it.command.iter().map(quote).collect::<Vec<_>>().join(" ");
    let (definition, ports) = (stack.definition(it), port::publishers(stack, it));
    let config = definition.and_then(|(_, _, task)| task.config.as_ref());
    let binds = config.into_iter().flat_map(bind_mount::bind_mounts).map(|bind| bind.source);
    let binds = binds.filter(|source| source.starts_with('/'));
    let volumes = volumes::of(stack, it);
    let mounts = volumes.iter().map(String::as_str).chain(binds).map(|name| shorten(name, 15));
    let networks = definition.map(|(job, group, _)| project::networks(job, group));
    let mut labels = it.labels.clone();
    let is_one_off = if stack.one_offs.contains_key(&it.id) { "True" } else { "False" };
    labels.insert("com.docker.compose.oneoff".to_owned(), is_one_off.to_owned());
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let fields = json!({
        "Command": format!("{:?}", shorten(&command, 20)),
        "CreatedAt": format::time(it.created_at.0).replace('T', " ").replace('Z', " +0000 UTC"),
        "Engine": "",
        "ExitCode": it.exit_code,
        "Health": it.health.map_or("", Health::as_str),
        "ID": if is_full { it.id.clone() } else { format!("{:.12}", it.id) },
        "Image": it.image,
        "Labels": pairs.join(","),
        "LocalVolumes": volumes.len().to_string(),
        "Mounts": mounts.collect::<Vec<_>>().join(","),
        "Name": it.name,
        "Names": it.name,
        "Networks": networks.unwrap_or_default().join(","),
        "Ports": port::describe(&ports),
        "Project": stack.job.id,
        "Publishers": ports.iter().map(Publisher::json).collect::<Value>(),
        "RunningFor": render::age(it.created_at.0, clock::unix_nanos()) + " ago",
        "Service": it.service,
        "Size": "0B",
        "State": it.state,
        "Status": describe(it),
    });
    Row { fields, labels }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_without_an_exit_has_no_age() {
        let it = Container {
            state: State::Restarting,
            message: "No disk".to_owned(),
            ..Container::default()
        };
        assert_eq!(status(&it, render::age), "Restarting (No disk)");
    }
}
