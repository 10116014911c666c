//! The short forms of Compose's keys, apart from ports and mounts.
//!
//! Each function leaves a value that it does not recognize to the schema, which reports it.

use super::context::Context;
use super::node::{Map, NODE_BYTES, Node, Tag, Value};
use super::{normalize, words};
use crate::project::Part;
use crate::{Diagnostic, Text};

type Outcome = Result<(), Diagnostic>;

/// Replaces a scalar with a mapping that has it under `key`.
fn wrap(node: &mut Node, key: &str) {
    if node.as_str().is_some() {
        node.value = node.object([(key, node.derive(node.value.clone()))]).value;
    }
}

fn require(node: &Node, name: &str, key: &str) -> Outcome {
    if node.map().is_some_and(|map| map.get(key).is_none_or(Node::is_null)) {
        return Err(node.invalid(name, &format!("the key `{key}`")));
    }
    Ok(())
}

/// Accepts one string in place of a list.
#[expect(clippy::unnecessary_wraps, reason = "the schema's function type")]
pub(super) fn list(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    if let Some(text) = node.as_str() {
        let item = (!text.is_empty()).then(|| node.derive(node.value.clone()));
        node.value = Value::List(item.into_iter().collect());
    }
    Ok(())
}

/// Like [`list`], and drops the items that an unset variable left empty.
pub(super) fn dns(cx: &mut Context<'_>, node: &mut Node) -> Outcome {
    if let Value::List(items) = &mut node.value {
        items.retain(|item| item.as_str() != Some(""));
    }
    list(cx, node)
}

pub(super) fn command(cx: &mut Context<'_>, node: &mut Node) -> Outcome {
    let Some(text) = node.scalar() else { return Ok(()) };
    let hint = "no shell runs the command; for one, write `[sh, -c, \"…\"]`";
    let Some(split) = words::split(&text) else {
        return Err(node
            .invalid("command", "closed quotes and no bare parentheses")
            .with_hint(hint));
    };
    if let Some(operator) = split.operator {
        let message = format!("the command ends at `{operator}`, as it does in Docker Compose");
        cx.report(Diagnostic::warning(&node.location, message).with_hint(hint));
    }
    cx.spend(split.words.len() * NODE_BYTES, &node.location)?;
    let words = split.words.into_iter().map(|word| node.derive(Value::Text(word))).collect();
    node.value = Value::List(words);
    Ok(())
}

pub(super) fn health_test(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    if node.as_str().is_some() {
        node.value = Value::List(vec![node.literal("CMD-SHELL"), node.derive(node.value.clone())]);
    }
    match node.items() {
        [first, ..] if first.as_str() == Some("NONE") => Ok(()),
        [first, _, ..] if matches!(first.as_str(), Some("CMD" | "CMD-SHELL")) => Ok(()),
        [] => Ok(()),
        _ => Err(node.invalid("test", "`NONE`, or `CMD` or `CMD-SHELL` before a command")),
    }
}

/// Gives each name without a value the value of that variable.
pub(super) fn environment(cx: &mut Context<'_>, node: &mut Node) -> Outcome {
    for (name, child) in node.map_mut().into_iter().flatten() {
        if name.ends_with(char::is_whitespace) {
            let error = Diagnostic::error(&child.key, "the name of a variable ends with a space");
            cx.fail(error.with_hint("write `NAME=value` without spaces around `=`"));
        }
        if child.is_null()
            && !cx.skips(super::Step::Interpolation)
            && let Some(mut value) = cx.scope.variables.get(name).cloned()
        {
            cx.spend(value.as_str().len(), &child.location)?;
            cx.note_use(name);
            value.location = child.location.clone();
            child.value = Value::Text(value);
        }
    }
    Ok(())
}

/// Gives each name without a value an empty one.
#[expect(clippy::unnecessary_wraps, reason = "the schema's function type")]
pub(super) fn labels(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    for (_, child) in node.map_mut().into_iter().flatten().filter(|(_, child)| child.is_null()) {
        child.value = child.literal("").value;
    }
    Ok(())
}

/// Accepts a list of names in place of a mapping.
pub(super) fn names(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    if let Value::List(items) = &node.value {
        let entry = |item: &Node| match item.as_str() {
            Some(name) => Ok((name.to_owned(), item.derive(Value::Null))),
            None => Err(item.invalid("list item", "a name")),
        };
        node.value = Value::Map(items.iter().map(entry).collect::<Result<Map, _>>()?);
    }
    Ok(())
}

pub(super) fn depends_on(cx: &mut Context<'_>, node: &mut Node) -> Outcome {
    let is_short = matches!(node.value, Value::List(_));
    names(cx, node)?;
    for (_, dependency) in node.map_mut().into_iter().flatten().filter(|_| is_short) {
        dependency.set_default("condition", "service_started");
        dependency.set_default("required", "true");
    }
    Ok(())
}

/// Normalizes to a list of `host=address`.
pub(super) fn extra_hosts(cx: &mut Context<'_>, node: &mut Node) -> Outcome {
    let mut hosts = Vec::new();
    for item in node.items() {
        let pair =
            item.scalar().and_then(|text| text.split_once('=').or_else(|| text.split_once(':')));
        hosts.push(pair.ok_or_else(|| item.invalid("extra_hosts", "`host=address`"))?);
    }
    for (host, value) in node.entries().filter(|(_, value)| value.tag != Tag::Reset) {
        let addresses =
            if value.items().is_empty() { std::slice::from_ref(value) } else { value.items() };
        for address in addresses {
            cx.spend(host.len(), &address.location)?;
            let text =
                address.scalar().ok_or_else(|| address.invalid("extra_hosts", "an address"))?;
            hosts.push((Text::literal(host, &value.key), text));
        }
    }
    let join = |(mut host, address): (Text, Text)| {
        let (text, location) = (address.as_str(), host.location.clone());
        let brackets = usize::from(text.starts_with('[') && text.ends_with(']'));
        host.push(Part::Literal("="));
        host.append(&address.slice(brackets..text.len() - brackets));
        Node::new(&location, Value::Text(host))
    };
    if node.as_str().is_none() {
        node.value = Value::List(hosts.into_iter().map(join).collect());
    }
    Ok(())
}

pub(super) fn device(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    if let Some(text) = node.as_str() {
        let is_permissions = |text: &str| text.chars().all(|c| "rwm".contains(c));
        let (source, target, permissions) = match *text.splitn(4, ':').collect::<Vec<_>>() {
            ["", ..] => return Err(node.invalid("device", "a path or a CDI name")),
            [source] => (source, source, "rwm"),
            [source, permissions] if is_permissions(permissions) => (source, source, permissions),
            [source, target] => (source, target, "rwm"),
            [source, target, permissions] if is_permissions(permissions) => {
                (source, target, permissions)
            }
            _ => return Err(node.invalid("device", "`source[:target][:permissions]`")),
        };
        let entries = [("source", source), ("target", target), ("permissions", permissions)];
        node.value = node.object(entries.map(|(key, text)| (key, node.literal(text)))).value;
    }
    require(node, "device", "source")
}

pub(super) fn gpus(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    match node.as_str() {
        Some("all") => node.value = Value::List(vec![node.object([])]),
        Some(_) => return Err(node.invalid("gpus", "`all` or a list")),
        None => {}
    }
    Ok(())
}

/// Writes "all devices" as a count of -1.
pub(super) fn device_request(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    match (node.str("count"), node.get("device_ids")) {
        (Some(_), Some(_)) => {
            return Err(node.invalid("device request", "`count` or `device_ids`, not both"));
        }
        (Some("all") | None, None) => node.set("count", node.literal("-1")),
        _ => {}
    }
    Ok(())
}

pub(super) fn ulimit(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    let limit = |node: &Node| match node.as_str().map(str::parse) {
        Some(Ok(limit)) => Ok(node.derive(Value::Int(limit))),
        _ => Err(node.invalid("ulimit", "an integer, or `soft` and `hard`")),
    };
    node.value = match (node.get("soft"), node.get("hard")) {
        (Some(soft), Some(hard)) if node.entries().count() == 2 => {
            node.object([("soft", limit(soft)?), ("hard", limit(hard)?)]).value
        }
        _ => limit(node)?.value,
    };
    Ok(())
}

pub(super) fn config(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    wrap(node, "source");
    require(node, "secret or config", "source")
}

pub(super) fn secret(cx: &mut Context<'_>, node: &mut Node) -> Outcome {
    config(cx, node)?;
    if let Some(target) = node.str("source").map(|source| format!("/run/secrets/{source}")) {
        node.set_default("target", &target);
    }
    Ok(())
}

pub(super) fn env_file(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    wrap(node, "path");
    require(node, "env_file", "path")
}

pub(super) fn include(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    wrap(node, "path");
    require(node, "include", "path")
}

pub(super) fn extends(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    wrap(node, "service");
    require(node, "extends", "service")
}

pub(super) fn build(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    wrap(node, "context");
    node.map().map(drop).ok_or_else(|| node.invalid("build", "a path or a mapping"))
}

/// Rewrites the old `external: {name: …}` of a top-level resource.
pub(super) fn resource(_: &mut Context<'_>, node: &mut Node) -> Outcome {
    if let Some(name) = node.get("external.name").cloned() {
        if node.str("name").is_some_and(|other| Some(other) != name.as_str()) {
            return Err(name.invalid("external.name", "the same value as `name`"));
        }
        node.set("external", name.literal("true"));
        node.set("name", name);
    }
    Ok(())
}

/// Resolves the relative `device` of a local bind volume.
pub(super) fn volume(cx: &mut Context<'_>, node: &mut Node) -> Outcome {
    let is_bind = node.str("driver").is_none_or(|driver| driver == "local")
        && node.str("driver_opts.o").is_some_and(|options| options.split(',').any(|o| o == "bind"));
    if let Some(device) = node.get_mut("driver_opts").and_then(|options| options.get_mut("device"))
        && let Some(text) = device.as_str().filter(|text| is_bind && !text.starts_with('/'))
    {
        let path =
            normalize::path(cx, text).map_err(|expected| device.invalid("device", &expected))?;
        if let Value::Path { path, .. } = path {
            device.value = device.literal(path.to_string_lossy()).value;
        }
    }
    Ok(())
}
