//! `/v1/connect/…`, and the requests between the leader and the nodes.

use stead_feature::{Route, respond, routes};
use stead_model::acl::Level::{Read, Write};

use super::Connect;
use super::leader::{self, intentions, status};

pub(super) const ALL: &[Route<Connect>] = routes! { |it: Connect, r|
    Get "connect/status", Services, Leader => respond(&status::read(&it.cx, &r).await?);
    Get "connect/intentions", Operator(Read), Leader => intentions::read(&it.cx.store()?, &r);
    Put "connect/intentions", Operator(Write), Leader => {
        let _permit = it.writer.acquire().await;
        intentions::put(&it.cx.store()?, &r).await
    };
    Delete "connect/intentions", Operator(Write), Leader => {
        let _permit = it.writer.acquire().await;
        intentions::delete(&it.cx.store()?, &r).await
    };
    Get "client/connect", Management, Node => respond(&it.node.status().await);
    Put "node-call/connect/catalog", Management, Leader
        => leader::feed(&it.cx.store()?, r).await;
    Put "node-call/connect/sign", Management, Leader => leader::sign(&it.cx.store()?, r).await;
};
