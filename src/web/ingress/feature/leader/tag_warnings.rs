//! Warnings about the tags that define ingress routes.

use stead_model::{Job, Service, TaskGroup};
use stead_routes::extensions::ExtendedSettings;
use stead_routes::settings::{has_ingress_tag, has_traefik_tag};
use stead_server::Server;
use stead_state::State;
use stead_traefik::{NO_TRAEFIK, Traefik, is_traefik};

use crate::feature::feed::{may_route, preview};

const MAX_WARNINGS: usize = 50;

/// Returns the warnings under `settings`, which stand for those of all nodes.
pub(crate) fn warnings(
    server: &Server,
    state: &State,
    settings: &ExtendedSettings,
    job: &Job,
) -> Vec<String> {
    let services = || job.task_groups.iter().flat_map(TaskGroup::all_services);
    let with = |is_wanted: &dyn Fn(&[String]) -> bool| {
        services().find(|it| is_wanted(&it.tags) || is_wanted(&it.canary_tags))
    };
    let mut found = Vec::new();
    let mut warn = |service: &str, text: &str| found.push(format!("service {service:?}: {text}"));
    if let Some(service) = with(&has_ingress_tag).filter(|_| !settings.enabled) {
        let text = "its `ingress=` tag has no effect, because the ingress is disabled; hint: set \
                    `ingress { enabled = true }` in the agent's configuration";
        warn(&service.name, text);
    }
    // With the ingress disabled, as on an upgraded node, the tags are meant for another proxy.
    let ignores_traefik = settings.enabled && settings.traefik.is_none();
    let is_unserved = |tags: &[String]| has_traefik_tag(tags) && !has_ingress_tag(tags);
    if let Some(service) = with(&is_unserved).filter(|_| ignores_traefik)
        && !has_traefik(state, job)
    {
        let text = format!(
            "the built-in ingress ignores its Traefik tags, and {NO_TRAEFIK}, so only a \
                    Traefik outside the cluster can serve its routes; hint: run your Traefik job, or \
                    copy the middlewares of its entry points and set `ingress {{ traefik_tags = true }}` \
                    in the agent's configuration"
        );
        warn(&service.name, &text);
    }
    for service in services().filter(|_| settings.enabled) {
        for tag in service.tags.iter().chain(&service.canary_tags).filter(|tag| is_mistyped(tag)) {
            let text = format!(
                "the tag {tag:?} creates no route; hint: write `ingress=` and a host name with a \
                 dot, such as `ingress=app.example.com`"
            );
            warn(&service.name, &text);
        }
    }
    for service in services().filter(|it| !may_route(&it.tags, settings.traefik.is_some())) {
        if let Some(tag) = guard(service) {
            let text = format!(
                "the tag {tag:?} has no effect, because the ingress serves no route of this service; \
                 hint: add `ingress=HOST` here, or move the tag to the service that has the route"
            );
            warn(&service.name, &text);
        }
    }
    let is_routed = |tags: &[String]| may_route(tags, settings.traefik.is_some());
    if settings.enabled && with(&is_routed).is_some() {
        for service in services().filter(|it| settings.reads(&it.tags) && lacks_port(it)) {
            warn(
                &service.name,
                "its routes are not served, because it has no port; hint: set `port`",
            );
        }
        for problem in preview(server, state, settings, job) {
            warn(&problem.service, &problem.message);
        }
    }
    if settings.enabled && (with(&has_traefik_tag).is_some() || runs_traefik(job)) {
        // The submitter may not be authorized to read the jobs of other namespaces.
        let others = state.jobs().filter(|it| it.namespace == job.namespace && it.id != job.id);
        let all = others.map(|it| &**it).chain([job]);
        found.extend(all.flat_map(|it| lost_middlewares(settings, it)));
    }
    found.dedup();
    found.truncate(MAX_WARNINGS);
    found
}

/// Returns whether a tag resembles `ingress=HOST` and creates no route. A switch such as
/// `ingress=true` is meant for another program.
fn is_mistyped(tag: &str) -> bool {
    let lower = tag.trim().to_ascii_lowercase();
    let Some((key, value)) = lower.split_once(['=', ':', ' ']) else { return false };
    let is_switch = ["true", "false", "yes", "no", "on", "off", "enabled", "disabled", "0", "1"]
        .contains(&value.trim_start_matches(['=', ' ']));
    let is_similar = stead_jobspec::similar_name(key, ["ingress", "egress", "progress", "ignore"]);
    is_similar == Some("ingress") && !is_switch && !may_route(&[tag.to_owned()], false)
}

/// Warns about the middlewares that Traefik has on an entry point and the ingress lacks, once the
/// ingress reads its tags or Traefik has stopped.
pub(super) fn lost_middlewares(settings: &ExtendedSettings, job: &Job) -> Vec<String> {
    let has_middlewares = |name: &str| {
        let defaults = &settings.extensions.entry_defaults;
        settings.entry_point(name).is_some_and(|ours| {
            ours.private || defaults.get(&ours.name).is_some_and(|it| !it.middlewares.is_empty())
        })
    };
    let is_replaced = settings.traefik.is_some() || job.is_stopped();
    let traefik = is_replaced.then(|| Traefik::of(job)).flatten();
    traefik.map(|it| it.warnings(has_middlewares)).unwrap_or_default()
}

/// Whether a Traefik runs in the cluster once `job` is registered.
pub(super) fn has_traefik(state: &State, job: &Job) -> bool {
    state.services().any(|(key, _)| &*key.name == "traefik")
        || runs_traefik(job)
        || state.jobs().any(|it| it.key() != job.key() && !it.is_stopped() && runs_traefik(it))
}

/// Returns a tag that restricts the routes of its service.
fn guard(service: &Service) -> Option<&String> {
    service.tags.iter().find(|tag| {
        let (key, value) = tag.split_once('=').unwrap_or((tag, ""));
        value != "false"
            && matches!(key, "ingress.login" | "ingress.private" | "ingress.client_cert")
    })
}

fn runs_traefik(job: &Job) -> bool {
    job.task_groups.iter().flat_map(|group| &group.tasks).any(is_traefik)
}

/// Traefik's tags may name a port or another service, or only define middlewares.
fn lacks_port(service: &Service) -> bool {
    service.port_label.is_empty() && has_ingress_tag(&service.tags)
}
