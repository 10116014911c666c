//! The keys `volumes` and `tmpfs` of a service.

use std::collections::BTreeSet;
use std::path::Path;

use super::context::{Context, absolute};
use super::node::{MAP_BYTES, Node, Value};
use super::{normalize, number};
use crate::Diagnostic;
use crate::project::{Mount, MountKind};

pub(super) const PROPAGATIONS: &[&str] =
    &["private", "rprivate", "shared", "rshared", "slave", "rslave"];

/// Expands `[source:]target[:options]`.
pub(super) fn expand(cx: &mut Context<'_>, node: &mut Node) -> Result<(), Diagnostic> {
    let Some(text) = node.as_str() else { return Ok(()) };
    cx.spend(2 * MAP_BYTES, &node.location)?;
    if text.get(1..3) == Some(":\\") {
        return Err(node.invalid("volume", "a Linux path, without a drive letter"));
    }
    let fields: Vec<_> = text.splitn(4, ':').collect();
    let (source, target, options) = match *fields {
        [target] if !target.is_empty() => (None, target, ""),
        [source, target] if !fields.contains(&"") => (Some(source), target, ""),
        [source, target, options] if !fields.contains(&"") => (Some(source), target, options),
        _ => return Err(node.invalid("volume", "`[source:]target[:options]` without empty parts")),
    };
    let is_bind = source.is_some_and(|source| source.starts_with(['.', '/', '~']));
    if !is_bind && source.is_some_and(|source| source.contains('/')) {
        let error = node.invalid("volume", "a volume's name or a path before the first `:`");
        return Err(error.with_hint("start a relative path with `./`"));
    }
    let kind = if is_bind { "bind" } else { "volume" };
    let mut mount = node.object([("type", node.literal(kind)), ("target", node.literal(target))]);
    if let Some(source) = source {
        mount.set("source", node.literal(source));
    }
    let mut settings = node.object([]);
    for option in options.split(',') {
        match option {
            "ro" | "rw" => mount.set("read_only", node.literal((option == "ro").to_string())),
            "nocopy" if !is_bind => settings.set("nocopy", node.literal("true")),
            "z" | "Z" if is_bind => settings.set("selinux", node.literal(option)),
            _ if is_bind && PROPAGATIONS.contains(&option) => {
                settings.set("propagation", node.literal(option));
            }
            // The last three apply only to Docker Desktop.
            "" | "z" | "Z" | "cached" | "delegated" | "consistent" => {}
            _ => {
                let error = node.invalid("volume", "options such as `ro`");
                let hint = "remove the unknown option, which has no effect";
                cx.report(Diagnostic::warning(&error.location, error.message).with_hint(hint));
            }
        }
    }
    mount.set(kind, settings);
    node.value = mount.value;
    Ok(())
}

/// Checks the long form, and resolves its paths.
pub(super) fn check(cx: &mut Context<'_>, node: &mut Node) -> Result<(), Diagnostic> {
    let (Some(kind), Some(target)) = (node.str("type"), node.str("target")) else {
        return Err(node.invalid("volume", "the keys `type` and `target`"));
    };
    let (is_bind, target) = (kind == "bind", clean(target));
    node.set("target", node.literal(target));
    if is_bind {
        let source = normalize::path(cx, node.str("source").unwrap_or_default());
        let source =
            source.map_err(|expected| node.invalid("source of a bind mount", &expected))?;
        node.set("source", node.derive(source));
    }
    Ok(())
}

fn clean(target: &str) -> String {
    if target.starts_with('/') {
        absolute(Path::new("/"), target).to_string_lossy().into_owned()
    } else {
        target.to_owned()
    }
}

/// Returns the mounts of a merged service, except images, which have no [`MountKind`].
pub(super) fn mounts(cx: &mut Context<'_>, service: &Node) -> Vec<Mount> {
    let volumes = service.list("volumes").iter().filter(|item| item.str("type") != Some("image"));
    let (mut mounts, mut targets) = (Vec::new(), BTreeSet::new());
    for mount in volumes.map(volume).chain(service.list("tmpfs").iter().map(tmpfs)) {
        match mount {
            Ok(mount) if !mount.target.starts_with('/') => cx.report(
                Diagnostic::error(
                    &mount.location,
                    "invalid mount target: expected an absolute path",
                )
                .with_hint("write `source:/path/in/container[:ro]`"),
            ),
            Ok(mount) if !targets.insert(mount.target.clone()) => {
                let message = format!("`{}` is the target of two mounts", mount.target);
                cx.fail(
                    Diagnostic::error(&mount.location, message).with_hint("remove one of the two"),
                );
            }
            Ok(mount) => mounts.push(mount),
            Err(error) => cx.report(error),
        }
    }
    mounts
}

fn volume(node: &Node) -> Result<Mount, Diagnostic> {
    let string = |key: &str| node.str(key).map(str::to_owned);
    let kind = match (node.str("type").unwrap_or_default(), node.get("source").map(|s| &s.value)) {
        ("bind", Some(Value::Path { path, is_relative })) => MountKind::Bind {
            source: path.clone(),
            is_relative: *is_relative,
            create_host_path: node.get("bind").is_some()
                && node.bool("bind.create_host_path") != Some(false),
            propagation: string("bind.propagation"),
            selinux: string("bind.selinux"),
        },
        ("volume", _) => MountKind::Volume {
            source: string("source"),
            nocopy: node.flag("volume.nocopy"),
            subpath: string("volume.subpath"),
        },
        ("tmpfs", _) => MountKind::Tmpfs {
            size: node.int("tmpfs.size").filter(|size: &u64| *size > 0),
            mode: node.int("tmpfs.mode"),
            options: Vec::new(),
        },
        (kind, _) => {
            let message = format!("mounts of type `{kind}` are not supported");
            return Err(Diagnostic::error(&node.location, message)
                .with_hint("use a `volume` or `bind` mount"));
        }
    };
    let target = string("target").unwrap_or_default();
    Ok(Mount { location: node.location.clone(), kind, target, read_only: node.flag("read_only") })
}

fn tmpfs(node: &Node) -> Result<Mount, Diagnostic> {
    let text = node.as_str().unwrap_or_default();
    let (target, written) = text.split_once(':').unwrap_or((text, ""));
    let invalid = || node.invalid("tmpfs", "options such as `size=64m,mode=1777`");
    let (mut size, mut mode, mut read_only, mut options) = (None, None, false, Vec::new());
    for option in written.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some(("size", text)) if !text.ends_with('%') => {
                size = u64::try_from(number::bytes(text).ok_or_else(invalid)?).ok();
            }
            Some(("mode", text)) => {
                mode = Some(u32::from_str_radix(text, 8).map_err(|_| invalid())?);
            }
            None if option == "ro" || option == "rw" => read_only = option == "ro",
            _ => options.push(option.to_owned()),
        }
    }
    let kind = MountKind::Tmpfs { size, mode, options };
    Ok(Mount { location: node.location.clone(), kind, target: clean(target), read_only })
}
