//! Gives a node the built and loaded images of earlier versions, which an undo cannot pull.

use std::collections::BTreeMap;

use stead_backup::images::Tag;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_image::Digest;
use stead_model::JobKey;
use stead_project::{Record, points};

use super::layers;
use super::remote::Remote;

/// Number of a project's versions whose images follow it.
const MAX_VERSIONS: usize = 10;

/// Returns the references of the images by their IDs.
fn needed(store: &Store, key: &JobKey) -> NodeApiResult<BTreeMap<String, String>> {
    let mut all: Vec<_> = points::of(store, key)?.into_iter().flat_map(|it| it.images).collect();
    let record = Record::read(store, key)?;
    // The last version has its images already.
    for entry in record.entries().iter().rev().skip(1).take(MAX_VERSIONS) {
        all.extend(record.images(entry)?);
    }
    Ok(all.into_iter().map(|it| (it.id, it.reference)).collect())
}

pub(crate) async fn transfer(
    source: Remote<'_>,
    target: Remote<'_>,
    jobs: &[JobKey],
) -> NodeApiResult<()> {
    for key in jobs {
        for (id, reference) in needed(source.store, key)? {
            let Ok(id) = id.parse::<Digest>() else { continue };
            // The tag may have another image by now. An undo selects this one by its ID.
            let tag = Tag { reference, platform: None }.alias("restored", &id);
            if tag.request().is_some()
                && let Some(record) = layers::describe(source, target, id).await?
            {
                Box::pin(layers::transfer(source, target, id, record, tag)).await?;
            }
        }
    }
    Ok(())
}
