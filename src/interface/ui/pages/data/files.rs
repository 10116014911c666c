//! Browses a volume, as it is now or in a backup. Tasks control the files, so their names appear
//! only as escaped text, and their contents only as a download.

use axum::http::request::Parts;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use maud::{Markup, html};
use percent_encoding::percent_decode_str;
use stead_api_client::v1;

use stead_model::acl::Permission;
use stead_sys::text::escape_controls;
use stead_view::{DataCopies, DataCopy, DataFile, DataListing};

use super::label;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Tone, badge, dialog, empty, field, format, link_button, notice, open_dialog,
    table,
};
use crate::pages::backups::{self, nanos, paragraphs};
use crate::pages::{cluster, settings_form};
use crate::response::Outcome;
use crate::{link, response};

/// Returns the query that names the volume and the backup of this page, and `path`.
fn location<'a>(cx: &'a Context, path: &'a str) -> Vec<(&'a str, &'a str)> {
    // A volume that has moved has its older backups under another node.
    let node = cx.query.required("saved_on").unwrap_or_else(|_| cx.query.get("node"));
    let fields =
        ["namespace", "volume", "key", "backup", "target"].map(|it| (it, cx.query.get(it)));
    [&fields[..], &[("node", node), ("path", path)]].concat()
}

/// Returns the page of a copy, given that of the current files.
pub(super) fn in_backup(url: &str, copy: &DataCopy) -> String {
    link::with_query(
        url,
        &[
            ("backup", copy.backup_id.as_str()),
            ("target", copy.target.as_str()),
            ("saved_on", copy.node_name.as_str()),
        ],
    )
}

/// Replaces the characters that reverse text, with which a name could hide its extension.
fn display(name: &str) -> String {
    let name = percent_decode_str(name).decode_utf8_lossy();
    let is_bidi = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    escape_controls(&name, &[]).replace(is_bidi, "\u{fffd}")
}

fn page_url(cx: &Context, path: &str) -> String {
    cx.url_with(&[("path", path), ("after", "")])
}

fn download_url(cx: &Context, path: &str, file: &DataFile) -> String {
    let url = link::with_query("/ui/volumes/files/download", &location(cx, path));
    link::with_query(&url, &[("tar", if file.kind == "dir" { "1" } else { "" })])
}

pub(super) async fn browser(cx: &Context) -> Result<Markup> {
    let path = cx.query.get("path");
    let call =
        v1::data_files().given(&location(cx, path)).given(&[("after", cx.query.get("after"))]);
    let listing = match cx.api.call(call).await.map_err(settings_form::plain) {
        Err(error) if error.is_denied() => return Err(error),
        listing => listing,
    };
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    let current = cx.url_with(&[
        ("backup", ""),
        ("target", ""),
        ("saved_on", ""),
        ("after", ""),
        ("versions", ""),
    ]);
    let versions = link::with_query(
        &link::with_query("/ui/volumes/files/backups", &location(cx, "")),
        &[("page", current.as_str())],
    );
    let is_choosing = cx.query.flag("versions");
    Ok(html! {
        .files-bar {
            nav.files-path aria-label="Path" {
                a href=(page_url(cx, "")) { (Icon::FOLDER) " " (label(cx.query.get("volume"))) }
                @for (depth, name) in names.iter().enumerate() {
                    a href=(page_url(cx, &names[..=depth].join("/"))) { (format::truncate(&display(name), 60)) }
                }
            }
            .buttons {
                @if is_choosing || cx.query.flag("backup") { (link_button(Icon::FOLDER, "Current files", &current)) }
                @if !is_choosing {
                    (link_button(Icon::CLOCK, "Choose a backup", &link::with_query(&current, &[("versions", "1")])))
                    @if let Ok(it) = &listing {
                        @if it.own.kind == "dir" && it.copy.is_none() { (upload_button(cx)) }
                        a.button href=(download_url(cx, path, &it.own)) download {
                            (Icon::DOWNLOAD) @if it.own.kind == "dir" { "Download as tar" } @else { "Download" }
                        }
                    }
                }
            }
        }
        @if is_choosing {
            (cluster::lazy("data-copies", &versions, &html! { p.muted { "Reading the backups…" } }))
        } @else {
            @match &listing {
                Ok(listing) => { (content(cx, listing)) }
                Err(error) => { (empty(Icon::ALERT, "The files cannot be shown", &html! { p.prewrap { (error.message) } })) }
            }
        }
    })
}

fn content(cx: &Context, listing: &DataListing) -> Markup {
    let head = html! { th { "Name" } th.number { "Size" } th.optional { "Changed" } };
    let rows = html! { @for file in &listing.files { (row(cx, file)) } };
    html! {
        @if let Some(copy) = &listing.copy { (backup_notice(cx, copy)) }
        @if listing.own.kind != "dir" {
            (empty(Icon::FILE, "This is a single file", &html! { p { (format::bytes(listing.own.size)) } }))
        } @else if listing.files.is_empty() {
            (empty(Icon::FOLDER, "This directory is empty", &Markup::default()))
        } @else {
            (table("Files", &head, &rows))
        }
        .buttons {
            @if !cx.query.get("after").is_empty() { a.button.small href=(cx.url_with(&[("after", "")])) { "First page" } }
            @if !listing.next.is_empty() { a.button.small href=(cx.url_with(&[("after", listing.next.as_str())])) { "Next page" } }
        }
    }
}

fn backup_notice(cx: &Context, copy: &DataCopy) -> Markup {
    let subject =
        ["volume", cx.query.get("volume"), cx.query.get("namespace"), copy.node_name.as_str()];
    let path = cx.query.get("path");
    let restore = link::with_query(
        &backups::restore_url(subject),
        &[
            ("backup", copy.backup_id.as_str()),
            ("from", copy.target.as_str()),
            ("path", path),
            ("folder", if path.is_empty() { "" } else { "true" }),
        ],
    );
    let body = html! {
        p { "Made " (format::time(nanos(copy.time))) }
        (paragraphs(&[&copy.fault]))
        @if cx.allows(Permission::Management) { .buttons { a.button.small href=(restore) { @if path.is_empty() { "Restore this volume" } @else { "Restore this folder" } } } }
    };
    notice(
        if copy.fault.is_empty() { Tone::Info } else { Tone::Warning },
        "Files in a backup",
        &body,
    )
}

fn row(cx: &Context, file: &DataFile) -> Markup {
    let (path, name) = (format!("{}/{}", cx.query.get("path"), file.name), display(&file.name));
    html! {
        tr {
            td.files-name.directory[file.kind == "dir"] {
                @match file.kind.as_str() {
                    "dir" => { (Icon::FOLDER) a.row-link href=(page_url(cx, &path)) { (name) } }
                    "file" => { (Icon::DOWNLOAD) a href=(download_url(cx, &path, file)) download { (name) } }
                    kind => { (Icon::FILE) (name) " " span.tag { (kind) } }
                }
            }
            td.number.muted { @if file.kind == "file" { (format::bytes(file.size)) } }
            td.optional.muted { (format::ago(nanos(file.modified), cx.now)) }
        }
    }
}

pub(super) async fn copies(cx: Context, _: Parts) -> Result<Response> {
    let DataCopies { copies, target_errors } =
        cx.api.call(v1::data_copies().given(&location(&cx, ""))).await?;
    let head = html! { th { "Backup" } th.optional { "Node" } th.optional { "Target" } th.number { "Size" } };
    let rows = html! {
        @for copy in &copies {
            tr {
                td {
                    a.row-link href=(in_backup(link::local(cx.query.get("page")), copy)) {
                        (format::time(nanos(copy.time)))
                    }
                    @if !copy.fault.is_empty() { " " (badge(Tone::Warning, "Not a good copy")) }
                    small { (format::ago(nanos(copy.time), cx.now)) }
                }
                td.optional { (cluster::name(&copy.node_name)) }
                td.optional { (copy.target) }
                td.number { (format::bytes(copy.size_bytes)) }
            }
        }
    };
    Ok(cluster::fragment(html! {
        .stack {
            @if !target_errors.is_empty() { (notice(Tone::Warning, "This list may be incomplete", &paragraphs(&target_errors))) }
            @if !copies.is_empty() { (table("Backups", &head, &rows)) }
            @else if target_errors.is_empty() { (empty(Icon::BACKUPS, "No backup has this volume", &Markup::default())) }
        }
    }))
}

pub(super) async fn download(cx: Context, _: Parts) -> Result<Response> {
    let path = cx.query.get("path");
    let body = cx.api.open(v1::download_data().given(&location(&cx, path))).await?.into_body();
    let name = path.rsplit('/').chain(cx.query.get("volume").rsplit('/')).find(|it| !it.is_empty());
    let name = display(name.unwrap_or_default()).replace(['/', '\\'], "_");
    Ok(response::download(
        &format!("{name}{}", if cx.query.flag("tar") { ".tar" } else { "" }),
        body,
    ))
}

fn upload_button(cx: &Context) -> Markup {
    let url = link::with_query("/ui/volumes/files/upload", &location(cx, cx.query.get("path")));
    let fields = html! {
        (field("File", &html! { input type="file" required data-upload; }, "Up to 4 GiB. The app may need a restart to use it."))
        label.check {
            input type="checkbox" name="replace" value="true";
            "Replace a file of the same name, and keep the old one in the trash"
        }
        p.muted role="status" data-progress data-keep {}
    };
    let action = Action::new("Upload", url).field("page", cx.url_with(&[("after", "")]));
    html! {
        (open_dialog("upload", Icon::PLUS, "Upload a file", true))
        (dialog("upload", "Upload a file", &fields, &action))
    }
}

/// Passes on one part of a file, which `forms.js` has split.
pub(super) async fn upload(cx: &Context) -> Result<Outcome> {
    let name = cx.form.get("name").replace('%', "%25");
    let bytes = STANDARD.decode(cx.form.get("bytes"));
    let bytes = bytes.map_err(|_| UiError::invalid("The file did not arrive intact."))?;
    let path = format!("{}/{name}", cx.query.get("path"));
    let part = ["id", "offset", "size", "more", "replace"].map(|it| (it, cx.form.get(it)));
    let call = v1::upload_data().given(&location(cx, &path)).given(&part);
    let request = cx.api.request(call.method.clone(), &call.target(), bytes.into())?;
    let response = cx.api.send(request).await.map_err(settings_form::plain)?;
    let uploaded: v1::Uploaded = crate::api::decode(crate::api::json(response).await?)?;
    let old = if uploaded.replaced { " The old file is in the trash." } else { "" };
    let done = Outcome::done(format!("Uploaded {}.{old}", display(&name)));
    Ok(done.then_go(link::local(cx.form.get("page"))))
}
