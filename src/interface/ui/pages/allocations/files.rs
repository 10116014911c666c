//! Browses the directory of an allocation.
//!
//! A task controls these files. Their contents appear only as escaped text or as a download.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, html};
use stead_api_client::{Call, Ignored, Route, v1};
use stead_model::reason::FileRefusal;
use stead_sys::sort::Order as _;
use stead_sys::text::{escape_controls, unix_line_endings};
use stead_view::FileInfo;

use super::{frame, from_node};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Icon, Page, code, empty, format, link_button, paginate, search_box, segments, table,
};
use crate::{api, link, response};

const NODE_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum part of a file that a page shows.
const MAX_TEXT_BYTES: u64 = 256 * 1024;
/// Maximum size of a directory's own entries, about 30,000 names. The API cannot list a part.
const MAX_DIRECTORY_BYTES: u64 = 1024 * 1024;

/// Returns the page of a file or directory. The path is a query field, because browsers and
/// proxies rewrite some path segments.
pub(super) fn url(alloc: &str, path: &str) -> String {
    link::with_query(&format!("{}/files", link::alloc(alloc)), &[("path", &normalize(path))])
}

fn download_url(alloc: &str, path: &str) -> String {
    link::with_query(&format!("{}/files/download", link::alloc(alloc)), &[("path", path)])
}

fn at<T>(route: Route<T>, alloc: &str, path: &str) -> Call<T> {
    route(alloc).with("path", &format!("/{path}"))
}

/// Resolves `.` and `..`, and removes extra slashes.
fn normalize(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/').filter(|name| !matches!(*name, "" | ".")) {
        if name == ".." {
            names.pop();
        } else {
            names.push(name);
        }
    }
    names.join("/")
}

/// Whether the node refuses to read the files below `path`.
fn is_secret(path: &str) -> bool {
    matches!(path.split('/').nth(1), Some("secrets" | "private"))
}

fn display(name: &str) -> String {
    format::truncate(&escape_controls(name, &[]), 120)
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (alloc, page) = frame(cx, "Files").await?;
    let path = normalize(cx.query.get("path"));
    let view = from_node(NODE_TIMEOUT, view(cx, &alloc.id, &path)).await;
    let (tools, content) = view.unwrap_or_else(|error| (Markup::default(), failure(&error)));
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    Ok(page.body(html! {
        .files-bar {
            nav.files-path aria-label="Path" {
                a href=(url(&alloc.id, "")) { (Icon::FOLDER) " " (format::short_id(&alloc.id)) }
                @for (depth, name) in names.iter().enumerate() {
                    a href=(url(&alloc.id, &names[..=depth].join("/")))
                        aria-current=[(depth + 1 == names.len()).then_some("location")] { (display(name)) }
                }
            }
            (tools)
        }
        (content)
    }))
}

/// Returns the controls next to the path, and the content.
async fn view(cx: &Context, alloc: &str, path: &str) -> Result<(Markup, Markup)> {
    let info = cx.api.unwatched().call(at(v1::stat_file, alloc, path)).await?;
    if info.is_dir {
        return directory(cx, alloc, path, &info).await;
    }
    let is_cut = info.size > MAX_TEXT_BYTES;
    let is_end = is_cut && cx.query.get("part") == "end";
    let offset = if is_end { info.size - MAX_TEXT_BYTES } else { 0 };
    let range = at(v1::read_file_at, alloc, path).with("offset", &offset.to_string());
    let bytes =
        api::bytes(open(cx, range.with("limit", &MAX_TEXT_BYTES.to_string())).await?).await?;
    let text = as_text(&bytes);
    let download = link_button(Icon::DOWNLOAD, "Download", &download_url(alloc, path));
    let tools = html! {
        .buttons {
            small.muted { (format::bytes(info.size)) " · changed " (format::ago(format::nanos(&info.mod_time), cx.now)) }
            @if is_cut && text.is_some() { (segments(cx, "part", &[("", "Start"), ("end", "End")])) }
            (download)
        }
    };
    let content = match text {
        None => {
            empty(Icon::FILE, "This is a binary file", &html! { p { "Download it to open it." } })
        }
        Some(text) if text.is_empty() => {
            empty(Icon::FILE, "This file is empty", &Markup::default())
        }
        Some(text) => html! {
            @if is_cut {
                p.muted {
                    "Showing the " (if is_end { "last " } else { "first " }) (format::bytes(MAX_TEXT_BYTES))
                    ". The download has the complete file."
                }
            }
            .files-text { (code(&text)) }
        },
    };
    Ok((tools, content))
}

/// Opens a file. The API reports a failed read with status 200 and a header.
async fn open(cx: &Context, call: Call<Ignored>) -> Result<Response> {
    let response = cx.api.open(call).await?;
    if !response.headers().contains_key(stead_api::FAILED) {
        return Ok(response);
    }
    Err(UiError::invalid(String::from_utf8_lossy(&api::bytes(response).await?)))
}

pub(super) async fn download(cx: Context, _: Parts) -> Result<Response> {
    let path = normalize(cx.query.required("path").map(|_| cx.query.get("path"))?);
    let file = from_node(NODE_TIMEOUT, open(&cx, at(v1::read_file, cx.param(0), &path))).await?;
    Ok(response::download(path.rsplit('/').next().unwrap_or_default(), file.into_body()))
}

/// Returns the text with visible control characters, or `None` for binary data.
fn as_text(bytes: &Bytes) -> Option<String> {
    let text = String::from_utf8_lossy(bytes);
    let is_odd = |c: &char| {
        *c == char::REPLACEMENT_CHARACTER || (c.is_control() && !"\n\r\t\x1b".contains(*c))
    };
    let is_binary = bytes.contains(&0) || text.chars().filter(is_odd).count() * 5 > bytes.len();
    (!is_binary).then(|| escape_controls(&unix_line_endings(&text), &['\n', '\t']).into_owned())
}

async fn directory(
    cx: &Context,
    alloc: &str,
    path: &str,
    info: &FileInfo,
) -> Result<(Markup, Markup)> {
    if info.size > MAX_DIRECTORY_BYTES {
        let text = html! { p { "List it in the task's terminal instead." } };
        return Ok((
            Markup::default(),
            empty(Icon::FOLDER, "This directory is too large to list", &text),
        ));
    }
    let mut files = cx.api.unwatched().call(at(v1::list_files, alloc, path)).await?;
    if files.is_empty() {
        let content = empty(Icon::FOLDER, "This directory is empty", &Markup::default());
        return Ok((Markup::default(), content));
    }
    let text = cx.query.get("q").to_lowercase();
    files.retain(|file| file.name.to_lowercase().contains(&text));
    files.order_by_key(|file| !file.is_dir);
    let (shown, pager) = paginate(cx, &files);
    let head = html! {
        th { "Name" } th.number { "Size" } th.optional { "Changed" } th.optional { "Mode" }
        th.end { span.visually-hidden { "Download" } }
    };
    let rows = html! { @for file in shown { (row(cx, alloc, path, file)) } };
    let content = html! {
        @if is_secret(path) { p.muted { "The files in this directory are secret. Their contents cannot be read here." } }
        @if files.is_empty() {
            (empty(Icon::SEARCH, "No file matches", &Markup::default()))
        } @else {
            (table("Files", &head, &rows)) (pager)
        }
    };
    Ok((html! { form.toolbar data-filter { (search_box(cx, "Filter by name")) } }, content))
}

fn row(cx: &Context, alloc: &str, directory: &str, file: &FileInfo) -> Markup {
    let path = normalize(&format!("{directory}/{}", file.name));
    let (is_link, is_secret) = (file.file_mode.starts_with('L'), is_secret(&path));
    // The API cannot address a name that is not UTF-8, and does not read devices or sockets.
    let is_special = file.file_mode.starts_with(['D', 'p', 'S']);
    let is_reachable = !is_special && !file.name.contains(char::REPLACEMENT_CHARACTER);
    let is_readable = is_reachable && !is_secret && !file.is_dir;
    let icon = match (is_secret, file.is_dir) {
        (true, _) => Icon::LOCK,
        (false, true) => Icon::FOLDER,
        (false, false) => Icon::FILE,
    };
    html! {
        tr id={ "file-" (link::escape(&file.name)) } {
            td.files-name.directory[file.is_dir] {
                (icon)
                @if is_readable || (is_reachable && file.is_dir) {
                    a.row-link href=(url(alloc, &path)) { (display(&file.name)) }
                } @else {
                    (display(&file.name))
                }
                @if is_link { " " span.tag { "Symlink" } }
            }
            td.number.muted { @if !file.is_dir && !is_link { (format::bytes(file.size)) } }
            td.optional.muted { (format::ago(format::nanos(&file.mod_time), cx.now)) }
            td.optional.muted.mono { (file.file_mode) }
            td.end {
                @if is_readable && !is_link {
                    a.button.quiet.small href=(download_url(alloc, &path)) title="Download"
                        aria-label={ "Download " (display(&file.name)) } { (Icon::DOWNLOAD) }
                }
            }
        }
    }
}

fn failure(error: &UiError) -> Markup {
    let message = error.message.as_str();
    let refusal = FileRefusal::of(message);
    let (icon, title, text) = if refusal == Some(FileRefusal::Secret) {
        (Icon::LOCK, "This file is secret", "Only the task can read its secrets directory.")
    } else if error.is_denied() {
        let text = "Reading files needs the role Operator, or the capability read-fs in this \
                    namespace. Operators cannot open an app with host access.";
        (Icon::LOCK, "Your role does not allow this", text)
    } else if refusal == Some(FileRefusal::Escapes) {
        (
            Icon::LOCK,
            "This symlink cannot be followed",
            "It leads out of the allocation's directory.",
        )
    } else if refusal == Some(FileRefusal::Missing) {
        (Icon::SEARCH, "There is no such file", "The task may have deleted it.")
    } else {
        (Icon::ALERT, "The files cannot be shown", message)
    };
    empty(icon, title, &html! { p.prewrap { (format::truncate(text, 600)) } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_in_the_allocation() {
        assert_eq!(normalize("/a//./b/../../../c d/"), "c d");
        assert_eq!(url("1", "web/a&b#?"), "/ui/allocations/1/files?path=web%2Fa%26b%23%3F");
        assert!(is_secret("web/secrets/token") && !is_secret("web/local/secrets"));
    }

    #[test]
    fn binary_data_is_not_shown_as_text() {
        let text = |bytes: &'static [u8]| as_text(&Bytes::from_static(bytes));
        assert_eq!(text(b"caf\xe9 au lait\r\n").unwrap(), "caf\u{fffd} au lait\n");
        assert!(!text(b"\x1b[31mred").unwrap().contains('\x1b'));
        assert_eq!([text(b"SQLite format 3\0"), text(b"\x1f\x8b\x08\xff\xfe")], [None, None]);
    }
}
