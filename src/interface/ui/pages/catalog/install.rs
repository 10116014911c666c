//! The form that installs an entry. An entry that needs acceptance first shows its review.

use maud::{Markup, html};
use serde_json::json;
use stead_compose::calls;
use stead_compose::catalog::{BUILT_IN, Details, Install, Review, RiskKind};
use stead_model::Items;
use stead_model::acl::Capability;
use stead_view::NodeStub;

use super::{index_tag, namespaces, readable};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Page, Section, Tone, card, code, external_link, field, format, notice};
use crate::link;
use crate::pages::cluster;
use crate::pages::project::plan;
use crate::response::Outcome;

/// Start of the field names of an entry's inputs.
const INPUT_PREFIX: &str = "value.";

fn reference(cx: &Context) -> String {
    format!("{}/{}", cx.param(0), cx.param(1))
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let call = calls::app().given(&[("id", &reference(cx))]).namespace(&readable(cx).await?);
    let app = cx.api.call(call).await?;
    let (namespaces, nodes) =
        (namespaces(cx, Capability::SubmitJob).await?, cluster::nodes(cx).await?);
    let listing = &app.listing;
    let about = html! {
        p.prewrap { (format::truncate(&listing.description, 400)) }
        p.muted { "The app gets automatic updates with a rollback. Backups include it once they are set up." }
        @if !listing.documentation.is_empty() { p { (external_link(&listing.documentation, "Documentation")) } }
    };
    let settings = html! {
        (fields(cx, &app, &namespaces, &nodes))
        .form-error role="alert" data-keep {}
        .buttons {
            button.button.primary disabled[namespaces.is_empty()]
                title=[namespaces.is_empty().then_some("Your role does not allow this")] {
                (if listing.index == BUILT_IN { "Install" } else { "Review" })
            }
        }
    };
    let page = Page::new(Section::CATALOG, format::truncate(&listing.name, 80));
    Ok(page.badges(index_tag(listing)).fixed().body(html! {
        .split {
            form.stack method="post" action=(cx.path) data-target="review" {
                (card("Settings", &settings))
                #review.stack aria-live="polite" data-keep {}
            }
            (card("About", &about))
        }
        details { summary { "Compose file" } (code(&app.compose)) }
    }))
}

/// Suggests a sibling of the web UI's own host name.
fn suggested_domain(ui_host: &str, name: &str) -> String {
    let host = ui_host.split(':').next().unwrap_or_default();
    let parent = host.split_once('.').map_or("", |(_, parent)| parent);
    let is_name = parent.contains('.') && parent.ends_with(|c: char| c.is_ascii_alphabetic());
    if is_name { format!("{name}.{parent}") } else { String::new() }
}

fn text_input(name: &str, value: &str, placeholder: &str, is_required: bool) -> Markup {
    html! {
        input name=(name) value=(value) placeholder=(placeholder) required[is_required] maxlength="4096"
            autocomplete="off" autocapitalize="off" spellcheck="false";
    }
}

fn fields(cx: &Context, app: &Details, namespaces: &[String], nodes: &[NodeStub]) -> Markup {
    let name = app.listing.project_name();
    let domain = text_input(
        "domain",
        &suggested_domain(cx.host(), &name),
        &format!("{name}.example.com"),
        true,
    );
    let node = html! {
        select name="node" {
            option value="" { "Automatic" }
            @for node in nodes { option value=(node.id) { (cluster::name(&node.name)) } }
        }
    };
    html! {
        (field("Name", &text_input("name", &name, "", true), ""))
        @if app.needs_domain { (field("Domain", &domain, "Its DNS record must point to this server. The certificate is automatic.")) }
        @for input in &app.inputs {
            @let label = if input.label.is_empty() { &input.name } else { &input.label };
            @let default = input.default.as_deref();
            @let control = text_input(&format!("{INPUT_PREFIX}{}", input.name), default.unwrap_or_default(), "", default.is_none());
            (field(&format::truncate(label, 80), &control, &format::truncate(&input.help, 400)))
        }
        @if namespaces.len() > 1 { (field("Namespace", &cluster::namespace_select(namespaces, "default"), "")) }
        @else { input type="hidden" name="namespace" value=[namespaces.first()]; }
        @if nodes.len() > 1 { (field("Node", &node, "")) }
        .field {
            div { label.check { input type="checkbox" name="login" checked[!app.login_reason.is_empty()]; "Require a stead login" } }
            small {
                @if app.login_reason.is_empty() { "Not needed: the app has its own login." }
                @else { (format::truncate(&app.login_reason, 400)) " You can turn this off later on the app's Domains tab." }
            }
        }
    }
}

pub(super) async fn submit(cx: &Context) -> Result<Outcome> {
    let (form, mut values) = (&cx.form, Items::default());
    for (name, value) in form.iter() {
        values.0.extend(
            name.strip_prefix(INPUT_PREFIX).map(|name| (name.to_owned(), value.to_owned())),
        );
    }
    let request = Install {
        app: reference(cx),
        name: form.required("name")?.to_owned(),
        domain: form.get("domain").to_owned(),
        values,
        login: Some(form.flag("login")),
        node: Some(form.get("node").to_owned()).filter(|id| !id.is_empty()),
        accept: form.get("accept").to_owned(),
    };
    let (namespace, body) = (form.required("namespace")?, json!(request));
    let query = [("namespace", namespace)];
    let planned = cx.api.call(calls::plan_app().given(&query).body(&body)).await?;
    if !planned.preview.errors.is_empty() {
        return Ok(Outcome::show(plan::render("", &planned.preview, &Markup::default())));
    }
    if !planned.digest.is_empty() && planned.digest != request.accept {
        return Ok(Outcome::show(review(&planned, &request)));
    }
    cx.api.call(calls::install_app().given(&query).body(&body)).await?;
    Ok(Outcome::done(format!("Starting “{}”.", request.name))
        .then_go(link::project(namespace, &request.name)))
}

/// Shows every risk in full, because the button accepts all of them.
fn review(review: &Review, request: &Install) -> Markup {
    let accept = html! { button.button.primary name="accept" value=(review.digest) { "Accept and install" } };
    let reaches_host =
        review.risks.iter().any(|it| matches!(it.kind, RiskKind::HostPath | RiskKind::Privilege));
    html! {
        @if !request.accept.is_empty() {
            (notice(Tone::Warning, "Nothing was installed", &html! { p { "The app or the form changed after the review. This is the new review." } }))
        }
        (card("Review before installing", &html! {
            @if reaches_host { p { "A host path or a privilege can give an app control of the server." } }
            @if review.risks.is_empty() { p { "The app asks for no host path, privilege or public port." } }
            ul.rows {
                @for risk in &review.risks {
                    li {
                        p { strong { (risk.kind.label()) } @if !risk.service.is_empty() { span.muted { " for " (risk.service) } } }
                        p.mono.prewrap { (risk.detail) }
                    }
                }
                li { p { strong { "Images" } } p.mono.prewrap { (review.images.join("\n")) } }
            }
        }))
        (plan::render(&format!("Create {}", request.name), &review.preview, &accept))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_is_suggested_only_beside_a_subdomain() {
        assert_eq!(suggested_domain("stead.example.com:8443", "a"), "a.example.com");
        for host in ["example.com", "127.0.0.1:4646", "[::1]:4646", "localhost"] {
            assert_eq!(suggested_domain(host, "a"), "");
        }
    }
}
