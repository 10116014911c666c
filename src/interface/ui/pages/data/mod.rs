//! The Data tab of a project, and the files of any volume.

mod files;

use std::time::Duration;

use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::acl::{Capability, Level, Permission};
use stead_model::image_volume;
use stead_view::{BackupStatus, DataVolume};

use super::backups::{self, nanos, paragraphs, sentence};
use super::{cluster, project};
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card_with, empty, format, link_button, notice, table,
};
use crate::link;
use crate::route::{Route, action, page, raw};

pub(super) const ROUTES: &[Route] = &[
    page!("projects/*/data", tab),
    raw!("projects/*/data/volumes", volumes),
    page!("volumes/files", volume_files),
    raw!("volumes/files/backups", files::copies),
    raw!("volumes/files/download", files::download),
    action!("volumes/files/upload", files::upload),
];

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the link from a volume's page to its files. `key` is its name on the node.
pub(super) fn browse_button(
    cx: &Context,
    namespace: &str,
    name: &str,
    key: &str,
    node: &str,
) -> Markup {
    let query = [("namespace", namespace), ("volume", name), ("key", key), ("node", node)];
    let may_read = [Capability::ReadFs, Capability::SubmitJob]
        .into_iter()
        .all(|it| cx.allows(Permission::In(namespace, &[it])));
    html! { @if may_read { (link_button(Icon::FOLDER, "Browse files", &link::with_query("/ui/volumes/files", &query))) } }
}

async fn volume_files(cx: &Context) -> Result<Page> {
    let body = files::browser(cx).await?;
    Ok(Page::new(Section::VOLUMES, label(cx.query.get("volume"))).fixed().body(body))
}

async fn tab(cx: &Context) -> Result<Page> {
    let (view, page) = project::frame(cx, "Data").await?;
    if !cx.query.get("volume").is_empty() {
        return Ok(page.fixed().body(files::browser(cx).await?));
    }
    let (namespace, name) = cx.namespaced();
    let status: Option<BackupStatus> =
        cluster::from_node(cx, v1::backup_status().read_as()).await.ok();
    let is_off = status.as_ref().is_some_and(|it| !it.configured);
    let status = status.unwrap_or_default();
    let (is_admin, may_run) =
        (cx.allows(Permission::Management), cx.allows(Permission::Operator(Level::Write)));
    // The table is expensive. It is loaded again only when an operation has ended.
    let newest = status.history.first().map_or("", |it| it.id.as_str());
    let url = link::with_query(
        &format!("{}/data/volumes", link::project(namespace, name)),
        &[("after", newest)],
    );
    let buttons = html! {
        @if status.configured && status.running.is_none() {
            (Action::new("Back up now", "/ui/backups/run").icon(Icon::BACKUPS).allowed(may_run))
            @if is_admin { (link_button(Icon::REVERT, "Restore", &backups::restore_url(["job", name, namespace, ""]))) }
        }
    };
    let set_up = html! {
        p { "This data is lost if the disk fails." }
        @if is_admin { .buttons { (link_button(Icon::BACKUPS, "Set up backups", "/ui/backups/setup")) } }
    };
    let list = cluster::lazy("data-volumes", &url, &html! { p.muted { "Measuring…" } });
    let standby = project::standby::card(cx, &view).await?;
    Ok(page.refresh(REFRESH_INTERVAL).body(html! {
        @if is_off { (notice(Tone::Warning, "No backups", &set_up)) }
        @if let Some(running) = &status.running { (backups::progress(running, may_run, cx.now)) }
        @for problem in status.problems(cx.now / nanos(1)) {
            @if problem.is_severe { (backups::problem_notice(&problem)) }
        }
        div id="data" { (card_with("Volumes", &buttons, &list)) }
        (standby)
    }))
}

async fn volumes(cx: Context, _: Parts) -> Result<Response> {
    let (namespace, name) = cx.namespaced();
    let data =
        cx.api.call(v1::job_data().given(&[("namespace", namespace), ("job", name)])).await?;
    let errors = [data.node_errors.as_slice(), data.target_errors.as_slice()].concat();
    let head = html! { th { "Name" } th.optional { "Node" } th.number { "Size" } th { "Last good backup" } };
    let rows = html! { @for volume in &data.volumes { (row(&cx, volume, data.target_errors.is_empty())) } };
    Ok(cluster::fragment(html! {
        .stack {
            @if !errors.is_empty() { (notice(Tone::Warning, "This list may be incomplete", &paragraphs(&errors))) }
            @if !data.volumes.is_empty() {
                (table("Volumes", &head, &rows))
            } @else if errors.is_empty() {
                (empty(Icon::VOLUMES, "No volumes", &html! { p { "A volume appears here once a service has started with it." } }))
            }
        }
    }))
}

/// Returns the name of a volume without the generated suffix of an image's volume.
fn label(name: &str) -> String {
    let stem =
        || name.trim_end_matches(|c: char| c.is_ascii_hexdigit()).trim_end_matches(['-', '_', '.']);
    cluster::name(if image_volume::is_name(name) { stem() } else { name })
}

fn row(cx: &Context, volume: &DataVolume, are_backups_known: bool) -> Markup {
    let (namespace, name) = cx.namespaced();
    let query = [
        ("namespace", namespace),
        ("volume", volume.name.as_str()),
        ("key", volume.key.as_str()),
        ("node", volume.node_name.as_str()),
    ];
    let url = link::with_query(&format!("{}/data", link::project(namespace, name)), &query);
    html! {
        tr {
            td.cluster-name {
                @if volume.may_read && volume.size.is_some() { a href=(url) { (label(&volume.name)) } } @else { (label(&volume.name)) }
                @if volume.kind == "dump" { " " span.tag { "database dump" } }
                @else if volume.name.starts_with('/') { " " span.tag { "host path" } }
            }
            td.optional { (cluster::name(&volume.node_name)) }
            td.number {
                @if let Some(size) = volume.size { @if size.is_partial { "≥ " } (format::bytes(size.bytes)) } @else { (format::none()) }
            }
            td.cluster-name {
                @if let Some(copy) = &volume.last_backup {
                    (format::ago(nanos(copy.time), cx.now))
                    @if volume.may_read { small { a href=(files::in_backup(&url, copy)) { "Browse the backup" } } }
                } @else if volume.reason.is_empty() {
                    (badge(Tone::Warning, if are_backups_known { "None" } else { "Unknown" }))
                }
                @if !volume.reason.is_empty() { small { "Not copied. " (sentence(&volume.reason)) } }
            }
        }
    }
}
