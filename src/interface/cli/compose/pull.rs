//! Pulls a project's images before anything changes, with the progress display of `image pull`,
//! and finds the services that run an outdated image.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use stead_api_client::v1;
use stead_compose::Project;
use stead_compose::deploy::Choices;
use stead_compose::project::{Service, Text};
use stead_image::Reference;
use stead_plan::hold::Hold;
use stead_view::{Allocation, Image};

use super::launch::Launch;
use super::project::ProjectArgs;
use crate::client::{Client, ClientError};
use crate::exit::Failure;
use crate::image::progress::Display;
use crate::project::Record;
use crate::request::failed;
use crate::resolve::JobRef;
use crate::{image, output};

/// Values of `-pull`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Policy {
    /// Pull the images that the node lacks, and those with `pull_policy: always`
    #[default]
    #[value(alias = "policy", alias = "if_not_present")]
    Missing,
    /// Pull every image, and replace the services whose image has changed
    Always,
    /// Fail if the node lacks an image
    Never,
}

/// Pulls images on `node`, and returns the services whose stored image was replaced. Does nothing
/// if the token may not manage images, because the tasks also pull missing images.
pub(super) async fn images(
    client: &Client,
    files: &ProjectArgs,
    node: &str,
    services: &[&Service],
    policy: Policy,
    is_quiet: bool,
) -> Result<BTreeSet<String>, Failure> {
    let mut renewed = BTreeSet::new();
    let Some(stored) = client.find(v1::images().with("node_id", node)).await else {
        return refused(policy);
    };
    let mut pulled: BTreeMap<(String, Option<&str>), Vec<Image>> = BTreeMap::new();
    for service in services {
        let Ok(reference @ Reference::Registry(_)) = service.image.as_str().parse() else {
            continue;
        };
        let name = reference.to_string();
        let before = named(&stored, &reference);
        let own_policy = service.pull_policy.as_ref().map_or("", Text::as_str);
        let is_never = policy == Policy::Never || own_policy == "never";
        if is_never && before.is_empty() {
            return Err(with_hint(Failure::new(format!(
                "No such image: {}",
                service.image.as_str()
            ))));
        }
        // No registry serves `localhost/…`, the usual name of a loaded image.
        let is_refreshed = (policy == Policy::Always || is_due(service, &before))
            && !name.starts_with("localhost/");
        if is_never || !(before.is_empty() || is_refreshed) {
            continue;
        }
        let platform = service.platform.as_ref().map(Text::as_str);
        let key = (name, platform);
        if !pulled.contains_key(&key) {
            let request = json!({ "Reference": key.0, "Platform": platform.unwrap_or_default() });
            let call = v1::pull_image().with("node_id", node).body(&request);
            let context = format!("Error pulling the image of \"{}\"", service.name);
            let events =
                match client.open(call.with("unchanged", &(!is_refreshed).to_string())).await {
                    Err(ClientError::Status { status: 403, .. }) => return refused(policy),
                    events => events.map_err(failed(&context)).map_err(with_hint)?,
                };
            if !files.is_quiet() {
                output::line(format!("Pulling {}", service.image.as_str()));
            }
            files.status("Image", service.image.as_str(), "Pulling");
            let images = image::follow(events, &context, &mut Display::new(is_quiet)).await;
            pulled.insert(key.clone(), images.map_err(with_hint)?);
            files.status("Image", service.image.as_str(), "Pulled");
        }
        let is_other = |image: &Image| before.iter().all(|old| old.id != image.id);
        if !before.is_empty() && pulled[&key].iter().any(is_other) {
            renewed.insert(service.name.clone());
        }
    }
    Ok(renewed)
}

/// Returns the hold that applies to the image in the service's file.
pub(super) fn hold_of<'a>(holds: &'a [Hold], service: &Service) -> Option<&'a Hold> {
    holds.iter().find(|it| {
        it.pin.task == service.name
            && [&it.pin.written, it.pin.released()].contains(&service.image.as_str())
    })
}

/// Returns the service with the tag that it follows, which an update may have raised.
pub(super) fn with_followed_tag(holds: &[Hold], service: &Service) -> Service {
    let mut service = service.clone();
    if let Some(hold) = hold_of(holds, &service) {
        service.image = Text::literal(hold.pin.released().to_owned(), &service.image.location);
    }
    service
}

/// Whether the service's `pull_policy` requires a newer image than the `stored` ones.
fn is_due(service: &Service, stored: &[&Image]) -> bool {
    let age = |image: &&Image| {
        let time = image.stored_at.parse::<jiff::Timestamp>().ok()?;
        std::time::SystemTime::from(time).elapsed().ok()
    };
    service.max_image_age().is_some_and(|max| stored.iter().filter_map(age).all(|age| age >= max))
}

fn with_hint(failure: Failure) -> Failure {
    if failure.hint.is_some() {
        return failure;
    }
    failure.hint("nothing was changed; `stead image load` adds an image that is in no registry")
}

pub(super) fn named<'a>(stored: &'a [Image], reference: &Reference) -> Vec<&'a Image> {
    let is_same = |name: &String| name.parse().is_ok_and(|it: Reference| it == *reference);
    stored.iter().filter(|image| image.references.iter().any(is_same)).collect()
}

/// Returns the services whose image name now refers to another image than they run, as after an
/// `image load`. Returns none if the token may not list the images.
pub(super) async fn outdated(
    client: &Client,
    node: &str,
    job: &JobRef,
    services: &[&Service],
) -> BTreeSet<String> {
    let stored = client.find(v1::images().with("node_id", node)).await.unwrap_or_default();
    let allocs = client.find(job.at(v1::job_allocs)).await.unwrap_or_default();
    let mut outdated = find_outdated(&stored, &allocs, services);
    if !outdated.is_empty() {
        // These run a digest that an update has set, whatever their tag refers to.
        let current = client.find(job.at(v1::job).read_as()).await.unwrap_or_default();
        for (_, task) in super::stack::tasks(&current) {
            let runs_tag = |it: &&Service| {
                it.name == task.name
                    && stead_model::image_pin::image_of(task) == Some(it.image.as_str())
            };
            if task.meta.contains_key(stead_model::job_meta::FROM_META)
                && !services.iter().any(runs_tag)
            {
                outdated.remove(&task.name);
            }
        }
    }
    outdated
}

/// A service without a container follows the others with the same image name.
fn find_outdated(
    stored: &[Image],
    allocs: &[Allocation],
    services: &[&Service],
) -> BTreeSet<String> {
    let uses = |alloc: &Allocation, image: &Image| {
        image.users.iter().any(|user| user.alloc_id == alloc.id)
    };
    let (mut outdated, mut moved, mut idle) = (BTreeSet::new(), Vec::new(), Vec::new());
    for service in services {
        let Ok(reference) = service.image.as_str().parse::<Reference>() else { continue };
        let current = named(stored, &reference);
        let runs_service = |alloc: &&Allocation| {
            alloc.is_active()
                && alloc.task_states.contains_key(&service.name)
                && stored.iter().any(|image| uses(alloc, image))
        };
        let running: Vec<&Allocation> = allocs.iter().filter(runs_service).collect();
        let is_old = |alloc: &&Allocation| !current.iter().any(|image| uses(alloc, image));
        if running.is_empty() {
            idle.push((service.name.clone(), reference));
        } else if !current.is_empty() && running.iter().any(is_old) {
            outdated.insert(service.name.clone());
            moved.push(reference);
        }
    }
    outdated.extend(idle.into_iter().filter(|(_, it)| moved.contains(it)).map(|(name, _)| name));
    outdated
}

fn refused(policy: Policy) -> Result<BTreeSet<String>, Failure> {
    match policy {
        Policy::Missing | Policy::Never => Ok(BTreeSet::new()),
        Policy::Always => {
            Err(Failure::new("Error pulling images: the node's images are not available")
                .hint("-pull always needs a reachable node, and a token that may pull images"))
        }
    }
}

/// Ends the holds of the selected services whose tag was pulled since, and names the others.
pub(super) async fn release_holds(
    launch: &Launch,
    record: Record<'_>,
    project: &Project,
    choices: &mut Choices,
) {
    let (holds, mut names) = (record.holds().await, choices.selected(project, &launch.services));
    names.retain(|name| {
        let Some(holds) = &holds else { return launch.pull == Policy::Always };
        let hold = project.service(name).and_then(|it| hold_of(holds, it));
        if let Some(hold) = hold.filter(|it| {
            it.has_digest()
                && !it.is_pulled
                && it.cause != stead_plan::hold::Cause::Update
                && !launch.is_quiet
        }) {
            output::note(format!(
                "{}; after `stead compose pull`, `up` installs a newer image",
                hold.describe()
            ));
        }
        hold.is_some_and(|it| it.is_pulled)
    });
    if !names.is_empty() && !choices.no_recreate {
        choices
            .meta
            .push((stead_model::job_meta::PULLED_META.to_owned(), Vec::from_iter(names).join(",")));
    }
}
