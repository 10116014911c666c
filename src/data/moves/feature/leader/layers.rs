//! Transfers a built or loaded image to another node. It keeps its ID, and only the missing layers
//! are sent. A transfer may be dropped at any point.

use futures::FutureExt as _;
use serde::de::DeserializeOwned;
use stead_backup::images::Tag;
use stead_feature::calls::json_body;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_image::Digest;
use stead_sys::error::ErrorKind;

use super::relay;
use super::remote::Remote;
use crate::feature::Live;
use crate::feature::node::layers::{Request, TTL};
use crate::feature::protocol::Action;

pub(crate) async fn call<T: DeserializeOwned>(
    node: Remote<'_>,
    request: Request,
) -> NodeApiResult<T> {
    node.put("layers", json_body(&(node.move_id, request))).await
}

/// Returns the record of an image that can be transferred. It cannot if it was pulled, if the nodes
/// have different architectures, or if an agent is too old.
pub(super) async fn describe(
    source: Remote<'_>,
    target: Remote<'_>,
    id: Digest,
) -> NodeApiResult<Option<String>> {
    if source.lookup()?.attributes.get("cpu.arch") != target.lookup()?.attributes.get("cpu.arch") {
        return Ok(None);
    }
    let described = async {
        call::<()>(target, Request::Renew).await?;
        call::<Option<String>>(source, Request::Describe(id)).await
    };
    match described.await {
        // `Remote::watched` reports an unknown route as a conflict.
        Err(error) if error.kind == ErrorKind::Conflict => Ok(None),
        result => result,
    }
}

/// Gives `target` the image under `tag`. Returns whether the image is new there.
pub(super) async fn transfer(
    source: Remote<'_>,
    target: Remote<'_>,
    id: Digest,
    record: String,
    tag: Tag,
) -> NodeApiResult<bool> {
    let session = stead_sys::ids::uuid();
    let source = Remote { move_id: &session, ..source };
    let target = Remote { move_id: &session, ..target };
    let work = async {
        let missing: Vec<String> = call(target, Request::Begin(id, record)).await?;
        if !missing.is_empty() {
            copy(source, target, id, missing).await?;
        }
        call::<bool>(target, Request::Finish(id, tag)).await
    };
    let result = tokio::select! {
        result = work.boxed() => result,
        result = renew(source, target).boxed() => result,
    };
    // A node that misses this ends the transfer after `TTL`.
    let ended =
        futures::future::join(call::<()>(source, Request::End), call::<()>(target, Request::End));
    drop(tokio::time::timeout(TTL / 4, ended.boxed()).await);
    result
}

/// Returns only if a node fails.
async fn renew(source: Remote<'_>, target: Remote<'_>) -> NodeApiResult<bool> {
    loop {
        tokio::time::sleep(TTL / 4).await;
        call::<()>(source, Request::Renew).await?;
        call::<()>(target, Request::Renew).await?;
    }
}

async fn copy(
    source: Remote<'_>,
    target: Remote<'_>,
    id: Digest,
    layers: Vec<String>,
) -> NodeApiResult<()> {
    let bytes: u64 = call(source, Request::Send(id, layers)).await?;
    call::<()>(target, Request::Receive(bytes)).await?;
    relay::pass(source, target, true, &Live::default()).await?;
    let (here, there) = tokio::try_join!(
        source.call::<String>(Action::Verify),
        target.call::<String>(Action::Verify)
    )?;
    if here == there {
        Ok(())
    } else {
        Err(fail(ErrorKind::Internal, "the copy differs from the source"))
    }
}
