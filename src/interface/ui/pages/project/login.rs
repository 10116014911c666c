//! The protection of a domain, and the switch for the login in front of its service.

use maud::{Markup, html};
use stead_compose::access::Login;
use stead_compose::catalog::Header;
use stead_compose::convert::Domain;
use stead_compose::record::{Edit, View};
use stead_model::Job;
use stead_plan::api::Request;
use stead_view::IngressRoute;
use stead_view::access::AccessReport;

use super::change::{self, Change, Proposal};
use super::{may_edit, read_to_edit, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Tone, badge, format};
use crate::pages::ingress::audience;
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
    report: &AccessReport,
    address: &str,
) -> Markup {
    let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let mut routes: Vec<&IngressRoute> = report.routes.iter().collect();
    routes.retain(|it| it.hosts.iter().any(|name| name == host) && it.rule.contains(path));
    let state = job.and_then(|job| state(view, job, &routes, address));
    let is_own = |url: &str| {
        let rest = url.split_once("://").map_or("", |(_, rest)| rest);
        let (name, below) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        name.split(':').next() == Some(host) && below.starts_with(path)
    };
    let own: Vec<_> = report.access.iter().filter(|it| is_own(&it.address)).collect();
    html! {
        @for one in &own {
            (audience(one))
            small { (format::capitalize(&format::truncate(&one.detail, 300))) @if own.len() > 1 { " at " (one.address) } }
        }
        @if own.is_empty() { (badge(Tone::Neutral, "Not served")) }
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
    let login = Some(Login { service: Some(service.to_owned()), is_on });
    // A leader of 0.4.0 or earlier ignores the switch, and its plan has no addresses.
    let request = Request { login: login.clone(), ..Request::default() };
    let plan = Proposal::new(&view.summary, request).plan(cx).await?;
    if plan.preview.errors.is_empty() && plan.access.is_empty() {
        return Err(UiError::invalid("The login would not change.")
            .hint("The app must have a domain, and all servers must be upgraded."));
    }
    let (name, word) = (format::truncate(service, 80), if is_on { "on" } else { "off" });
    let details = html! {
        p {
            "This turns the stead login " (word) " for all domains of " strong { (name) } ". "
            @if is_on {
                "Phone apps and other clients that are not browsers cannot pass it."
            } @else if let Some(header) = Header::of_project(&view.definition) {
                (format::truncate(&header.login, 400))
            }
        }
    };
    let edit = Edit { note: format!("Turned the login of {name} {word}"), ..Edit::default() };
    Change { project: &view.summary, edit, editors: &[], details, next: "/domains" }
        .submit_with(cx, login)
        .await
}
