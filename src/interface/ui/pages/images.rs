//! The container images in a node's store, and the cluster's logins for registries.

use maud::{Markup, html};
use serde_json::json;
use stead_api_client::v1;
use stead_model::acl::Permission;
use stead_sys::sort::Order as _;
use stead_view::status::NodeStatus;
use stead_view::{Allocation, Image, NodeStub, RemovedImages};

use super::cluster;
use super::jobs::placement::prose;
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Action, Icon, Page, Section, Tone, dialog, empty, field, format, link_button, notice,
    open_dialog, paginate, search_box, table,
};
use crate::response::Outcome;
use crate::route::{Route, action, page};

pub(super) const ROUTES: &[Route] = &[
    page!("images", list),
    action!("images/pull", pull),
    action!("images/remove", remove),
    action!("images/gc", remove_unused),
    page!("images/logins", logins),
    action!("images/logins", save_login),
    action!("images/logins/remove", remove_login),
];

const LOGINS: &str = "/ui/images/logins";

/// Removes the prefix of Docker Hub, which job files leave out.
fn familiar(reference: &str) -> &str {
    let name = reference.strip_prefix("docker.io/");
    name.map_or(reference, |name| name.strip_prefix("library/").unwrap_or(name))
}

fn short_id(image: &Image) -> &str {
    let hex = image.id.trim_start_matches("sha256:");
    hex.get(..12).unwrap_or(hex)
}

fn title(image: &Image) -> String {
    let name = image.references.first().map(|reference| format::truncate(familiar(reference), 120));
    name.unwrap_or_else(|| format!("Untagged image {}", short_id(image)))
}

async fn list(cx: &Context) -> Result<Page> {
    let mut nodes = cx.api.call(v1::nodes()).await?;
    nodes.order_by(|a, b| {
        (a.status() != NodeStatus::Ready, &a.name).cmp(&(b.status() != NodeStatus::Ready, &b.name))
    });
    let to_logins = html! {
        @if cx.allows(Permission::Management) { (link_button(Icon::KEY, "Registry logins", LOGINS)) }
    };
    let page = Page::new(Section::IMAGES, "Images").actions(to_logins.clone());
    let requested = nodes.iter().find(|node| node.id == cx.query.get("node"));
    let Some(node) = requested.or_else(|| nodes.first()) else {
        let help = html! { p { "Each node has its own image store." } .buttons { (link_button(Icon::PLUS, "Add a node", "/ui/nodes/add")) } };
        return Ok(page.body(empty(Icon::IMAGES, "No nodes yet", &help)));
    };
    let options: Vec<(&str, &str)> =
        nodes.iter().map(|it| (it.id.as_str(), it.name.as_str())).collect();
    let toolbar = html! {
        form.toolbar data-filter { (search_box(cx, "Search images")) (cluster::node_select(&options, &node.id)) }
    };
    let mut images: Vec<Image> =
        match cluster::from_node(cx, v1::images().given(&[("node_id", &node.id)])).await {
            Ok(images) => images,
            Err(error) => {
                let cause = html! { p { (prose(&format::capitalize(&error.message))) } };
                let title = format!("The images of {} cannot be listed", cluster::name(&node.name));
                return Ok(page.body(html! { (toolbar) (notice(Tone::Warning, &title, &cause)) }));
            }
        };
    images.order_by_cached_key(|image| (image.references.is_empty(), title(image)));
    let may = cx.api.may(v1::prune_images().given(&[("node_id", &node.id)])).await;
    let call = v1::node_allocs(&node.id).with("own_group", "true");
    let allocs = cx.api.optional(call).await?.unwrap_or_default();
    let matching: Vec<&Image> = images
        .iter()
        .filter(|it| cluster::is_match(cx, it.references.iter().chain([&it.id])))
        .collect();
    let (shown, pager) = paginate(cx, &matching);
    let head = html! {
        th { "Image" } th.optional { "Used by" } th.optional { "Added" } th.number { "Size" }
        th.end { span.visually-hidden { "Actions" } }
    };
    let rows = html! { @for image in shown { (row(cx, node, image, &allocs, may)) } };
    let unused = images.iter().filter(|image| !image.in_use).count();
    let subtitle = html! {
        span { (format::count(images.len(), "image")) " on " (cluster::node_link(&nodes, &node.id)) }
        @if unused > 0 { span { (unused) " unused" } }
    };
    let help = html! { p { "A node pulls an image when an app needs it. Pull one now to make the first start faster." } };
    let actions = html! { (to_logins) (buttons(node, unused, may)) };
    Ok(page.subtitle(subtitle).actions(actions).body(html! {
        @if !images.is_empty() || nodes.len() > 1 { (toolbar) }
        @if images.is_empty() {
            (empty(Icon::IMAGES, "No images on this node", &help))
        } @else if shown.is_empty() {
            (cluster::no_match("images"))
        } @else {
            (table("Images", &head, &rows)) (pager)
            p.muted { small { "Sizes include the layers that images share, so the store can be smaller than their sum." } }
        }
    }))
}

fn buttons(node: &NodeStub, unused: usize, may: bool) -> Markup {
    let name = cluster::name(&node.name);
    let collect = Action::new("Remove unused", "/ui/images/gc")
        .icon(Icon::TRASH)
        .field("node", &node.id)
        .destructive(
            format!("Remove {} from {name}?", format::count(unused, "unused image")),
            "An app pulls its image again when it starts. An image that was loaded from a file must be loaded again.",
        );
    let input = html! {
        input name="reference" required placeholder="postgres:17" maxlength="1000" autocomplete="off"
            autocapitalize="off" spellcheck="false";
    };
    let fields = html! {
        (field("Image", &input, "A private image needs a registry login."))
        p.cluster-busy role="status" { "Pulling… Leaving this page cancels the pull." }
    };
    let pull = Action::new("Pull", "/ui/images/pull").field("node", &node.id);
    html! {
        @if unused > 0 { (collect.allowed(may)) }
        (open_dialog("pull", Icon::DOWNLOAD, "Pull an image", may))
        (dialog("pull", &format!("Pull an image to {name}"), &fields, &pull))
    }
}

fn row(cx: &Context, node: &NodeStub, image: &Image, allocs: &[Allocation], may: bool) -> Markup {
    let users =
        allocs.iter().filter(|alloc| image.users.iter().any(|user| user.alloc_id == alloc.id));
    let jobs: Vec<(&str, &str)> =
        users.map(|it| (it.namespace.as_str(), it.job_id.as_str())).collect();
    let remove = Action::new(format!("Remove {}", title(image)), "/ui/images/remove")
        .field("node", &node.id)
        .field("image", &image.id)
        .destructive(
            format!("Remove {}?", title(image)),
            format!("The image and all its tags are deleted from {}. An app that needs it must pull it again.", cluster::name(&node.name)),
        );
    html! {
        tr id={ "image-" (image.id) } {
            td.cluster-name {
                strong { (title(image)) }
                @for other in image.references.iter().skip(1).take(5) { small { (format::truncate(familiar(other), 120)) } }
                small.mono { (short_id(image)) }
            }
            td.optional.cluster-name {
                @if !jobs.is_empty() { (cluster::job_links(jobs)) } @else if image.in_use { "In use" } @else { span.muted { "Unused" } }
            }
            td.optional.muted { (format::ago(format::nanos(&image.stored_at), cx.now)) }
            td.number { (format::bytes(image.size)) }
            td.end { @if !image.in_use { (remove.icon(Icon::TRASH).icon_only().quiet().small().allowed(may)) } }
        }
    }
}

async fn pull(cx: &Context) -> Result<Outcome> {
    let reference = cx.form.required("reference")?;
    let call = v1::pull_image().with("node_id", cx.form.required("node")?);
    let call = call.body(&json!({ "Reference": reference }));
    cluster::follow(cx, call, |event| event.images.is_some()).await?;
    Ok(Outcome::done(format!("Pulled {}.", format::truncate(reference, 120))))
}

async fn remove(cx: &Context) -> Result<Outcome> {
    Ok(removed(
        &cx.api
            .call(
                v1::remove_image()
                    .given(&[("node_id", cx.form.required("node")?)])
                    .given(&[("image", cx.form.required("image")?)]),
            )
            .await?,
    ))
}

async fn remove_unused(cx: &Context) -> Result<Outcome> {
    Ok(removed(
        &cx.api.call(v1::prune_images().given(&[("node_id", cx.form.required("node")?)])).await?,
    ))
}

fn removed(result: &RemovedImages) -> Outcome {
    let (count, size) = (format::count(result.images.len(), "image"), format::bytes(result.bytes));
    Outcome::done(format!("Removed {count}, which freed {size}."))
}

async fn logins(cx: &Context) -> Result<Page> {
    let all = cx.api.call(v1::registry_logins()).await?;
    let input = |name: &str| {
        html! { input name=(name) required autocomplete="off" autocapitalize="off" spellcheck="false"; }
    };
    let password =
        html! { input type="password" name="password" required autocomplete="new-password"; };
    let fields = html! {
        (field("Registry", &input("registry"), "Such as ghcr.io, or docker.io for Docker Hub. This replaces its earlier login."))
        (field("User name", &input("username"), ""))
        (field("Password or token", &password, "It is stored encrypted, and never shown again. Read access is enough."))
    };
    let add = html! {
        (open_dialog("registry-login", Icon::PLUS, "Add a login", true))
        (dialog("registry-login", "Add a login", &fields, &Action::new("Save", LOGINS)))
    };
    let remove = |registry: &str| {
        Action::new(format!("Remove {registry}"), format!("{LOGINS}/remove"))
            .field("registry", registry)
            .destructive(
                format!("Remove the login for {registry}?"),
                "Its private images can no longer be pulled or updated.",
            )
    };
    let head = html! { th { "Registry" } th { "User name" } th.end { span.visually-hidden { "Actions" } } };
    let rows = html! {
        @for it in &all {
            tr {
                td.cluster-name { (it.registry) }
                td.cluster-name { (it.username) }
                td.end { (remove(&it.registry).icon(Icon::TRASH).icon_only().quiet().small()) }
            }
        }
    };
    let about = html! { p.muted { "With a login, every app on every node can use the private images of that registry." } };
    Ok(Page::new(Section::IMAGES, "Registry logins").actions(add).body(html! {
        @if all.is_empty() { (empty(Icon::KEY, "No logins yet", &about)) }
        @else { (table("Registry logins", &head, &rows)) (about) }
    }))
}

async fn save_login(cx: &Context) -> Result<Outcome> {
    let login = json!({
        "Registry": cx.form.required("registry")?,
        "Username": cx.form.required("username")?,
        "Password": cx.form.get("password"),
    });
    let call = v1::put_registry_login().body(&login);
    let saved = cx.api.call(call).await.map_err(super::settings_form::plain)?;
    Ok(Outcome::done(format!("Saved the login. {}", saved.warnings.concat()).trim_end()))
}

async fn remove_login(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::remove_registry_login().with("registry", cx.form.get("registry"))).await?;
    Ok(Outcome::done("Removed the login."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_prefix_of_docker_hub_is_removed() {
        let references = ["docker.io/library/redis:7", "docker.io/a/b:1", "ghcr.io/library/b:1"];
        assert_eq!(references.map(familiar), ["redis:7", "a/b:1", "ghcr.io/library/b:1"]);
    }
}
