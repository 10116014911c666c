//! Row types of the route table and the fallback table, and the macros that write them.

use axum::http::Method;

use super::call::{BufferedHandler, Handler};
use crate::feature_api::{Access, FeatureRoute, Target, Verb};
use crate::middleware::forward_target::Forwarding;
use crate::middleware::permissions::{NamespaceSource, Requirement};

/// The methods that a row accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Methods {
    Get,
    /// PUT and POST, which Nomad treats alike.
    Put,
    Delete,
    /// GET, PUT, POST and DELETE.
    Any,
    /// Every method, including those that no route uses. Only for fallbacks.
    All,
}

impl Methods {
    pub(super) fn contains(self, method: &Method) -> bool {
        match *method {
            Method::GET => matches!(self, Self::Get | Self::Any | Self::All),
            Method::PUT | Method::POST => matches!(self, Self::Put | Self::Any | Self::All),
            Method::DELETE => matches!(self, Self::Delete | Self::Any | Self::All),
            _ => self == Self::All,
        }
    }
}

/// A row of the route table.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) methods: Methods,
    /// Pattern of the path after `/v1/`.
    pub(super) path: &'static str,
    pub(super) requirement: Requirement,
    pub(super) forwarding: Forwarding,
    pub(super) handler: Handler,
}

impl Route {
    /// Converts the route with this index in `FeatureApi::routes`.
    pub(super) fn of_feature((index, route): (usize, &FeatureRoute)) -> Self {
        Self {
            methods: match route.verb {
                Verb::Get => Methods::Get,
                Verb::Put => Methods::Put,
                Verb::Delete => Methods::Delete,
            },
            path: route.path,
            requirement: match route.access {
                Access::Public => Requirement::Open,
                Access::AnyToken => Requirement::Token,
                Access::Management => Requirement::Management,
                Access::Services => Requirement::Services,
                Access::Namespace(any) => Requirement::Any(NamespaceSource::Request, any),
                Access::Agent(level) => Requirement::Agent(level),
                Access::Node(level) => Requirement::Node(level),
                Access::Operator(level) => Requirement::Operator(level),
            },
            forwarding: match route.target {
                Target::Agent => Forwarding::Agent,
                Target::Node => Forwarding::Node,
                Target::Leader => Forwarding::Leader,
                Target::State => Forwarding::State,
            },
            handler: Handler::Buffered(BufferedHandler::Feature(index)),
        }
    }
}

/// A row of the fallback table. It has no requirement: all fallbacks need a management token.
#[derive(Debug)]
pub(super) struct Fallback {
    pub(super) methods: Methods,
    pub(super) paths: &'static [&'static str],
    /// Applies only to paths that are not in the route table.
    pub(super) forwarding: Forwarding,
    pub(super) handler: Handler,
}

/// Wraps an expression over the request `$r` in a [`Handler`].
macro_rules! handler {
    (|$r:ident| $call:expr) => {
        $crate::routes::call::Handler::Buffered($crate::routes::call::BufferedHandler::Builtin(
            |$r| Box::pin(async move { $call }),
        ))
    };
    (upload |$r:ident| $call:expr) => {
        $crate::routes::call::Handler::Upload(|$r| Box::pin(async move { $call }))
    };
}

/// Builds [`Route`]s from rows of `methods "path", requirement, forwarding => handler;`.
///
/// In the handler expression `$r` is a `Call`, or an `Upload` after `@upload`.
macro_rules! routes {
    (|$r:ident| $(
        $methods:ident $path:literal, $requirement:expr, $forwarding:expr
            => $(@$kind:ident)? $call:expr;
    )*) => {
        &[$($crate::routes::route::Route {
            methods: $crate::routes::route::Methods::$methods,
            path: $path,
            requirement: $requirement,
            forwarding: $forwarding,
            handler: $crate::routes::route::handler!($($kind)? |$r| $call),
        }),*]
    };
}

/// Builds [`Fallback`]s from rows of `methods "path" | "path", forwarding => handler;`.
macro_rules! fallbacks {
    (|$r:ident| $($methods:ident $($path:literal)|+, $forwarding:expr => $call:expr;)*) => {
        &[$($crate::routes::route::Fallback {
            methods: $crate::routes::route::Methods::$methods,
            paths: &[$($path),+],
            forwarding: $forwarding,
            handler: $crate::routes::route::handler!(|$r| $call),
        }),*]
    };
}

pub(super) use {fallbacks, handler, routes};
