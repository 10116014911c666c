//! Saves, downloads and names the node's [local images](crate::images).

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_image::{Digest, Image, Reference, Store};
use stead_model::trash::RETENTION_DAYS;
use stead_model::{Task, image_pin};
use stead_sys::error::{Error, ErrorKind, chain};
use stead_sys::tasks::{blocking, cpu_bound};

use super::{Local, Repository};
use crate::error::unless_lost;
use crate::images::{self, LocalImage, Tag, store_error};
use crate::{EngineError, Label, Session, Source, manifest};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ImageRequest {
    /// Returns those that are local images, with their IDs.
    Select(Vec<LocalImage>),
    /// Returns the growth of the repository.
    Save {
        repository: Repository,
        backup_id: String,
        ids: Vec<Digest>,
    },
    /// Returns the ID that the name selects, and whether the node has the other image.
    Find(Tag, Option<Digest>),
    /// Returns whether the backup's copy was intact.
    Fetch {
        repository: Repository,
        snapshot: String,
        id: Digest,
    },
    Name(Tag, Digest),
    /// This and the following are described in [`super::change`]. Version 0.3.0 rejects them.
    Ids(Vec<Tag>),
    Pull(Box<Task>),
    Keep(Vec<Digest>),
    /// Returns the ID of the image of a task in an allocation.
    Running(String, String),
    /// Returns the registry's digest with which the name now selects the image, if it is known.
    Pin(Tag, Digest),
    /// Version 0.4.0 rejects it too.
    Requested(Tag),
}

pub(super) async fn serve(local: &Local<'_>, request: ImageRequest) -> NodeApiResult<Value> {
    let optional = local.client.images();
    let store = || optional.ok_or_else(|| fail(ErrorKind::Conflict, "the node has no image store"));
    let get = |id: Digest| {
        let text = format!("the image {id} was removed");
        let hint = "repeat the command";
        store()?.get(&Reference::Id(id)).ok_or_else(|| Error::not_found(text).hint(hint).into())
    };
    Ok(match request {
        ImageRequest::Select(all) => {
            json!(all.into_iter().filter_map(|it| select(optional?, it)).collect::<Vec<_>>())
        }
        ImageRequest::Save { repository, backup_id, ids } => {
            let held = ids.into_iter().map(get).collect::<NodeApiResult<Vec<_>>>()?;
            json!(save(local, store()?, &repository, &backup_id, &held).await?)
        }
        ImageRequest::Find(tag, id) => {
            let named = tag.request().and_then(|it| optional?.find(&it)).map(|it| it.id);
            json!((named, id.is_some_and(|id| get(id).is_ok())))
        }
        ImageRequest::Fetch { repository, snapshot, id } => {
            let options = repository.options(local.cx);
            let mut session = Session::open(&options).await?;
            let fetched = images::fetch(&mut session, store()?, &snapshot, id).await;
            json!(unless_lost(fetched)?.is_some())
        }
        ImageRequest::Ids(tags) => {
            let mut ids = Vec::new();
            for tag in tags {
                let found = match optional.zip(tag.request()) {
                    Some((store, request)) => store.find_pinned(&request).await.ok().flatten(),
                    None => None,
                };
                ids.push(found.map(|it| it.id.to_string()).unwrap_or_default());
            }
            json!(ids)
        }
        ImageRequest::Pull(task) => {
            let image = image_pin::image_of(&task).unwrap_or_default();
            let pulled = local.client.pull_for(&task).await;
            let pulled = pulled.map_err(|it| format!("failed to pull {image}: {}", chain(&it)));
            json!(pulled.map_err(|text| fail(ErrorKind::Conflict, text))?)
        }
        ImageRequest::Keep(ids) => {
            for image in ids.into_iter().flat_map(get) {
                let store = store()?;
                cpu_bound(|| store.keep(&image, RETENTION_DAYS * 86_400))
                    .map_err(|it| store_error(&it))?;
            }
            Value::Null
        }
        ImageRequest::Pin(tag, id) => {
            let Some(request) = tag.request() else { return Ok(Value::Null) };
            json!(store()?.pin_image(&request, &get(id)?).await.map_err(|it| store_error(&it))?)
        }
        ImageRequest::Running(alloc, task) => {
            json!(local.client.image_source(&alloc, &task).await.ok().and_then(|it| it.1))
        }
        ImageRequest::Requested(held) => json!(optional.and_then(|it| requested(it, &held))),
        ImageRequest::Name(tag, id) => {
            tag.set(store()?, get(id)?).await.map_err(|it| store_error(&it))?;
            Value::Null
        }
    })
}

fn requested(store: &Store, held: &Tag) -> Option<i64> {
    let tag = Tag { reference: held.reference.split('@').next()?.to_owned(), ..held.clone() };
    let (new, old) = (store.find(&tag.request()?)?, store.find(&held.request()?));
    store.requested_at(&new).filter(|_| old.is_none_or(|it| it.id != new.id))
}

fn select(store: &Store, mut image: LocalImage) -> Option<LocalImage> {
    let request = image.tag().request()?;
    let named = store.find(&request).map(|it| it.id);
    let id = image.task.id.parse().ok().or(named)?;
    (image.task.id, image.is_current) = (id.to_string(), named == Some(id));
    let is_pulled = image.is_current && store.last_digest(&request).is_some();
    (store.is_loaded(&id) && !is_pulled).then_some(image)
}

async fn save(
    local: &Local<'_>,
    store: &Store,
    repository: &Repository,
    backup_id: &str,
    held: &[Image],
) -> Result<u64, EngineError> {
    let mut session = Session::open(&repository.options(local.cx)).await?;
    let (store, wanted) = (store.clone(), held.to_vec());
    let listed = blocking(move || store.copy_source(&wanted).map_err(std::io::Error::other)).await;
    let (dir, omitted) = listed.map_err(|it| EngineError::new(crate::Failure::Other, it))?;
    let excludes = omitted.iter().map(|path| format!("/{path}")).collect();
    let label = Label {
        host: local.client.node().name.clone(),
        path: images::PATH.to_owned(),
        tags: manifest::tags(backup_id, images::KIND),
    };
    let source = Source::Directory { dir, excludes, origin: None };
    Ok(session.save(&label, &source, |_| {}).await?.added_bytes)
}
