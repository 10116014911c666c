//! Puts the data of a volume into the trash before its plugin deletes it.

use std::io;

use stead_model::trash::TrashEntry;
use stead_trash::disk;

use super::provision::owns_data;
use super::record::Record;
use crate::context::ClientContext;

/// Returns the ID of the operation that deletes a volume.
pub(super) fn deletion_id(volume_id: &str) -> String {
    format!("{}{volume_id}", stead_trash::DELETION_PREFIX)
}

/// Returns the error for a volume whose data cannot be kept.
pub(super) fn refusal(cause: impl std::fmt::Display) -> String {
    format!(
        "failed to move its data to the trash: {cause}; hint: copy the data that you need; \
        -no-trash then deletes it at once"
    )
}

/// Fails if removing the directory of a built-in plugin would affect another file system.
pub(super) async fn check_no_mounts(client: &ClientContext, record: &Record) -> Result<(), String> {
    if !owns_data(record) || !record.is_built_in() {
        return Ok(());
    }
    let checked =
        client.host_volumes.access(record.path(), super::IO_TIMEOUT, disk::check_no_mounts);
    checked.await.map_err(|error| error.to_string())
}

/// Renames the directory of a built-in plugin. That of another plugin is copied, because the plugin
/// may have mounted it. `origin` has the operation and the cause.
pub(super) async fn keep(
    client: &ClientContext,
    record: &Record,
    origin: TrashEntry,
) -> Result<(), String> {
    if !owns_data(record) {
        return Ok(());
    }
    let (record, state_dir) = (record.clone(), client.settings.state_dir.clone());
    let put = client.trash.run(move |trash| {
        let (volume, near) = (&record.volume, record.volumes_dir.as_path());
        let entry = TrashEntry {
            name: volume.name.clone(),
            namespace: volume.namespace.clone(),
            volume_key: volume.node_key(),
            host_path: volume.host_path.clone(),
            is_file: record.path().is_file(),
            ..origin
        };
        let definition = Some(volume.clone());
        let new = stead_trash::Record { entry, definition, ..stead_trash::Record::default() };
        if record.is_built_in() {
            return trash.put(&new, record.path(), near);
        }
        let near = Some(near).filter(|near| near.exists() && !disk::is_same(near, &state_dir));
        match record.path().canonicalize() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            real => trash.put_copy(&new, &real?, near),
        }
    });
    put.await.map_err(refusal)
}
