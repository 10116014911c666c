//! Converts secrets and configs to templates that are mounted at their targets.

use stead_sys::escape::{GoString, GoText};

use super::Context;
use super::hcl::{Block, Value};
use super::mounts::Mounts;
use super::values::Values;
use crate::project::{FileContent, FileObject, FileReference, Service};

/// Size above which a file is mounted from the host, because a variable holds 64 KiB in total.
const MAX_STORED_BYTES: usize = 24 << 10;
const DEFAULT_MODE: u32 = 0o444;

/// Returns the `template` blocks of a service, and adds their mounts.
pub(super) fn convert(
    cx: &mut Context<'_>,
    service: &Service,
    values: &mut Values,
    mounts: &mut Mounts,
) -> Vec<Block> {
    let project = cx.project;
    let secrets = service.secrets.iter().map(|one| ("secret", one, &project.secrets));
    let configs = service.configs.iter().map(|one| ("config", one, &project.configs));
    let mut templates = Vec::new();
    for (at, (kind, reference, objects)) in secrets.chain(configs).enumerate() {
        let Some(object) = objects.get(&reference.source) else { continue };
        let Some(content) = content(cx, service, reference, object, mounts) else { continue };
        let is_hidden = content.len() <= MAX_STORED_BYTES && values.hides_text(content);
        // The tmpfs of `secrets` has no executable files.
        let is_program = reference.mode.is_some_and(|mode| mode & 0o111 != 0);
        let is_secret = kind == "secret"
            || (is_hidden && !is_program && matches!(object.content, FileContent::Text(_)))
            || matches!(&object.content, FileContent::Text(text) if text.has_variables());
        let data = if is_secret || is_hidden || matches!(object.content, FileContent::File { .. }) {
            let key = values.store(&format!("{kind}_{}", reference.source), content);
            let path = GoString(&values.path);
            format!("{{{{ with nomadVar {path} }}}}{{{{ .{key} }}}}{{{{ end }}}}").into()
        } else if content.is_empty() {
            "{{ \"\" }}".into()
        } else {
            Value::document(&GoText(content).to_string())
        };
        let name = reference.source.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let destination =
            format!("{}/{at}_{name:.64}", if is_secret { "secrets" } else { "local" });
        mounts.add_file(&destination, &reference.target);
        let mut template = Block::new("template");
        template.set("destination", destination);
        template.set("perms", format!("{:04o}", reference.mode.unwrap_or(DEFAULT_MODE) & 0o777));
        template.set_some("uid", reference.uid.map(u64::from));
        template.set_some("gid", reference.gid.map(u64::from));
        template.set("change_mode", "noop").set("once", true).set("data", data);
        templates.push(template);
    }
    templates
}

/// Returns the text of a file. A file that a variable cannot hold is mounted from the host.
fn content<'a>(
    cx: &mut Context<'_>,
    service: &Service,
    reference: &FileReference,
    object: &'a FileObject,
    mounts: &mut Mounts,
) -> Option<&'a str> {
    let (path, bytes) = match &object.content {
        FileContent::Text(text) => return Some(text.as_str()),
        FileContent::File { path, bytes } => (path, bytes.as_deref()),
        FileContent::External => {
            let message = format!("`{}` is external, which needs Docker Swarm", reference.source);
            cx.error(&object.location, message, "use `file` or `environment`");
            return None;
        }
    };
    let small = bytes.filter(|bytes| bytes.len() <= MAX_STORED_BYTES);
    if let Some(text) = small.and_then(|bytes| std::str::from_utf8(bytes).ok()) {
        return Some(text);
    }
    if cx.options.directory.is_none() {
        let message = format!("the file of `{}` is not available", reference.source);
        cx.error(&object.location, message, "use `content` or `environment`");
        return None;
    }
    if bytes.is_none() {
        let message =
            format!("failed to read `{}`, so it is mounted from the node", path.display());
        cx.warn(&object.location, message, "create the file there, or correct the path");
    }
    mounts.need_host(cx, service);
    mounts.add_file(&path.to_string_lossy(), &reference.target);
    None
}
