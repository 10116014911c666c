//! Writes an uploaded file into a volume, for the leader, which has authorized the caller.
//!
//! The parts go to a file without a name, so tasks never see an incomplete upload, and an abandoned
//! one leaves nothing. A file is replaced only after the trash has its copy.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_client::ClientEndpoint;
use stead_feature::calls::{read_json, within};
use stead_feature::{decode, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::Node;
use stead_sys::error::ErrorKind;
use stead_sys::ids;
use stead_sys::tasks::cpu_bound;
use stead_sys::tree::{Attributes, Entry, Found, XattrPolicy, contents};
use stead_trash::Record;

use super::capture::HOLD_ID;
use super::declared::declared;
use super::{files, journal, trash};
use crate::browse::parse_path;
use crate::feature::Backups;
use crate::local::copier::check_space;
use crate::local::uses::Use;
use crate::manifest::Item;

/// The last segment of the route.
pub(crate) const ROUTE: &str = "receive";
const MAX_FILE_BYTES: u64 = 4 << 30;
const MAX_UNFINISHED: usize = 32;
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(10);

/// The first line of a request. The bytes of the part follow.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Part {
    pub item: Box<Item>,
    pub path: String,
    pub id: String,
    pub offset: u64,
    /// Of the complete file.
    pub size: u64,
    pub is_last: bool,
    pub replaces: bool,
}

/// The unfinished uploads, by the part that each expects next. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unfinished(Arc<Mutex<BTreeMap<String, File>>>);

impl Unfinished {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, File>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends a part from the leader.
pub(crate) async fn call(
    cx: &Backups,
    node: &Arc<Node>,
    part: Part,
    bytes: &[u8],
) -> NodeApiResult<Value> {
    let path = format!("client/backup/{ROUTE}?node_id={}", node.id);
    let head = format!("{}\n", json!([part, declared(cx, node)]));
    let sent = cx.call_node(node, Method::PUT, &path, [head.as_bytes(), bytes].concat().into());
    let late = format!("node {} does not respond", node.name);
    read_json(within(RESPONSE_TIMEOUT, late, Box::pin(sent)).await??).await
}

pub(crate) async fn serve(cx: &Backups, body: &[u8]) -> NodeApiResult<Value> {
    let mut halves = body.splitn(2, |byte| *byte == b'\n');
    let (part, uses): (Part, Vec<Use>) = decode(halves.next().unwrap_or_default())?;
    let bytes = halves.next().unwrap_or_default();
    let relative = parse_path(&part.path).map_err(|text| fail(ErrorKind::Invalid, text))?;
    let _slot = cx.file_readers.take().await?;
    let (local, survey) = files::inspect(cx, uses).await?;
    let root = files::open(&survey, &part.item, "").await?;
    let replaced = cpu_bound(|| -> io::Result<bool> {
        if part.item.is_file || relative.to_str().is_none_or(str::is_empty) {
            return Err(io::Error::other("expected the name of a file in a folder"));
        }
        let (dir, name) = root.open_parent(&relative)?;
        let path = fs::read_link(root.path())?.join(&relative);
        let place = Place { dir, name: name.to_owned(), path: path.clone() };
        let old = place.current()?;
        if old.is_some() && !part.replaces {
            return Err(io::Error::other("the file exists; hint: choose to replace it"));
        }
        if part.offset == 0 {
            place.check(local.client, old.as_ref())?;
        }
        let Some(file) = append(cx, &part, &place, bytes)? else { return Ok(false) };
        let record =
            trash::describe(&survey, &journal::Entry { path, ..journal::Entry::default() });
        place.commit(local.client, file, old.as_ref(), record).map(|()| old.is_some())
    });
    let failed = |error| fail(ErrorKind::Conflict, format!("failed to upload the file: {error}"));
    Ok(json!({ "Replaced": replaced.map_err(failed)? }))
}

/// Writes a part, and returns the file after the last one. Blocks.
fn append(cx: &Backups, part: &Part, place: &Place, bytes: &[u8]) -> io::Result<Option<File>> {
    let (dir, end) = (place.dir.path(), part.offset.saturating_add(bytes.len() as u64));
    let key = |offset: u64| format!("{offset} {:?} {}", part.id, place.path.display());
    let earlier = cx.uploads.lock().remove(&key(part.offset));
    if part.size > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("it is larger than {} GiB", MAX_FILE_BYTES >> 30)));
    }
    if end > part.size || part.is_last != (end == part.size) {
        return Err(io::Error::other("its parts do not add up to its size"));
    }
    if stead_trash::disk::shortage(&dir, part.size - part.offset)? > 0 {
        return Err(io::Error::other("the disk or the volume has too little free space"));
    }
    let mut file = match earlier {
        Some(file) => file,
        None if part.offset > 0 => {
            return Err(io::Error::other("it was interrupted; hint: upload it again"));
        }
        None if cx.uploads.lock().len() >= MAX_UNFINISHED => {
            return Err(io::Error::other("too many uploads are running; hint: retry later"));
        }
        None => File::options().write(true).custom_flags(OFlag::O_TMPFILE.bits()).open(dir)?,
    };
    file.write_all(bytes)?;
    if part.is_last {
        return Ok(Some(file));
    }
    let (uploads, next) = (cx.uploads.clone(), key(end));
    uploads.lock().insert(next.clone(), file);
    cx.spawn("upload", async move {
        tokio::time::sleep(IDLE_TIMEOUT).await;
        uploads.lock().remove(&next);
    });
    Ok(None)
}

/// The destination of an upload. All methods block.
struct Place {
    dir: Entry,
    name: OsString,
    /// Identifies the file. Never opened, because tasks can change its parents.
    path: PathBuf,
}

impl Place {
    fn current(&self) -> io::Result<Option<Entry>> {
        match self.dir.find(&self.name)? {
            Found::Missing => Ok(None),
            Found::Entry(entry) if entry.meta.is_file() => Ok(Some(entry)),
            Found::Entry(_) | Found::MountPoint => {
                Err(io::Error::other("a folder, a symlink or a special file has its name"))
            }
        }
    }

    /// Fails if an operation or a task is using the place, or has changed the `old` file.
    fn check(&self, client: &ClientEndpoint, old: Option<&Entry>) -> io::Result<()> {
        // An operation may have got its lease after the leader's check.
        if client.holds_on(std::slice::from_ref(&self.path)).iter().any(|it| it != HOLD_ID) {
            return Err(io::Error::other("the volume is being restored, updated or moved"));
        }
        let Some(old) = old else { return Ok(()) };
        let is_same = |it: Entry| (it.id(), it.changed()) == (old.id(), old.changed());
        if self.has_writer(old)? || !self.current()?.is_some_and(is_same) {
            return Err(io::Error::other("the app is writing it; hint: stop the app first"));
        }
        let log = format!("{}-wal", self.name.display());
        if matches!(self.dir.find(&log), Ok(Found::Entry(it)) if it.meta.len() > 0) {
            let hint = "replace that with an empty file first";
            return Err(io::Error::other(format!("SQLite would apply {log} to it; hint: {hint}")));
        }
        Ok(())
    }

    /// Returns whether a process has the file open for writing. Its later writes would be lost.
    fn has_writer(&self, old: &Entry) -> io::Result<bool> {
        let tables =
            fs::read_dir("/proc")?.flatten().flat_map(|it| it.path().join("fd").read_dir());
        Ok(tables.flatten().flatten().map(|it| it.path()).any(|link| {
            // The name comes first, because `stat` can hang on another file system.
            link.read_link().is_ok_and(|it| it.ends_with(&self.name))
                && link.symlink_metadata().is_ok_and(|it| it.mode() & 0o200 != 0)
                && link.metadata().is_ok_and(|it| (it.dev(), it.ino()) == old.id())
        }))
    }

    /// Names `file`, with the owner and the mode of the `old` one, or else those of the directory.
    fn commit(
        &self,
        client: &ClientEndpoint,
        file: File,
        old: Option<&Entry>,
        mut record: Record,
    ) -> io::Result<()> {
        let (model, mask) = old.map_or((&self.dir.meta, 0o666), |it| (&it.meta, 0o777));
        fchown(&file, Some(model.uid()), Some(model.gid()))?;
        file.set_permissions(Permissions::from_mode(model.mode() & mask))?;
        file.sync_all()?;
        let (new, dir) = (Entry { meta: file.metadata()?, file }, self.dir.path());
        let id = format!("upload-{:016x}", ids::random_u64());
        if let Some(old) = old {
            let entry = &mut record.entry;
            (entry.operation, entry.cause, entry.is_file) = (id.clone(), "upload".into(), true);
            client.trash().put_with(&record, None, |data| {
                copy(old, data, || self.check(client, Some(old)))
            })?;
            let temporary = OsString::from(format!(".{id}"));
            self.dir.link(&temporary, &new)?;
            fs::rename(dir.join(&temporary), dir.join(&self.name))
                .inspect_err(|_| drop(self.dir.remove(&temporary)))?;
        } else {
            self.check(client, None)?;
            self.dir.link(&self.name, &new)?;
        }
        File::open(dir)?.sync_all()
    }
}

/// Creates the data of a trash entry. Reads through the descriptor, which a task cannot redirect.
fn copy(from: &Entry, to: &Path, verify: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let (dir, partial) = (to.parent().unwrap_or(to), to.with_extension("partial"));
    check_space(dir, from.allocated())?;
    let (file, policy) = (File::create_new(&partial)?, XattrPolicy::BestEffort);
    contents::copy(&from.read()?, &file, from.meta.len(), &mut |_| Ok(()))?;
    Attributes::of(from, policy)?.apply(&Entry::root(&partial)?, policy)?;
    file.sync_all()?;
    verify()?;
    fs::rename(partial, to)?;
    File::open(dir)?.sync_all()
}
