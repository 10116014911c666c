//! `/v1/apps…` and `/v1/app…`. Only a management token chooses the URLs that the leader requests.

use stead_feature::{Route, decode, respond, routes};
use stead_model::acl::Capability;

use super::Apps;
use super::leader::{indexes, install};

const READ: &[Capability] = &[Capability::ListJobs, Capability::ReadJob, Capability::SubmitJob];
const SUBMIT: &[Capability] = &[Capability::SubmitJob];

pub(super) const ALL: &[Route<Apps>] = routes! { |apps: Apps, r|
    Get "apps", Namespace(READ), Leader => respond(&indexes::search(apps, r.param("q")).await?);
    Get "app", Namespace(READ), Leader
        => respond(&indexes::entry(apps, r.param("id")).await?.details());
    Put "app/plan", Namespace(SUBMIT), Leader => respond(&install::plan(apps, &r).await?);
    Put "app/install", Namespace(SUBMIT), Leader => respond(&install::apply(apps, &r).await?);
    Get "apps/indexes", Management, Leader => respond(&indexes::list(apps).await?);
    Put "apps/index/*/refresh", Management, Leader
        => respond(&indexes::refresh(apps, r.id()).await?);
    Put "apps/index/*", Management, Leader => {
        let source = decode(r.body)?;
        respond(&indexes::add(apps, r.id(), source).await?)
    };
    Delete "apps/index/*", Management, Leader => {
        indexes::remove(apps, r.id()).await?;
        respond(&serde_json::json!({}))
    };
};
