//! The protection of a domain, and the switch for the login in front of its service.

use std::collections::BTreeMap;

use maud::{Markup, html};
use stead_compose::catalog::{GIT_LOGINS_VALUE, Header, LOGIN_KEY};
use stead_compose::convert::Domain;
use stead_compose::record::{Edit, Effect, Subject, View};
use stead_model::Job;
use stead_plan::access::switch_login;
use stead_plan::api::Request;
use stead_sys::sort::CollectMap as _;
use stead_sys::tasks::cpu_bound;
use stead_view::{IngressReport, IngressRoute};

use super::change::{self, Change, Proposal};
use super::{may_edit, read_to_edit, read_version, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Tone, badge, format};
use crate::response::Outcome;

/// Returns the service behind an address, if that is certain, and whether it asks for a login.
fn state(
    view: &View,
    job: &Job,
    routes: &[&IngressRoute],
    address: &str,
) -> Option<(String, bool)> {
    let mut domains = view.definition.domains.iter().filter_map(|it| it.parse::<Domain>().ok());
    let (domain, tag) = (domains.find(|it| it.host == address), format!("ingress={address}"));
    job.task_groups.iter().find_map(|group| {
        let mut blocks =
            group.services.iter().chain(group.tasks.iter().flat_map(|it| &it.services));
        let (name, block) = match (&domain, &group.tasks[..]) {
            (Some(domain), _) => {
                let is_own = |it: &String| it.split(' ').next() == Some(tag.as_str());
                (&domain.service, blocks.find(|it| it.tags.iter().any(is_own))?)
            }
            (None, [task]) => {
                (&task.name, blocks.find(|it| routes.iter().all(|route| route.service == it.name))?)
            }
            (None, _) => return None,
        };
        let mut values = block.tags.iter().filter_map(|it| it.strip_prefix("ingress.login="));
        Some((name.clone(), values.any(|it| it != "false")))
    })
}

/// Shows who reaches `address` according to the ingress, and the switch.
pub(super) fn cell(
    cx: &Context,
    view: &View,
    job: Option<&Job>,
    report: &IngressReport,
    address: &str,
) -> Markup {
    let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let mut routes: Vec<&IngressRoute> = report.status.routes.iter().collect();
    routes.retain(|it| it.hosts.iter().any(|name| name == host) && it.rule.contains(path));
    let state = job.and_then(|job| state(view, job, &routes, address));
    let has_login = state.as_ref().is_some_and(|it| it.1);
    let reaches: BTreeMap<_, _> = routes.iter().map(|it| (report.reach(it), *it)).collect_map();
    html! {
        @for (reach, route) in &reaches {
            @match (report.restrictions_of(route).is_empty(), route.private) {
                _ if route.urls.is_empty() && !route.is_ready() => { (badge(Tone::Neutral, "Not served")) }
                (true, false) => { (badge(Tone::Neutral, "Public")) }
                (true, true) => { (badge(Tone::Good, "Private")) }
                (false, _) => { (badge(Tone::Good, if has_login { "Login" } else { "Restricted" })) }
            }
            small { (format::capitalize(reach)) @if reaches.len() > 1 { " at " (route.address()) } }
        }
        @if reaches.is_empty() { (badge(Tone::Neutral, "Not served")) }
        @if let Some((service, is_on)) = state {
            form method="post" action=(url(cx, "/login")) data-target=(change::DIALOG) {
                input type="hidden" name="service" value=(service);
                input type="hidden" name="login" value=(!is_on);
                button.switch role="switch" aria-checked=(is_on) aria-label={ "Login for " (address) }
                    disabled[!may_edit(cx, view)] { "Login" }
            }
        }
    }
}

pub(super) async fn submit(cx: &Context) -> Result<Outcome> {
    let view = read_to_edit(cx).await?;
    let (service, is_on) = (cx.form.required("service")?, cx.form.flag("login"));
    let definition = read_version(cx, view.summary.version.number, true).await?.definition;
    let edit = cpu_bound(|| switch_login(&definition, service, is_on)).ok_or_else(|| {
        UiError::invalid("The Compose file decides this login.").hint(format!(
            "Set “{LOGIN_KEY}: {is_on}” in the service there, without a label ingress.login."
        ))
    })?;
    if is_on && edit.set_values.0.contains_key(GIT_LOGINS_VALUE) {
        // A leader of an earlier release stores this value, and adds no login.
        let request = Request { edit: edit.clone(), ..Request::default() };
        let lines = Proposal::new(&view.summary, request).plan(cx).await?.preview.lines;
        if lines.iter().any(|it| {
            it.subject == Subject::Service && it.name == service && it.effect != Effect::Update
        }) {
            return Err(UiError::invalid("The login would not take effect.")
                .hint("The app must run, and all servers must be upgraded."));
        }
    }
    let (name, word) = (format::truncate(service, 80), if is_on { "on" } else { "off" });
    let details = html! {
        p {
            "This turns the stead login " (word) " for all domains of " strong { (name) } ". "
            @if is_on {
                "Phone apps and other clients that are not browsers cannot pass it."
            } @else if let Some(header) = Header::of_project(&definition) {
                (format::truncate(&header.login, 400))
            }
        }
    };
    let edit = Edit { note: format!("Turned the login of {name} {word}"), ..edit };
    Change { project: &view.summary, edit, editors: &[], details, next: "/domains" }
        .submit(cx)
        .await
}
