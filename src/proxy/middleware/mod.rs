//! Runs the middlewares of a route.

use http::StatusCode;
use stead_ingress::table::HttpRoute;

use crate::body::{self, Request, Response};
use crate::context::Context;

/// The middlewares of one route. All workers share it.
#[derive(Debug)]
pub struct Chain {
    length: usize,
}

impl Chain {
    /// Prepares the middlewares of `route`. `previous` belongs to the same route in the last table.
    /// After an error, the route answers 500.
    pub fn new(route: &HttpRoute, _previous: Option<&Self>) -> Result<Self, String> {
        Ok(Self { length: route.middlewares.len() })
    }

    /// Returns whether the caller may skip [`Self::run`].
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Answers `request`, or passes it to `next`.
    ///
    /// The URI has only a normalized path and the query. `Host` and the forwarding headers are set,
    /// cookies are in one field, and hop-by-hop headers are gone, except those of an upgrade.
    pub async fn run(
        &self,
        request: Request,
        _context: &Context<'_>,
        next: impl AsyncFnOnce(Request) -> Response,
    ) -> Response {
        if self.is_empty() { next(request).await } else { body::status(StatusCode::FORBIDDEN) }
    }
}
