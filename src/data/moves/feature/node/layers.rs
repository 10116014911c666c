//! A node's part in the transfer of a built or loaded image, behind `PUT /v1/client/moves/layers`.
//!
//! The layers travel like the volumes of a move. They enter the store only when they are complete.

use std::fs;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_backup::images::Tag;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_image::{Digest, Image, ImageError, Incoming, Reference, Store};
use stead_sys::error::chain;
use stead_sys::tasks::blocking;
use stead_sys::{clock, quota};
use stead_transfer::message::Control;

use super::inspect::RESERVE_BYTES;
use super::{Local, internal, worker};
use crate::feature::{Moves, conflict};

/// Time after which a transfer ends unless the leader renews it.
pub(crate) const TTL: Duration = Duration::from_mins(1);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Returns the image's record, unless it was pulled or is gone.
    Describe(Digest),
    /// Takes that record on the destination. Returns the paths of the missing layers.
    Begin(Digest, String),
    /// Starts the source's worker for those paths. Returns their size.
    Send(Digest, Vec<String>),
    /// Starts the destination's worker, if this many bytes are free.
    Receive(u64),
    Renew,
    /// Stores and names the image. Returns whether it is new to the node.
    Finish(Digest, Tag),
    End,
    /// Removes an image unless it is in use or has one of these names. Returns whether it is gone.
    Remove(Digest, Vec<Tag>),
}

#[derive(Debug)]
pub(super) struct Transfer {
    renewed: Instant,
    incoming: Option<Incoming>,
    _outgoing: Option<Image>,
}

pub(super) type Transfers = std::collections::BTreeMap<String, Transfer>;

fn transfers(cx: &Moves) -> MutexGuard<'_, Transfers> {
    cx.sessions.transfers.lock().unwrap_or_else(PoisonError::into_inner)
}

fn failed(error: &ImageError) -> NodeApiError {
    internal(chain(error))
}

fn interrupted() -> NodeApiError {
    conflict("the transfer was interrupted")
}

/// Performs a request for the transfer `id`, even if the leader disconnects.
pub(crate) async fn serve(
    cx: &Arc<Moves>,
    (id, request): (String, Request),
) -> NodeApiResult<Value> {
    let owned = Arc::clone(cx);
    let work = async move { run(&owned, &id, request).await };
    cx.tasks.persist("image transfer request", work.boxed()).await
}

async fn run(cx: &Arc<Moves>, id: &str, request: Request) -> NodeApiResult<Value> {
    let local = Local { cx, client: cx.node()?, id };
    let store = local.client.images().ok_or_else(|| internal("it has no image store"))?;
    Ok(match request {
        Request::Describe(image) if store.is_loaded(&image) => {
            let path = root(store).await?.join(Incoming::record_path(&image));
            json!(blocking(move || fs::read_to_string(path)).await.map_err(internal)?)
        }
        Request::Describe(_) => Value::Null,
        Request::Begin(image, record) => {
            let incoming = store.begin_copy(&image, record.as_bytes()).map_err(|it| failed(&it))?;
            let paths: Vec<String> = incoming.directories().into_iter().map(|it| it.0).collect();
            open(cx, id, Some(incoming), None);
            json!(paths)
        }
        Request::Send(image, paths) => {
            let image = store.get(&Reference::Id(image)).ok_or_else(interrupted)?;
            open(cx, id, None, Some(image.clone()));
            json!(send(&local, &image, &paths).await?)
        }
        Request::Receive(bytes) => json!(receive(&local, store, bytes).await?),
        Request::Renew => {
            transfers(cx).entry(id.to_owned()).and_modify(|it| it.renewed = clock::monotonic());
            Value::Null
        }
        Request::Finish(image, tag) => {
            let is_new = store.get(&Reference::Id(image)).is_none();
            let incoming = transfers(cx).get_mut(id).and_then(|it| it.incoming.take());
            let incoming = incoming.ok_or_else(interrupted)?;
            let image = store.finish_copy(incoming).await.map_err(|it| failed(&it))?;
            set_name(store, image, &tag).await.map_err(|it| failed(&it))?;
            json!(is_new)
        }
        Request::End => json!(end(cx, id).await),
        Request::Remove(image, needed) => json!(remove(store, image, &needed).await),
    })
}

async fn root(store: &Store) -> NodeApiResult<std::path::PathBuf> {
    let store = store.clone();
    let listed = blocking(move || store.copy_source(&[]).map_err(std::io::Error::other)).await;
    listed.map(|(dir, _)| dir).map_err(internal)
}

fn open(cx: &Arc<Moves>, id: &str, incoming: Option<Incoming>, outgoing: Option<Image>) {
    let transfer = Transfer { renewed: clock::monotonic(), incoming, _outgoing: outgoing };
    transfers(cx).insert(id.to_owned(), transfer);
    let (owned, id) = (Arc::clone(cx), id.to_owned());
    cx.spawn("image transfer", async move {
        while is_renewed(&owned, &id) {
            tokio::time::sleep(TTL / 4).await;
        }
        end(&owned, &id).await;
    });
}

fn is_renewed(cx: &Moves, id: &str) -> bool {
    transfers(cx).get(id).is_some_and(|it| it.renewed.elapsed() < TTL)
}

/// Stops the worker, and deletes incomplete layers.
async fn end(cx: &Moves, id: &str) {
    let transfer = transfers(cx).remove(id);
    let worker = cx.sessions.workers().remove(id);
    if let Some(worker) = worker {
        worker.kill().await;
    }
    let delete = move || {
        drop(transfer);
        Ok(())
    };
    // The store deletes any remains at its next start.
    drop(blocking(delete).await);
}

/// The destination has chosen `paths`, so they only select among the layers of the image.
async fn send(local: &Local<'_>, image: &Image, paths: &[String]) -> NodeApiResult<u64> {
    let mut dirs = Vec::new();
    for path in paths {
        let mut own = image.layers.iter().filter_map(|files| files.parent());
        let dir = own.find(|dir| is_layer(path) && dir.ends_with(path));
        dirs.push(dir.ok_or_else(|| internal("the image has no such layer"))?.to_owned());
    }
    let resolve = move || dirs.iter().map(fs::canonicalize).collect::<std::io::Result<Vec<_>>>();
    let real = blocking(resolve).await.map_err(internal)?;
    match local.start_worker(&[])?.call(Control::Send(real)).await? {
        Control::Sizes(sizes) => Ok(sizes.into_iter().fold(0, u64::saturating_add)),
        _ => Err(worker::unexpected()),
    }
}

fn is_layer(path: &str) -> bool {
    path.strip_prefix("layers/")
        .is_some_and(|hex| format!("sha256:{hex}").parse::<Digest>().is_ok())
}

async fn receive(local: &Local<'_>, store: &Store, bytes: u64) -> NodeApiResult<()> {
    let root = root(store).await?;
    let dirs = transfers(local.cx)
        .get(local.id)
        .and_then(|it| it.incoming.as_ref().map(Incoming::directories));
    let dirs = dirs.ok_or_else(interrupted)?;
    let create = move || {
        let space = quota::space(&root)?;
        let needed = bytes.saturating_add(RESERVE_BYTES.min(space.total / 20));
        if needed > space.available {
            let [needed, free] = [needed, space.available].map(stead_api::size::binary);
            let text = format!("it needs {needed} of disk space, and {free} are free");
            return Err(std::io::Error::other(text));
        }
        let created =
            dirs.iter().map(|(_, dir)| fs::create_dir(dir).and_then(|()| dir.canonicalize()));
        created.collect::<std::io::Result<Vec<_>>>()
    };
    let real = blocking(create).await.map_err(internal)?;
    local.start_worker(&[])?.call(Control::Receive(real)).await.map(drop)
}

/// Returns the name of an image that waits for its data before it gets `tag`.
pub(crate) fn pending(tag: &Tag, id: &Digest) -> Tag {
    tag.alias("standby", id)
}

/// Gives `tag` to the image, if that is [`pending`]. It can be repeated.
pub(crate) async fn activate(cx: &Moves, tag: &Tag, id: &Digest) -> NodeApiResult<()> {
    let Some(store) = cx.node()?.images() else { return Ok(()) };
    let Some(request) = pending(tag, id).request() else { return Ok(()) };
    let Some(image) = store.find(&request).filter(|it| it.id == *id) else { return Ok(()) };
    set_name(store, image, tag).await.map_err(|it| failed(&it))?;
    match store.remove_for(&request).await {
        // Another set may have the same image.
        Ok(_) | Err(ImageError::NotPresent { .. }) => Ok(()),
        Err(error) => Err(failed(&error)),
    }
}

/// A loaded image that loses its name may exist nowhere else, so it gets another one.
async fn set_name(store: &Store, image: Image, tag: &Tag) -> Result<(), ImageError> {
    let old = tag.request().and_then(|it| store.find(&it)).filter(|it| it.id != image.id);
    if let Some(old) = old.filter(|it| store.is_loaded(&it.id) && !store.is_built(&it.id)) {
        tag.alias("replaced", &old.id).set(store, old).await?;
    }
    tag.set(store, image).await
}

async fn remove(store: &Store, id: Digest, needed: &[Tag]) -> bool {
    let reference = Reference::Id(id);
    let is_needed =
        needed.iter().filter_map(|tag| store.find(&tag.request()?)).any(|it| it.id == id);
    let is_gone = store.get(&reference).is_none();
    is_gone || (!is_needed && store.remove(&reference).await.is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_path_of_a_layer_is_sent() {
        assert!(is_layer(&format!("layers/{}", Digest::of(b"layer").hex())));
        for path in ["", "images", "layers/", "layers/..", "/etc"] {
            assert!(!is_layer(path), "{path}");
        }
    }
}
