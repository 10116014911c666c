//! Responses to requests that match no route: unknown paths, wrong methods and irregular paths.
//!
//! All of them require a management token. By default a known path gets a 405 and any other an
//! empty 404. The rows here are the exceptions: Nomad's errors differ between resources, and some
//! resources tolerate a trailing slash or a slash in an ID. The first matching row applies.

use axum::http::Method;
use stead_model::reason::Symptom;

use super::call::Call;
use super::pattern::{self, Params};
use super::route::{Fallback, Methods, fallbacks, handler};
use crate::error::HttpError;
use crate::middleware::forward_target::Forwarding as To;
use crate::response::HandlerResult;
use crate::v1::{
    acl, acl_auth_methods, acl_tokens, allocations, client, deployments, evaluations, exec,
    job_scale, jobs, keyring, namespaces, node_pools, nodes, not_applicable, services,
    unimplemented,
};

/// Returns the fallback for a request, with the wildcard values of its pattern.
pub(super) fn find<'a>(method: &Method, path: &'a str) -> (&'static Fallback, Params<'a>) {
    FALLBACKS
        .iter()
        .filter(|row| row.methods.contains(method))
        .find_map(|row| Some((row, row.paths.iter().find_map(|p| pattern::matches(p, path))?)))
        .unwrap_or_else(|| (&DEFAULT, Params::default()))
}

static DEFAULT: Fallback = Fallback {
    methods: Methods::All,
    paths: &[],
    forwarding: To::State,
    handler: handler!(|r| unmatched(r)),
};

#[expect(unused_variables, reason = "some handlers take no arguments")]
pub(super) static FALLBACKS: &[Fallback] = fallbacks! { |r|
    // A 404 for every method, even where the path has a route.
    All "job/" | "var/" | "namespace/" | "system/" | "event/stream" | "scaling/policies",
        To::State => unknown_path();
    All "regions/" | "metrics/", To::Agent => unknown_path();
    All "status" | "status/**", To::AnyServer => unknown_path();

    All "job/**/summary", To::State => jobs::summary(r.cx, r.query, &r.job()?).await;

    // Allocations and evaluations.
    Get "allocation/*/", To::State => allocations::alloc(r.cx, r.query, &r.id().into()).await;
    Get "evaluation/*/", To::State => evaluations::eval(r.cx, r.query, &r.id().into()).await;
    All "allocation/*/" | "evaluation/*/", To::State => invalid_method();
    All "allocation/**/checks", To::AllocFrom(alloc_before_checks) => unknown_resource(r);
    All "allocation/*/**" | "evaluation/*/**", To::State => unknown_resource(r);

    // Deployments, services and scaling policies.
    Get "deployment/allocations/**", To::State
        => deployments::allocations(r.cx, r.query, &r.id().into()).await;
    Put "deployment/*/**", To::State
        => deployments::control(r.cx, r.query, r.id(), &r.params[1].into(), r.body()).await;
    Delete "service/*/**", To::State => services::delete(r.cx, r.query, r.id(), r.params[1]).await;
    Get "scaling/policy/**", To::State => job_scale::policy(r.cx, r.query, r.id()).await;
    All "deployment/*/**" | "service/*/**" | "scaling/policy/**", To::State => invalid_method();

    // Node pools and nodes.
    Get "node/pool/" | "node/pool/*/", To::State => node_pools::read(r.cx, r.query, r.id()).await;
    Put "node/pool/" | "node/pool/*/", To::State
        => node_pools::put(r.cx, Some(r.id()), r.body()).await;
    Delete "node/pool/" | "node/pool/*/", To::State => node_pools::delete(r.cx, r.id()).await;
    All "node/pool/" | "node/pool/*/", To::State => invalid_method();
    All "node/pool/**", To::State => unmatched(r);
    Get "node/*/", To::State => nodes::node(r.cx, r.query, &r.id().into()).await;
    All "node/*/", To::State => invalid_method();
    // Nomad treats an unknown suffix as part of the node ID.
    All "node/*/**", To::State => {
        let invalid_id = allocations::check_id("node", r.path_after("node/")).err();
        r.invalid_method_or(invalid_id.unwrap_or_else(HttpError::unknown_path))
    };

    // Namespaces.
    Get "namespace/**", To::State => namespaces::read(r.cx, r.query, r.id()).await;
    Put "namespace/**", To::State => namespaces::put(r.cx, Some(r.id()), r.body()).await;
    Delete "namespace/**", To::State => namespaces::delete(r.cx, r.id()).await;
    All "namespace/**", To::State => invalid_method();

    // Allocations, on their node.
    All "client/allocation/*/exec" | "client/allocation/*/**/exec", To::Alloc => {
        let id = r.path_after("client/allocation/").strip_suffix("/exec").unwrap_or_default();
        exec::run(r.cx, r.query, id, r.request, r.auth).await
    };
    // A forwarded WebSocket has the method CONNECT.
    All "client/allocation/*/session", To::Alloc
        => exec::operate(r.cx, r.query, r.id(), r.request, r.auth).await;
    All "client/allocation/*/gc", To::Alloc => client::alloc_gc(r.cx, r.id()).await;
    All "client/allocation/*/pause", To::Alloc => client::pause(r.cx, r.id());
    All "client/allocation/*/**" | "client/allocation/**", To::Alloc => {
        if r.is_known_path {
            client::alloc_id(r.cx, r.id())?;
        }
        unknown_resource(r)
    };
    All "client/fs/*/**", To::AllocFrom(alloc_after_fs_action) => unmatched_fs(r);
    All "client/fs/**", To::Node => unmatched_fs(r);

    // The node and the agent.
    All "client/identity" | "client/identity/renew", To::Node => not_applicable::node_identity();
    All "agent/host" | "agent/monitor" | "agent/monitor/export", To::Node => unknown_path();
    All "agent/pprof/**", To::Node => not_applicable::go_profile();
    All "agent/keyring/**", To::Node => not_applicable::gossip_keyring();
    All "agent/reload", To::Node => invalid_method();
    All "client" | "client/**" | "agent" | "agent/**", To::Node => unmatched(r);

    // Cluster operations.
    Delete "operator/keyring/key/**", To::State => keyring::remove(r.cx, r.query, r.id()).await;
    Put "system/**", To::State => unknown_path();
    All "operator/keyring/key/**" | "system/**", To::State => invalid_method();

    // CSI and Nomad Enterprise.
    Get "volumes/" | "plugins/", To::State => unimplemented::empty_list(r.query);
    All "volumes" | "volumes/" | "volume/" | "plugins" | "plugins/" | "plugin/", To::State
        => unknown_path();
    All "volumes/**" | "volume/**" | "plugins/**" | "plugin/**", To::State
        => unimplemented::feature(r.path.split('/').next().unwrap_or_default());
    All "operator/license" | "operator/utilization" | "sentinel" | "sentinel/**"
        | "quota" | "quota/**" | "quotas" | "quotas/**" | "quota-usages" | "quota-usages/**"
        | "recommendation" | "recommendation/**" | "recommendations" | "recommendations/**",
        To::State => unimplemented::enterprise_only();

    // ACL collections with a trailing slash.
    Put "acl/bootstrap/", To::State => acl_tokens::bootstrap(r.cx, r.query, r.body()).await;
    Put "acl/rotate/", To::State => acl_tokens::rotate(r.cx).await;
    Get "acl/policies/", To::State => acl::policies(r.cx, r.query).await;
    Get "acl/roles/", To::State => acl::roles(r.cx, r.query).await;
    Put "acl/role/", To::State => acl::put_role(r.cx, r.query, "", r.body()).await;
    Get "acl/auth-methods/", To::State => acl_auth_methods::methods(r.cx, r.query).await;
    All "acl/bootstrap/" | "acl/rotate/" | "acl/policies/" | "acl/roles/" | "acl/role/",
        To::State => invalid_method();

    // ACL objects.
    All "acl/policy" | "acl/policy/", To::State
        => Err(HttpError::bad_request("Missing Policy Name"));
    Get "acl/policy/**", To::State => acl::read_policy(r.cx, r.query, r.id()).await;
    Put "acl/policy/**", To::State => acl::put_policy(r.cx, r.id(), r.body()).await;
    Delete "acl/policy/**", To::State => acl::delete_policy(r.cx, r.id()).await;
    Get "acl/role/name/**", To::State => acl::read_role_by_name(r.cx, r.query, r.id()).await;
    Get "acl/role/**", To::State => acl::read_role(r.cx, r.query, r.id()).await;
    Put "acl/role/**", To::State => acl::put_role(r.cx, r.query, r.id(), r.body()).await;
    Delete "acl/role/**", To::State => acl::delete_role(r.cx, r.id()).await;
    All "acl/token/", To::State => Err(HttpError::bad_request("Missing Token Accessor"));
    All "acl/token/onetime" | "acl/token/onetime/exchange", To::State => invalid_method();
    Get "acl/token/**" | "acl/tokens/**", To::State
        => acl_tokens::read_token(r.cx, r.query, accessor(r)).await;
    Put "acl/token/**" | "acl/tokens/**", To::State
        => acl_tokens::put(r.cx, r.query, accessor(r), r.body()).await;
    Delete "acl/token/**" | "acl/tokens/**", To::State
        => acl_tokens::delete(r.cx, accessor(r)).await;
    All "acl/policy/**" | "acl/role/**" | "acl/token/**" | "acl/tokens/**", To::State
        => invalid_method();
    All "acl/identity" | "acl/identity/**", To::State
        => not_applicable::introduction_token();
};

fn unknown_path() -> HandlerResult {
    Err(HttpError::unknown_path())
}

fn invalid_method() -> HandlerResult {
    Err(HttpError::invalid_method())
}

fn unmatched(call: Call<'_>) -> HandlerResult {
    call.invalid_method_or(HttpError::unknown_path())
}

fn unknown_resource(call: Call<'_>) -> HandlerResult {
    call.invalid_method_or(HttpError::not_found(Symptom::UnknownRoute.text()))
}

/// Responds to `client/fs/<action>` with an unknown action, a wrong method or a malformed ID.
fn unmatched_fs(call: Call<'_>) -> HandlerResult {
    let [action, id] = call.params;
    if !matches!(action, "ls" | "stat" | "cat" | "readat" | "stream" | "logs") {
        // Nomad responds 404 with the text of a 405 here.
        return Err(HttpError::not_found("Invalid method"));
    }
    if call.request.method() != Method::GET {
        return invalid_method();
    }
    client::alloc_id(call.cx, id)?;
    unknown_path()
}

fn alloc_before_checks(path: &str) -> &str {
    path.strip_prefix("allocation/").unwrap_or_default().trim_end_matches("/checks")
}

fn alloc_after_fs_action(path: &str) -> &str {
    path.splitn(4, '/').nth(3).unwrap_or_default()
}

/// Returns everything after `acl/token` as an accessor ID.
fn accessor(call: Call<'_>) -> &str {
    call.path_after("acl/token").trim_start_matches('/')
}
