//! The HTTP routes of a feature.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
pub use stead_http::feature_api::{Access, Target, Verb};
use stead_http::feature_api::{FeatureRequest, FeatureResponse, FeatureRoute};
use stead_http::node_api::NodeApiResult;

/// Serves an authorized request. The kind of an error selects the status of the response.
pub type Handler<F> =
    for<'a> fn(&'a Arc<F>, FeatureRequest<'a>) -> BoxFuture<'a, NodeApiResult<FeatureResponse>>;

/// A route of the feature `F`. [`routes!`](crate::routes) builds them.
pub struct Route<F> {
    pub(crate) row: FeatureRoute,
    pub(crate) handler: Handler<F>,
}

impl<F> fmt::Debug for Route<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.row.fmt(f)
    }
}

impl<F> Route<F> {
    /// `path` is the pattern after `/v1/`, in which `*` matches one segment.
    pub const fn new(
        verb: Verb,
        path: &'static str,
        access: Access,
        target: Target,
        handler: Handler<F>,
    ) -> Self {
        Self { row: FeatureRoute::new(verb, path, access, target), handler }
    }
}

/// Builds a slice of [`Route`]s from rows of `verb "path", access, target => handler;`.
///
/// The handler is an expression in an async block, over the feature and the request that the first
/// line names. The rows of one path must be adjacent.
#[macro_export]
macro_rules! routes {
    (|$feature:ident: $type:ty, $request:ident| $(
        $verb:ident $path:literal, $access:ident $(($argument:expr))?, $target:ident => $call:expr;
    )*) => {
        &[$($crate::Route::<$type>::new(
            $crate::Verb::$verb,
            $path,
            $crate::Access::$access $(($argument))?,
            $crate::Target::$target,
            |$feature, $request| {
                // A handler may need neither.
                let _ = ($feature, $request);
                Box::pin(async move { $call })
            },
        )),*]
    };
}
