//! The service catalog: each service with its instances, their health and their addresses.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::escape::GoString;
use stead_sys::sort::Order as _;
use stead_view::status::CheckStatus;
use stead_view::{Node, ServiceInstance, host_port};

use super::allocations::addresses::{self, Addresses};
use super::cluster;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Icon, Page, Section, Tone, badge, card, command, empty, format, notice, paginate, search_box,
    table,
};
use crate::link;
use crate::route::{Route, page};

pub(super) const ROUTES: &[Route] = &[page!("services", list), page!("services/*", detail)];

/// Maximum number of tags in a row of the list, and on a service's page.
const MAX_TAGS: [usize; 2] = [2, 100];
/// Maximum number of instances whose failed checks or ports are read.
const MAX_INSPECTED: usize = 3;
const EXAMPLE: &str = "service {\n  name = \"web\"\n  port = \"http\"\n}";

fn health(instances: &[&ServiceInstance]) -> (Tone, String) {
    let count = |status: &str| instances.iter().filter(|it| it.status == status).count();
    match (count("success"), count("failure"), instances.len()) {
        (healthy, _, total) if healthy == total => (Tone::Good, format!("{healthy} healthy")),
        (0, 0, _) => (Tone::Info, "Starting".to_owned()),
        (healthy, failing, total) => {
            let tone = if failing == 0 {
                Tone::Info
            } else if healthy == 0 {
                Tone::Bad
            } else {
                Tone::Warning
            };
            (tone, format!("{healthy} of {total} healthy"))
        }
    }
}

fn tags(instances: &[&ServiceInstance], limit: usize, max_chars: usize) -> Markup {
    let tags: BTreeSet<&String> = instances.iter().flat_map(|it| &it.tags).collect();
    html! {
        @if !tags.is_empty() {
            .inline {
                @for tag in tags.iter().take(limit) { span.tag { (format::truncate(tag, max_chars)) } }
                @if tags.len() > limit { small.muted { "+" (tags.len() - limit) } }
            }
        }
    }
}

fn jobs(instances: &[&ServiceInstance]) -> Markup {
    cluster::job_links(
        instances.iter().map(|it| (it.namespace.as_str(), it.job_id.as_str())).collect(),
    )
}

async fn list(cx: &Context) -> Result<Page> {
    let instances = cx.api.call(v1::service_instances().namespace("*")).await?;
    let page = Page::new(Section::SERVICES, "Services")
        .subtitle(html! { span { "The names by which your jobs find each other" } });
    if instances.is_empty() {
        let help = html! {
            p { "Add a " code { "service" } " block to a group. Other tasks then reach it by name, through DNS and templates." }
            (command(EXAMPLE))
        };
        return Ok(page.body(empty(Icon::SERVICES, "No services are registered", &help)));
    }
    let mut by_name: BTreeMap<(&str, &str), Vec<&ServiceInstance>> = BTreeMap::new();
    for it in &instances {
        by_name.entry((&it.service_name, &it.namespace)).or_default().push(it);
    }
    let is_match = |it: &&ServiceInstance| {
        cluster::is_match(
            cx,
            [&it.service_name, &it.namespace, &it.job_id].into_iter().chain(&it.tags),
        )
    };
    let mut services: Vec<_> =
        by_name.into_values().filter(|all| all.iter().any(is_match)).collect();
    services.order_by_key(|all| health(all).0 < Tone::Warning);
    let (shown, pager) = paginate(cx, &services);
    let head = html! {
        th { "Service" } th { "Health" } th.optional { "Address" } th.optional { "Job" } th.optional { "Tags" }
    };
    let rows = html! { @for instances in shown { (service_row(instances)) } };
    Ok(page.body(html! {
        form.toolbar data-filter { (search_box(cx, "Search names, jobs and tags")) }
        @if shown.is_empty() { (cluster::no_match("services")) } @else { (table("Services", &head, &rows)) (pager) }
    }))
}

fn service_row(instances: &[&ServiceInstance]) -> Markup {
    let Some(first) = instances.first() else { return Markup::default() };
    let (url, (tone, label)) =
        (link::service(&first.namespace, &first.service_name), health(instances));
    html! {
        tr id=(url) {
            td.cluster-name {
                a.row-link href=(url) { (cluster::name(&first.service_name)) } (cluster::namespace_tag(&first.namespace))
            }
            td { (badge(tone, &label)) }
            td.optional.cluster-name {
                (cluster::mono(&cluster::name(&host_port(&first.address, first.port))))
                @if instances.len() > 1 { span.muted.nowrap { " +" (instances.len() - 1) } }
            }
            td.optional.cluster-name { (jobs(instances)) }
            td.optional { (tags(instances, MAX_TAGS[0], 28)) }
        }
    }
}

async fn detail(cx: &Context) -> Result<Page> {
    let (namespace, name) = cx.namespaced();
    let call = v1::service_instances().given(&[("namespace", namespace), ("name", name)]);
    let all = cx.api.call(call).await?;
    let mut instances: Vec<&ServiceInstance> = all.iter().collect();
    instances.order_by_key(|&it| (it.status() == CheckStatus::Success, &it.node_name, it.port));
    let Some(first) = instances.first() else {
        let error = UiError::not_found(format!(
            "No instance of the service “{}” is running.",
            cluster::name(name)
        ));
        return Err(error.hint("A service is listed while a task of its job runs."));
    };
    let (tone, label) = health(&instances);
    let (shown, pager) = paginate(cx, &instances);
    let head =
        html! { th { "Address" } th { "Health" } th { "Allocation" } th.optional { "Node" } };
    let rows = html! { @for instance in shown { (instance_row(instance)) } };
    let (failures, ports) = (failures(cx, &instances).await, ports(cx, first).await);
    let node = cx.api.unwatched().call(v1::node(&first.node_id)).await.ok();
    let tags = tags(&instances, MAX_TAGS[1], 300);
    Ok(Page::new(Section::SERVICES, name)
        .badges(html! { (badge(tone, &label)) (cluster::namespace_tag(namespace)) })
        .subtitle(html! { span { "Registered by " (jobs(&instances)) } })
        .body(html! {
            (failures)
            (card("Instances", &html! { (table("Instances", &head, &rows)) (pager) }))
            .columns {
                (discovery(first, node.as_ref()))
                @if !ports.0.is_empty() || !tags.0.is_empty() {
                    .stack { (ports) @if !tags.0.is_empty() { (card("Tags", &tags)) } }
                }
            }
        }))
}

fn instance_row(instance: &ServiceInstance) -> Markup {
    let (tone, label) = match instance.status() {
        CheckStatus::Success => (Tone::Good, "Healthy"),
        CheckStatus::Failure => (Tone::Bad, "Failing"),
        _ => (Tone::Info, "Starting"),
    };
    html! {
        tr id={ "instance-" (instance.id) } {
            td.cluster-name { (cluster::mono(&host_port(&instance.address, instance.port))) }
            td { (badge(tone, label)) }
            td { a.mono href=(link::alloc(&instance.alloc_id)) { (format::short_id(&instance.alloc_id)) } }
            td.optional.cluster-name { a href=(link::node(&instance.node_id)) { (cluster::name(&instance.node_name)) } }
        }
    }
}

/// Returns the output of the failed checks of the first few failing instances.
async fn failures(cx: &Context, instances: &[&ServiceInstance]) -> Markup {
    let failing: Vec<_> =
        instances.iter().filter(|it| it.status() == CheckStatus::Failure).collect();
    let mut requests = Vec::new();
    for instance in failing.iter().take(MAX_INSPECTED) {
        requests.push(Box::pin(failed_checks(cx, instance)));
    }
    let checks = futures::future::join_all(requests).await;
    let body = html! {
        @for check in checks { (check) }
        p { "DNS leaves out an instance until its checks pass." }
    };
    let verb = if failing.len() == 1 { "fails its" } else { "fail their" };
    let title = format!("{} {verb} health checks", format::count(failing.len(), "instance"));
    html! { @if !failing.is_empty() { (notice(health(instances).0, &title, &body)) } }
}

async fn failed_checks(cx: &Context, instance: &ServiceInstance) -> Markup {
    let checks =
        cluster::from_node(cx, v1::alloc_checks(&instance.alloc_id)).await.unwrap_or_default();
    let failed = checks
        .values()
        .filter(|it| it.service == instance.service_name && it.status() == CheckStatus::Failure);
    html! {
        @for check in failed.take(MAX_INSPECTED) {
            p {
                a.mono href=(link::alloc(&instance.alloc_id)) { (format::short_id(&instance.alloc_id)) }
                " "
                // A check without a name is named after its service.
                @if !check.check.starts_with("service: ") { (cluster::name(&check.check)) ": " }
                @if check.status_code >= 100 { "status " (check.status_code) ". " }
                (format::truncate(check.output.trim(), 300))
            }
        }
    }
}

/// Returns the addresses of an instance's port, with who can reach them.
async fn ports(cx: &Context, instance: &ServiceInstance) -> Markup {
    let Ok(alloc) = cx.api.unwatched().call(v1::alloc(&instance.alloc_id)).await else {
        return Markup::default();
    };
    let mut found = Addresses::load(cx, &[&alloc]).await.of(&alloc);
    found.retain(|address| address.socket.port() == instance.port);
    html! { @if !found.is_empty() { (card("Reach it from outside", &addresses::list(&found))) } }
}

/// Returns the ways in which a task finds the service. `node` is `None` if it cannot be read.
fn discovery(instance: &ServiceInstance, node: Option<&Node>) -> Markup {
    let ServiceInstance { service_name: name, namespace, .. } = instance;
    let domain = node
        .and_then(|node| node.attributes.get("stead.dns.domain"))
        .map_or("stead", String::as_str);
    let template = format!(
        "{{{{ range nomadService {} }}}}\n{{{{ .Address }}}}:{{{{ .Port }}}}\n{{{{ end }}}}",
        GoString(name)
    );
    let body = html! {
        @if !domain.is_empty() {
            p.muted { "By DNS, in bridge mode. In the same namespace, " code { (cluster::name(name)) } " is enough. The SRV record has the port." }
            (command(&format!("{name}.{namespace}.service.{domain}")))
        }
        p.muted { "In a template, which is rendered again when the instances change:" }
        (command(&template))
    };
    card("Reach it from another job", &body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_follows_the_checks_of_all_instances() {
        for (statuses, tone, label) in [
            (["success", "success"], Tone::Good, "2 healthy"),
            (["pending", "pending"], Tone::Info, "Starting"),
            (["success", "pending"], Tone::Info, "1 of 2 healthy"),
            (["success", "failure"], Tone::Warning, "1 of 2 healthy"),
            (["pending", "failure"], Tone::Bad, "0 of 2 healthy"),
        ] {
            let all = statuses
                .map(|it| ServiceInstance { status: it.to_owned(), ..ServiceInstance::default() });
            assert_eq!(health(&all.each_ref()), (tone, label.to_owned()));
        }
    }
}
