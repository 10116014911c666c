//! Turns the relative bind mounts of a record's files into configs.

use std::path::Path;

use stead_model::Items;

use crate::Loaded;
use crate::project::{
    FileContent, FileObject, FileReference, Mount, MountKind, Source, Text, Variable,
};

/// Mounts each file read-only. A writable directory around such files stays, and becomes a volume.
pub(super) fn embed(loaded: &mut Loaded, files: &Items) {
    let project = &mut loaded.project;
    for service in &mut project.services {
        for mount in std::mem::take(&mut service.volumes) {
            let mut is_replaced = false;
            for (name, text) in &files.0 {
                let Some(target) = target(&mount, &project.directory, name) else { continue };
                is_replaced |= mount.read_only || target == mount.target;

                let (location, source) = (mount.location.clone(), format!("./{name}"));
                // As a variable's value, the text is not part of the job.
                let variable = Variable { name: name.as_str().into(), source: Source::Process };
                let content = FileContent::Text(Text::from_variable(&variable, text, &location));
                let object = FileObject { location: location.clone(), name: name.clone(), content };
                project.configs.insert(source.clone(), object);
                let mode = text.starts_with("#!").then_some(0o555);
                service.configs.push(FileReference {
                    location,
                    source,
                    target,
                    uid: None,
                    gid: None,
                    mode,
                });
            }
            if !is_replaced {
                service.volumes.push(mount);
            }
        }
    }
}

/// Returns the path at which `mount` shows a file. A mount of the whole directory is only data.
fn target(mount: &Mount, directory: &Path, file: &str) -> Option<String> {
    let MountKind::Bind { source, is_relative: true, .. } = &mount.kind else { return None };
    let inside = source.strip_prefix(directory).ok().filter(|it| !it.as_os_str().is_empty())?;
    let rest = Path::new(file).strip_prefix(inside).ok()?;
    Some(format!("{}/{}", mount.target, rest.display()).trim_end_matches('/').to_owned())
}
