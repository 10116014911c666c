//! The request as a handler sees it.

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, header};
use stead_model::acl::user::{OPERATOR_POLICY, VIEWER_POLICY};
use stead_model::acl::{Acl, Permission};

use crate::api::Api;
use crate::limits::{Caller, Limits};
use crate::link;
use crate::params::Params;
use crate::session::{Session, Sessions};
use crate::settings::Settings;

/// State shared by all requests.
#[derive(Debug)]
pub(crate) struct Ui {
    pub(crate) api: Router,
    pub(crate) settings: Settings,
    pub(crate) sessions: Sessions,
    pub(crate) limits: Limits,
}

/// One request.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    pub(crate) ui: Arc<Ui>,
    pub(crate) api: Api,
    pub(crate) session: Session,
    /// The caller's permissions. Use them only to decide what to offer; the API enforces them.
    pub(crate) acl: Acl,
    pub(crate) headers: HeaderMap,
    /// The path as requested, still percent-encoded.
    pub(crate) path: String,
    /// Decoded values of the route's wildcards.
    pub(crate) wildcards: Vec<String>,
    pub(crate) query: Params,
    /// Fields of a POST request.
    pub(crate) form: Params,
    /// Time of the request or the latest live update, in Unix nanoseconds.
    pub(crate) now: i64,
}

impl Context {
    /// Returns the value of a wildcard of the route, by position.
    pub(crate) fn param(&self, position: usize) -> &str {
        self.wildcards.get(position).map_or("", String::as_str)
    }

    /// Returns the namespace and the name in the first wildcard, `<name>@<namespace>`.
    pub(crate) fn namespaced(&self) -> (&str, &str) {
        link::split_namespace(self.param(0))
    }

    pub(crate) fn allows(&self, permission: Permission<'_>) -> bool {
        self.acl.allows(permission)
    }

    /// Returns the role of a caller who is not an Admin.
    pub(crate) fn role(&self) -> Option<&'static str> {
        let Acl::Limited { policies, .. } = &self.acl else { return None };
        role_with(|name| policies.iter().any(|it| it.name == name))
    }

    /// Whether ACLs are disabled, so that there is no login.
    pub(crate) fn is_open(&self) -> bool {
        self.session.token.is_none() && self.acl == Acl::Everything
    }

    pub(crate) fn caller(&self) -> Caller {
        if self.session.token.is_some() || self.is_open() {
            Caller::Authenticated
        } else {
            Caller::Anonymous
        }
    }

    /// Returns this page's URL with some query fields replaced. An empty value removes a field.
    pub(crate) fn url_with(&self, changes: &[(&str, &str)]) -> String {
        let is_kept = |(name, _): &(&str, &str)| changes.iter().all(|(changed, _)| changed != name);
        let fields: Vec<_> =
            self.query.iter().filter(is_kept).chain(changes.iter().copied()).collect();
        link::with_query(&self.path, &fields)
    }

    /// Returns the value of a request header, or an empty string.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the `host:port` by which the browser reached the agent.
    pub(crate) fn host(&self) -> &str {
        self.header(header::HOST.as_str())
    }
}

/// Returns the highest role whose policy is present.
pub(crate) fn role_with(has_policy: impl Fn(&str) -> bool) -> Option<&'static str> {
    let roles = [(OPERATOR_POLICY, "Operator"), (VIEWER_POLICY, "Viewer")];
    roles.into_iter().find(|it| has_policy(it.0)).map(|it| it.1)
}
