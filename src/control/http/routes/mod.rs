//! Maps a method and a path below `/v1/` to a permission, a forwarding rule and a handler.
//!
//! To add a route, add one row to `table.rs`, or to the routes of a feature. `matrix` prints all of
//! them for the golden file `src/root/agent/routes.txt`.
//!
//! `router` calls [`Table::resolve`] and enforces the result. Nothing here authorizes or forwards.
//!
//! 1. The first pattern in the route table that matches the path owns it, whatever the method.
//! 2. The row with that pattern and the request's method is the route.
//! 3. Without such a row the request needs a management token, and `fallback.rs` selects the
//!    response. A known path with a wrong method is forwarded like the last row of its pattern.

mod call;
mod fallback;
pub(crate) mod matrix;
mod pattern;
mod route;
mod table;

use axum::http::Method;
use stead_sys::sort::Order as _;

pub(crate) use call::{BufferedHandler, Call, Handler, Upload, UploadHandler};
use pattern::Params;
use route::Route;

use crate::feature_api::FeatureRoute;
use crate::middleware::forward_target::ForwardRule;
use crate::middleware::permissions::{Requirement, RouteAuth};

/// Everything that the router needs to process one request.
#[derive(Debug)]
pub(crate) struct Resolved<'a> {
    /// The path after `/v1/`.
    pub(crate) path: &'a str,
    /// The route's pattern. Empty for a fallback.
    pub(crate) pattern: &'static str,
    pub(crate) auth: RouteAuth,
    pub(crate) forward: ForwardRule<'a>,
    pub(crate) handler: Handler,
    /// Wildcard values of the handler's pattern.
    pub(crate) params: Params<'a>,
    /// Whether the route table has this path, for any method.
    pub(crate) is_known_path: bool,
}

/// The rows of `table.rs`, followed by those of the agent's features.
#[derive(Debug, Default)]
pub(crate) struct Table {
    features: Vec<Route>,
}

impl Table {
    pub(crate) fn new(features: &[FeatureRoute]) -> Self {
        let mut rows: Vec<_> = features.iter().enumerate().map(Route::of_feature).collect();
        // The rows of one pattern must be adjacent, even if they belong to two features.
        rows.order_by_cached_key(|row| features.iter().position(|it| it.path == row.path));
        Self { features: rows }
    }

    /// Resolves a request. `path` is the part after `/v1/`.
    pub(crate) fn resolve<'a>(&self, method: &Method, path: &'a str) -> Resolved<'a> {
        let rule = |forwarding, params: Params<'a>| ForwardRule { forwarding, path, id: params[0] };
        let mut known = None;
        if let Some((routes, params)) = self.routes_of(path) {
            // Another agent forwards the WebSocket of an action as an extended CONNECT.
            let accepts = |route: &&Route| {
                route.methods.contains(method)
                    || (*method == Method::CONNECT && route.requirement == Requirement::Action)
            };
            if let Some(route) = routes.iter().find(accepts) {
                return Resolved {
                    path,
                    pattern: route.path,
                    auth: RouteAuth { requirement: route.requirement, id: params[0].to_owned() },
                    forward: rule(route.forwarding, params),
                    handler: route.handler,
                    params,
                    is_known_path: true,
                };
            }
            known = routes.last().map(|route| rule(route.forwarding, params));
        }
        let (fallback, params) = fallback::find(method, path);
        Resolved {
            path,
            pattern: "",
            auth: RouteAuth::management(),
            is_known_path: known.is_some(),
            forward: known.unwrap_or_else(|| rule(fallback.forwarding, params)),
            handler: fallback.handler,
            params,
        }
    }

    /// Returns the rows of the pattern that owns `path`. They are adjacent.
    fn routes_of<'a>(&self, path: &'a str) -> Option<(&[Route], Params<'a>)> {
        [table::ROUTES, &self.features].into_iter().find_map(|rows| {
            let (first, params) = rows
                .iter()
                .enumerate()
                .find_map(|(index, route)| Some((index, pattern::matches(route.path, path)?)))?;
            Some((rows[first..].chunk_by(|a, b| a.path == b.path).next()?, params))
        })
    }
}

#[cfg(test)]
mod tests;
