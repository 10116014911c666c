//! The volumes and host paths that an allocation's tasks mount.

use maud::{Markup, html};
use stead_model::bind_mount::bind_mounts;
use stead_model::host_volume::source_name;
use stead_model::{Task, TaskGroup, named_volume};
use stead_view::Allocation;

use crate::html::{card_with, format};

const MAX_MOUNTS: usize = 50;

struct Mount<'a> {
    task: &'a str,
    kind: &'static str,
    source: String,
    /// Empty if it is not known.
    target: &'a str,
    is_read_only: bool,
}

pub(super) fn list(alloc: &Allocation, group: &TaskGroup) -> Markup {
    let index =
        alloc.name.rsplit_once('[').and_then(|(_, end)| end.strip_suffix(']')?.parse().ok());
    let all = group.tasks.iter().flat_map(|task| mounts(group, task, index.unwrap_or(0)));
    let mounts: Vec<_> = all.take(MAX_MOUNTS).collect();
    if mounts.is_empty() {
        return Markup::default();
    }
    let rows = html! {
        ul.rows {
            @for mount in mounts {
                li {
                    .alloc-line {
                        strong { (format::truncate(&mount.source, 120)) }
                        @if mount.is_read_only { span.tag { "Read-only" } }
                    }
                    small.muted.prewrap {
                        (mount.kind)
                        @if !mount.target.is_empty() { " at " span.mono { (format::truncate(mount.target, 120)) } }
                        @if group.tasks.len() > 1 { " in " (format::truncate(mount.task, 40)) }
                    }
                }
            }
        }
    };
    card_with("Volumes", &html! { a href="/ui/volumes" { small { "All volumes" } } }, &rows)
}

fn mounts<'a>(group: &TaskGroup, task: &'a Task, index: u64) -> Vec<Mount<'a>> {
    let mount = |kind, source, target, is_read_only| Mount {
        task: &task.name,
        kind,
        source,
        target,
        is_read_only,
    };
    let mut mounts = Vec::new();
    for used in &task.volume_mounts {
        let Some(request) = group.volumes.get(&used.volume) else { continue };
        let kind = if request.kind == "csi" { "CSI volume" } else { "Host volume" };
        let is_read_only = used.read_only || request.read_only;
        mounts.push(mount(
            kind,
            source_name(request, index),
            used.destination.as_str(),
            is_read_only,
        ));
    }
    for named in named_volume::of_task(task) {
        mounts.push(mount("Named volume", named.name.to_owned(), named.target, named.read_only));
    }
    // A relative source is a file of the allocation itself.
    let binds = task.config.iter().flat_map(bind_mounts);
    for bind in binds.filter(|bind| bind.source.starts_with('/')) {
        mounts.push(mount("Host path", bind.source.to_owned(), "", bind.read_only));
    }
    mounts
}
