//! Lists the files of a volume in a backup, and reduces a restore to one of them.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;

use super::contents;
use crate::catalog::Catalog;
use crate::details::Directory;
use crate::feature::Backups;
use crate::feature::leader::records::Settings;
use crate::feature::leader::repository;
use crate::feature::node::{Piece, Wanted};
use crate::local::databases;
use crate::manifest::Item;
use crate::request::Request;
use crate::selection::{self, Selection};
use crate::{Failure, FileEntry, Session};

/// Returns the selected backup, and the entries of a directory in it.
pub(crate) async fn list(cx: &Backups, store: &Store, request: &Request) -> NodeApiResult<Value> {
    let path = request.path().map_err(|text| fail(ErrorKind::Invalid, text))?;
    let settings = Settings::of_target(store, &request.options.target)?;
    let catalog = repository::read_for_restore(cx, store, &settings).await?;
    let selected = contents::select(&catalog, request)?;
    let wanted = Path::new(&request.subject.volume).join(&path);
    let (item, offset) = holder(selected.items.iter().copied(), &wanted)?;
    let _reading = cx.reading.lock().await;
    let mut files = entries(&mut repository::open(cx, &settings).await?, item, &offset).await?;
    // A mount within the volume has a snapshot of its own.
    for inner in selected.items.iter().filter(|it| Path::new(&it.name).parent() == Some(&*wanted)) {
        let name = inner.name.rsplit('/').next().unwrap_or_default().to_owned();
        let (kind, size) = ("mount".to_owned(), inner.size_bytes);
        let mut entry = FileEntry { name, kind, size, ..FileEntry::default() };
        let place = catalog.details(&selected.backup.id).place(inner);
        if let Some(own) = place.and_then(|place| place.own.as_ref()) {
            (entry.uid, entry.gid, entry.mode) = (own.uid, own.gid, own.mode);
        }
        files.retain(|other| other.name != entry.name);
        files.push(entry);
    }
    files.order_by(|one, other| one.name.cmp(&other.name));
    Ok(
        json!({"BackupID": selected.backup.id, "BackupTime": selected.backup.started, "Files": files}),
    )
}

/// Selects the backup of a restore. With a path, that is the newest one that has the path.
pub(super) async fn select<'a>(
    cx: &Backups,
    settings: &Settings,
    catalog: &'a Catalog,
    request: &Request,
) -> NodeApiResult<Selection<'a>> {
    let mut selected = contents::select(catalog, request)?;
    let path = request.path().map_err(|text| fail(ErrorKind::Invalid, text))?;
    if path.as_os_str().is_empty() || !request.subject.backup_id.is_empty() {
        return Ok(selected);
    }
    let path = Path::new(&request.subject.volume).join(path);
    let _reading = cx.reading.lock().await;
    let mut session = repository::open(cx, settings).await?;
    let mut older = catalog.backups.iter();
    loop {
        let mut wanted = contents::wanted(catalog, &selected, request, None);
        let error = match narrow(&mut session, &mut wanted, &path).await {
            Err(error) if error.kind == ErrorKind::NotFound => error,
            result => return result.map(|()| selected),
        };
        older.find(|backup| backup.id == selected.backup.id);
        selected = selection::select(older.as_slice(), &request.subject).map_err(|_| error)?;
        selected.warnings.insert(0, format!("newer backups lack {}", path.display()));
    }
}

/// Returns the innermost item with `path`, which starts with a volume's name, and the offset in it.
fn holder<'a>(
    items: impl Iterator<Item = &'a Item>,
    path: &Path,
) -> NodeApiResult<(&'a Item, PathBuf)> {
    let holders = items.filter_map(|item| Some((item, path.strip_prefix(&item.name).ok()?.into())));
    let innermost = holders.max_by_key(|(item, _)| item.name.len());
    innermost.ok_or_else(|| fail(ErrorKind::Invalid, "expected the name of a volume"))
}

async fn entries(
    session: &mut Session,
    item: &Item,
    offset: &Path,
) -> NodeApiResult<Vec<FileEntry>> {
    let path: PathBuf = Path::new(&item.path).iter().chain(offset).collect();
    match session.list_files(&item.snapshot, &path.to_string_lossy()).await {
        Err(error) if error.failure == Failure::NotFound => not_found(item, offset),
        listed => Ok(listed?),
    }
}

fn not_found<T>(item: &Item, offset: &Path) -> NodeApiResult<T> {
    let text =
        format!("the backup of {} has no `{}`", item.name, excerpt(&offset.to_string_lossy()));
    let hint = "`stead backup ls` lists its files, and -time selects an earlier backup";
    Err(Error::not_found(text).hint(hint).into())
}

/// Reduces a volume and its mounts to `path`, which starts with the volume's name.
pub(super) async fn narrow(
    session: &mut Session,
    all: &mut Vec<Wanted>,
    path: &Path,
) -> NodeApiResult<()> {
    let items: Vec<Item> = all.iter().map(|wanted| wanted.item.clone()).collect();
    let (item, offset) = holder(items.iter(), path)?;
    all.retain(|it| it.item == *item || Path::new(&it.item.name).starts_with(path));
    let (mut piece, mut size) = (Piece { is_file: item.is_file, ..Piece::default() }, 0);
    for name in &offset {
        let listed = entries(session, item, &piece.path).await?;
        let family = databases::family(name);
        let has = |name: &std::ffi::OsString| {
            listed.iter().any(|it| *name == *it.name && it.kind != "dir")
        };
        piece.has_log = has(&family[0]) && family[1..].iter().any(has);
        let entry = listed.into_iter().find(|it| name == it.name.as_str() && !piece.is_file);
        let Some(entry) = entry else { return not_found(item, &offset) };
        piece.path.push(name);
        if matches!(entry.kind.as_str(), "symlink" | "special") {
            let text = format!(
                "invalid path `{}`: expected a regular file or a directory",
                piece.path.display()
            );
            return Err(Error::invalid(text).hint("restore its parent").into());
        }
        (piece.is_file, size) = (entry.kind != "dir", entry.size);
        let FileEntry { uid, gid, mode, .. } = entry;
        piece.parents.push(Directory { path: piece.path.clone(), uid, gid, mode });
    }
    if piece.parents.pop().is_some()
        && let Some(wanted) = all.iter_mut().find(|it| it.item == *item)
    {
        (wanted.piece, wanted.item.size_bytes) = (Some(piece), size);
    }
    Ok(())
}
