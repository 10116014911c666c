//! The user for whom a feature works, and requests with that user's permissions.

use http::{HeaderValue, Method, Response};
use serde::{Deserialize, Serialize};
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::NodeApiResult;
use stead_http::{Body, Hop};
use stead_model::Timestamp;
use stead_model::acl::{AclToken, Secret};
use stead_sys::cluster_clock;
use stead_sys::error::ErrorKind;

use super::calls::{request, success};
use super::{Context, fail};

/// A stored reference to the permissions of a [`Caller`]. It contains no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Kind", content = "AccessorID", rename_all = "lowercase")]
pub enum Grant {
    /// Root on a server, or any caller while ACLs are disabled.
    Root,
    /// The ACL token with this accessor ID.
    Token(String),
    /// The anonymous policy.
    Anonymous,
    /// A credential that cannot be resumed, such as a workload identity.
    #[default]
    Transient,
}

/// The sender of a request. It can outlive the request.
#[derive(Debug, Clone)]
pub struct Caller {
    name: String,
    grant: Grant,
    /// Empty for root and for an anonymous caller.
    token: Secret,
}

impl Caller {
    /// Returns the sender of a request that a server handles. A node does not learn the sender of a
    /// forwarded request, which then counts as anonymous.
    pub fn of(request: &FeatureRequest<'_>) -> Self {
        let token = request.caller_token();
        if request.is_from_root() {
            Self::root()
        } else if token.reveal().is_empty() {
            Self::anonymous()
        } else if let Some(found) = request.caller_acl_token() {
            Self::of_token(&found)
        } else {
            Self { name: "a task".to_owned(), grant: Grant::Transient, token: token.clone() }
        }
    }

    /// Returns a caller with all permissions.
    pub fn root() -> Self {
        Self { name: "root".to_owned(), grant: Grant::Root, token: Secret::default() }
    }

    fn anonymous() -> Self {
        Self { name: "anonymous".to_owned(), grant: Grant::Anonymous, token: Secret::default() }
    }

    fn of_token(token: &AclToken) -> Self {
        let name = match token.name.as_str() {
            "" => format!("token {:.8}", token.accessor_id),
            name => name.to_owned(),
        };
        let grant = Grant::Token(token.accessor_id.clone());
        Self { name, grant, token: token.secret_id.clone() }
    }

    /// Returns the caller of a stored grant, with its current permissions. Fails once its token is
    /// deleted or has expired. Servers only.
    pub fn resume(cx: &Context, grant: &Grant) -> NodeApiResult<Self> {
        match grant {
            Grant::Root => Ok(Self::root()),
            Grant::Anonymous => Ok(Self::anonymous()),
            Grant::Token(accessor) => {
                let (state, now) = (cx.server()?.state(), Timestamp(cluster_clock::now()));
                let token = state.acl_token(accessor).filter(|token| !token.is_over(now));
                token.map(|token| Self::of_token(token)).ok_or_else(|| {
                    let text = format!("the token {accessor:.8} was deleted or has expired");
                    fail(ErrorKind::Denied, text)
                })
            }
            Grant::Transient => Err(fail(
                ErrorKind::Denied,
                "a workload identity cannot authorize later work; use an ACL token",
            )),
        }
    }

    /// Returns the name of the user or token.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn grant(&self) -> Grant {
        self.grant.clone()
    }
}

impl Context {
    /// Like [`Self::call_api`], with the permissions of `caller`. The request is forwarded to the
    /// leader or to a node if its route requires that.
    pub async fn call_api_as(
        &self,
        caller: &Caller,
        method: Method,
        path: &str,
        body: Body,
    ) -> NodeApiResult<Body> {
        success(self.send_as(caller, method, path, body).await?).await
    }

    /// Like [`Self::call_api_as`], and returns a response of any status.
    pub async fn send_as(
        &self,
        caller: &Caller,
        method: Method,
        path: &str,
        body: Body,
    ) -> NodeApiResult<Response<Body>> {
        let mut request = request(method, path, body)?;
        let token = match (&caller.grant, &self.server) {
            (Grant::Root, Some(server)) => server.management_token(),
            _ => caller.token.clone(),
        };
        if !token.reveal().is_empty() {
            let value = HeaderValue::from_str(token.reveal());
            let value = value.map_err(|_| fail(ErrorKind::Denied, "invalid token"))?;
            request.headers_mut().insert("x-nomad-token", value);
        }
        if caller.grant == Grant::Transient {
            // A task keeps its restrictions even while ACLs are disabled.
            request.headers_mut().insert("x-stead-task", HeaderValue::from_static("1"));
        }
        Ok(stead_http::answer(&self.api()?, request, Hop::First).await)
    }
}
