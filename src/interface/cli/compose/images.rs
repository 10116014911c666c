//! The `compose images` and `compose pull` commands.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use stead_api_client::v1;
use stead_compose::calls;
use stead_compose::deploy::{self, Choices};
use stead_compose::project::{Service, Text};
use stead_image::Reference;
use stead_model::Timestamp;
use stead_sys::clock;
use stead_view::Image;

use super::api::failure;
use super::control::Services;
use super::project::{ProjectArgs, job_of};
use super::{pull, render};
use crate::client::{Client, Query};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::image::progress::Display;
use crate::request::failed;
use crate::{image, output};

/// List the images of the project's containers
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Form of the output
    #[arg(long, default_value = "table", value_parser = ["table", "json"])]
    format: String,
    /// Print only the image IDs
    #[arg(long, short)]
    quiet: bool,
    #[command(flatten)]
    services: Services,
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let stack = args.services.open(outer, connection).await?;
    let containers = stack.listed().filter(|it| !it.image_id.is_empty()).collect::<Vec<_>>();
    if args.quiet {
        let ids = containers.iter().map(|it| it.image_id.trim_start_matches("sha256:"));
        ids.collect::<BTreeSet<_>>().iter().for_each(output::line);
        return Ok(0);
    }
    let (mut stored, mut objects) = (Vec::<calls::Image>::new(), Vec::new());
    for node in containers.iter().map(|it| it.node_id.as_str()).collect::<BTreeSet<_>>() {
        let call = v1::images().with("node_id", node).read_as();
        stored.append(&mut stack.client.call(call, "Error listing images").await?);
    }
    let mut lines =
        vec!["CONTAINER\tREPOSITORY\tTAG\tPLATFORM\tIMAGE ID\tSIZE\tCREATED".to_owned()];
    for it in containers {
        let image = stored.iter().find(|one| one.id == it.image_id).cloned().unwrap_or_default();
        let (name, default) =
            it.image.split_once('@').map_or((&*it.image, "latest"), |it| (it.0, "<none>"));
        let (repository, tag) =
            name.rsplit_once(':').filter(|it| !it.1.contains('/')).unwrap_or((name, default));
        objects.push(json!({
            "ID": it.image_id, "ContainerName": it.name, "Repository": repository, "Tag": tag,
            "Platform": image.platform, "Size": image.size, "Created": image.created,
        }));
        let created = image.created.as_deref().and_then(Timestamp::parse_rfc3339);
        lines.push(format!(
            "{}\t{repository}\t{tag}\t{}\t{:.12}\t{}\t{}",
            it.name,
            image.platform.unwrap_or_default(),
            it.image_id.trim_start_matches("sha256:"),
            render::decimal_size(image.size.and_then(|it| it.as_f64()).unwrap_or_default()),
            created
                .map_or_else(|| "N/A".into(), |it| render::age(it.0, clock::unix_nanos()) + " ago"),
        ));
    }
    output::line(if args.format == "json" {
        json!(objects).to_string()
    } else {
        render::align(&lines, 20, 3).join("\n")
    });
    Ok(0)
}

/// Pull the images of services; the next `up` uses them
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct PullArgs {
    /// Services [default: all]
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Skip the services with `build`
    #[arg(long)]
    ignore_buildable: bool,
    /// Exit with 0 even if a pull fails
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Also pull the images of their dependencies
    #[arg(long)]
    include_deps: bool,
    /// Replacement for `pull_policy`
    #[arg(long, value_parser = ["missing", "always"])]
    policy: Option<String>,
    /// Do not show the progress
    #[arg(long, short)]
    quiet: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

pub(super) async fn pull(args: PullArgs, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let files = args.project.clone().after(outer).quiet_if(args.quiet);
    let files = files.with_stored_values(connection).await;
    let (project, client) = (files.load_for(&args.services)?.project, connection.client());
    let job = job_of(&project.name, connection);
    let last = deploy::remembered(&client, &job.namespace, &job.id).await.map_err(failure)?;
    let node = last.and_then(|options| options.node);
    let query = Vec::from_iter(node.as_deref().map(|id| ("node_id", id)));
    let stored = client.call(v1::images().query(&query), "Error listing images").await?;
    let mut choices = Choices::default();
    choices.no_deps = !args.include_deps;
    let (selected, mut pulled, mut code) =
        (choices.selected(&project, &args.services), BTreeMap::new(), 0);
    let holds =
        crate::project::Record { client: &client, job: &job }.holds().await.unwrap_or_default();
    let services: Vec<_> =
        project.services.iter().map(|it| pull::with_followed_tag(&holds, it)).collect();
    for service in services.iter().filter(|it| selected.contains(&it.name)) {
        let key @ (name, platform) =
            (service.image.as_str(), service.platform.as_ref().map_or("", Text::as_str));
        if let Some(text) = skipped(&args, service, &stored) {
            files.status("Image", name, text);
            continue;
        }
        let is_pulled = match pulled.get(&key) {
            Some(is_pulled) => *is_pulled,
            None => pull_one(&client, &query, &files, name, platform).await,
        };
        pulled.insert(key, is_pulled);
        if !is_pulled && service.key("build").is_set() {
            output::note(format!("hint: build it with `stead compose build {}`", service.name));
        } else if !is_pulled && !args.ignore_pull_failures {
            code = 1;
        }
    }
    Ok(code)
}

/// Returns the status of a service whose image is not pulled.
fn skipped(args: &PullArgs, service: &Service, stored: &[Image]) -> Option<&'static str> {
    let reference = service.image.as_str().parse::<Reference>().ok();
    let present =
        reference.filter(|it| !pull::named(stored, it).is_empty()).map(|it| it.to_string());
    let policy = args.policy.as_deref().or_else(|| service.pull_policy.as_ref().map(Text::as_str));
    let is_optional = matches!(policy, Some("missing" | "if_not_present"));
    if !service.keys.contains_key("image") {
        Some("Skipped No image to be pulled")
    } else if matches!(policy, Some("never" | "build")) {
        Some("Skipped")
    } else if present
        .is_some_and(|it| it.starts_with("localhost/") || (is_optional && !it.ends_with(":latest")))
    {
        Some("Skipped Image is already present locally")
    } else {
        (args.ignore_buildable && service.key("build").is_set())
            .then_some("Skipped Image can be built")
    }
}

/// Reports the result, and returns whether the pull has succeeded.
async fn pull_one(
    client: &Client,
    query: &Query<'_>,
    files: &ProjectArgs,
    name: &str,
    platform: &str,
) -> bool {
    files.status("Image", name, "Pulling");
    let pulled = async {
        let context = format!("Error pulling {name}");
        let body = json!({ "Reference": name, "Platform": platform });
        let events = client.open(v1::pull_image().query(query).body(&body)).await;
        let is_shown = matches!(files.progress(), "auto" | "tty") && output::is_error_terminal();
        image::follow(events.map_err(failed(&context))?, &context, &mut Display::new(!is_shown))
            .await
    };
    let error: Option<Failure> = if files.is_dry_run() { None } else { pulled.await.err() };
    files.status("Image", name, if error.is_some() { "Error" } else { "Pulled" });
    error.inspect(|failure| output::note(&failure.text)).is_none()
}
