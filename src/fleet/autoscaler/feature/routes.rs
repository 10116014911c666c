//! `/v1/scaling/status`. Nomad's routes for scaling policies are in `stead_http`.

use stead_feature::{Route, respond, routes};
use stead_model::acl::Capability::{ListScalingPolicies, ReadJob};

use super::Autoscaler;
use super::leader::status;

pub(super) const ALL: &[Route<Autoscaler>] = routes! { |it: Autoscaler, r|
    Get "scaling/status", Namespace(&[ListScalingPolicies, ReadJob]), Leader
        => respond(&status::read(it, r).await?);
};
