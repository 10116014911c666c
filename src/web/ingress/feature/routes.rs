//! `/v1/ingress/…` and `/v1/client/ingress…`.

use serde_json::json;
use stead_feature::feed::caller;
use stead_feature::{Route, decode, respond, routes};
use stead_model::acl::Capability::{AllocLifecycle, SubmitJob};
use stead_model::acl::Level::{Read, Write};

use super::leader::certificates::api as certificates;
use super::leader::{dns, status};
use super::node::access_log;
use super::sleep::Purpose;
use super::{Ingress, address};

pub(super) const ALL: &[Route<Ingress>] = routes! { |it: Ingress, r|
    Get "ingress/status", Services, State => respond(&status::read(it, &r).await?);
    Get "ingress/dns", Services, State => respond(&dns::check(it, &r).await?);
    Get "ingress/ca", Operator(Read), Leader => respond(&certificates::ca(it.server()?).await?);
    Get "ingress/certificates", Operator(Read), State
        => respond(&certificates::list(it.server()?)?);
    Put "ingress/certificates", Management, State
        => respond(&certificates::add(it.server()?, &decode(r.body)?).await?);
    Delete "ingress/certificates", Management, State
        => respond(&certificates::delete(it.server()?, r.param("name")).await?);
    Put "ingress/certificates/renew", Operator(Write), State
        => respond(&certificates::renew(it, r.param("name"), r.param("if_due") == "true").await?);
    Get "ingress/addresses", Operator(Read), Leader => respond(&address::api::list(it, &r).await?);
    Put "ingress/addresses", Management, Leader
        => respond(&Box::pin(address::api::add(it, decode(r.body)?)).await?);
    Delete "ingress/addresses", Management, Leader
        => respond(&address::api::delete(it, r.param("name")).await?);
    Put "client/ingress/addresses", Management, Node
        => respond(&address::node::report(it, decode(r.body)?).await?);
    Put "node-call/ingress/settings", Management, Leader
        => respond(&it.receive_settings(&caller(&r), &decode(r.body)?).await?);
    Put "ingress/drain", Management, Agent => {
        it.drain(&decode(r.body)?).await;
        respond(&json!({}))
    };
    Put "ingress/wake", Namespace(&[AllocLifecycle, SubmitJob]), Agent
        => it.serve_wake(r).await.and_then(|()| respond(&json!({})));
    Put "ingress/sleep", Namespace(&[AllocLifecycle, SubmitJob]), Leader
        => it.sleep_now(r).await.and_then(|()| respond(&json!({})));
    Put "ingress/hold", Management, Agent
        => it.wake_all(decode(r.body)?, Purpose::Hold).await.and_then(|()| respond(&json!({})));
    Put "client/ingress/sleep", Management, Node => respond(&it.serve_sleep(decode(r.body)?).await?);
    Get "client/ingress", Management, Node
        => respond(&it.report(r.param("applied").parse().unwrap_or(0)).await);
    Get "client/ingress/logs", Agent(Read), Node => access_log::read(it, &r).await;
};
