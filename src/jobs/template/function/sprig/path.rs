//! Sprig's lexical path functions. Pure: no I/O, clock or randomness.

use super::super::{Function, checked_text, fixed};
use crate::go::Type::Text;
use crate::go::Value;

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["base", "osBase"], &[Text], |call| {
        let path = call.text(0)?;
        let trimmed = path.trim_end_matches('/');
        checked_text(match (path, trimmed) {
            ("", _) => ".",
            (_, "") => "/",
            _ => trimmed.rsplit('/').next().unwrap_or(trimmed),
        })
    }),
    fixed(&["dir", "osDir"], &[Text], |call| {
        let path = call.text(0)?;
        checked_text(clean(&path[..path.rfind('/').map_or(0, |at| at + 1)]))
    }),
    fixed(&["clean", "osClean"], &[Text], |call| checked_text(clean(call.text(0)?))),
    fixed(&["ext", "osExt"], &[Text], |call| {
        let name = call.text(0)?.rsplit('/').next().unwrap_or_default();
        checked_text(name.rfind('.').map_or("", |at| &name[at..]))
    }),
    fixed(&["isAbs", "osIsAbs"], &[Text], |call| Ok(Value::Bool(call.text(0)?.starts_with('/')))),
];

/// Returns the shortest equivalent path, like Go's `path.Clean`.
fn clean(path: &str) -> String {
    let root = if path.starts_with('/') { "/" } else { "" };
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match (part, parts.last()) {
            ("" | ".", _) => {}
            ("..", None) if root.is_empty() => parts.push(part),
            ("..", Some(&"..")) => parts.push(part),
            ("..", _) => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    let clean = format!("{root}{}", parts.join("/"));
    if clean.is_empty() { ".".to_owned() } else { clean }
}
