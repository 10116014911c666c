//! Holds requests and connections while their app wakes.
//!
//! `upstream` calls this after it has picked an instance, so a request that a middleware or the
//! proxy itself answers wakes nothing. The body of a held request is not read. The instance's node
//! decides when it sleeps.

mod gate;
mod pages;
mod usage;

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CACHE_CONTROL, UPGRADE};
use http::{Method, Uri};
use stead_routes::wake::{Reply, Sleepers, is_ignored};
use tokio::time::timeout;

use self::gate::{FAILED, Gate, NOT_RUNNING, STOPPED, TIMED_OUT, TOO_MANY, UNREACHABLE};
pub(crate) use self::usage::Usage;
use crate::body::{Request, Response};
use crate::context::Context;
use crate::routing::Router;
use crate::upstream::NO_INSTANCE;
use crate::upstream::pool::{Cause, Lease, Pool};

/// A browser gets the waiting page after this time.
const PAGE_DELAY: Duration = Duration::from_secs(2);
/// The page's reload is held longer. The browser keeps showing the page, and a screen reader does not
/// start again.
const RELOAD_DELAY: Duration = Duration::from_secs(25);
/// Time for which a monitor's request waits for an agent to restart.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(10);

/// The gates of one table.
#[derive(Debug)]
pub(crate) struct Gates {
    by_address: HashMap<SocketAddr, Arc<Gate>>,
    routes: BTreeSet<String>,
    stopped: BTreeSet<String>,
    moving: BTreeSet<String>,
}

/// An extension of a request that passes middlewares.
#[derive(Clone)]
struct Mark {
    gates: Arc<Gates>,
    /// The target before any middleware changed it.
    uri: Uri,
}

impl Gates {
    /// Returns `None` if no job sleeps or moves. The gates of unchanged instances keep their state.
    pub(crate) fn next(previous: Option<&Self>, sleepers: &Sleepers) -> Option<Arc<Self>> {
        if sleepers.instances.is_empty() && sleepers.routes.is_empty() && sleepers.moving.is_empty()
        {
            return None;
        }
        let by_address = sleepers.instances.iter().map(|(address, sleeper)| {
            let known = previous.and_then(|gates| gates.by_address.get(address));
            let kept = known.filter(|gate| gate.sleeper == *sleeper).cloned();
            (*address, kept.unwrap_or_else(|| Arc::new(Gate::new(*address, sleeper.clone()))))
        });
        Some(Arc::new(Self {
            by_address: by_address.collect(),
            routes: sleepers.routes.clone(),
            stopped: sleepers.stopped.clone(),
            moving: sleepers.moving.clone(),
        }))
    }

    pub(crate) fn is_moving(&self, route: &str) -> bool {
        self.moving.contains(listed_name(route))
    }

    pub(crate) fn contains(&self, address: SocketAddr) -> bool {
        self.by_address.contains_key(&address)
    }

    /// Discards the lease on an instance that did not respond. Returns whether it may be asleep.
    pub(crate) fn close(&self, address: SocketAddr) -> bool {
        self.by_address.get(&address).inspect(|gate| gate.close()).is_some()
    }

    /// Waits until the instance of `lease` is ready, and keeps it awake until `lease` is dropped.
    /// A caller that `has_alternative` does not wait for an unreachable agent.
    pub(crate) async fn admit(
        &self,
        lease: &mut Lease,
        has_alternative: bool,
    ) -> Result<(), Cause> {
        let Some(gate) = self.by_address.get(&lease.pool.instance.address) else { return Ok(()) };
        usage::count(gate, lease);
        gate.pass(has_alternative).await
    }

    /// Like [`Self::admit`], but may return the response in place of the instance.
    pub(crate) async fn admit_request(
        &self,
        lease: &mut Lease,
        request: &Request,
        context: &Context<'_>,
        has_alternative: bool,
    ) -> Result<Option<Response>, Cause> {
        let Some(gate) = self.by_address.get(&lease.pool.instance.address) else { return Ok(None) };
        if is_monitor(request, &gate.sleeper.ignore_paths) {
            let limit = if has_alternative { Duration::ZERO } else { MONITOR_TIMEOUT };
            return admit_monitor(gate.state(limit).await, lease);
        }
        usage::count(gate, lease);
        hold(gate, request, context, has_alternative).await
    }

    /// Returns the response to a request that failed because its app did not wake.
    pub(crate) fn explain(&self, route: &str, cause: Cause, request: &Request) -> Option<Response> {
        let route = listed_name(route);
        let cause = match cause {
            NO_INSTANCE | FAILED | NOT_RUNNING if self.stopped.contains(route) => STOPPED,
            NO_INSTANCE if self.routes.contains(route) => {
                "the app failed to start, or is not healthy"
            }
            FAILED | NOT_RUNNING | STOPPED | UNREACHABLE | TIMED_OUT | TOO_MANY => cause,
            _ => return None,
        };
        Some(pages::failure(cause, request))
    }
}

/// Returns the name under which [`Sleepers`] lists any variant of a route.
fn listed_name(route: &str) -> &str {
    stead_routes::routes::original_name(route).trim_end_matches("+http")
}

/// Prepares a request for its middlewares.
pub(crate) fn mark(router: &Router, request: &mut Request) {
    if let Some(gates) = &router.gates {
        let mark = Mark { gates: Arc::clone(gates), uri: request.uri().clone() };
        request.extensions_mut().insert(mark);
    }
}

/// Only a read can be answered in place of the app without reporting a false success.
fn is_monitor(request: &Request, patterns: &[String]) -> bool {
    let original = request.extensions().get::<Mark>().map(|mark| &mark.uri);
    original.into_iter().chain([request.uri()]).any(|uri| is_ignored(patterns, uri.path()))
        && (request.method() == Method::GET || request.method() == Method::HEAD)
        && !request.headers().contains_key(UPGRADE)
}

fn admit_monitor(state: Reply, lease: &mut Lease) -> Result<Option<Response>, Cause> {
    let state = match state {
        Reply::Sleeping => "sleeping",
        Reply::Waking => "waking",
        Reply::Failed => return Err(FAILED),
        Reply::Stopped => return Err(STOPPED),
        Reply::Unreachable => return Err(UNREACHABLE),
        _ => {
            // A connection that stayed open would keep the app awake.
            lease.pool = Rc::new(Pool::new(Arc::clone(&lease.pool.instance)));
            lease.pool.retire();
            return Ok(None);
        }
    };
    // An earlier attempt may have raced with falling asleep, which is no fault.
    lease.pool.instance.restore();
    Ok(Some(pages::for_monitor(state)))
}

/// Returns `None` once the instance is ready, or the waiting page.
async fn hold(
    gate: &Arc<Gate>,
    request: &Request,
    context: &Context<'_>,
    has_alternative: bool,
) -> Result<Option<Response>, Cause> {
    let passed = gate.pass(has_alternative);
    if !pages::is_navigation(request) {
        return passed.await.map(|()| None);
    }
    let is_reload = request.headers().contains_key(CACHE_CONTROL) && gate.has_waited(PAGE_DELAY);
    let Ok(result) = timeout(if is_reload { RELOAD_DELAY } else { PAGE_DELAY }, passed).await
    else {
        context.failure.set(Some("the app is starting"));
        return Ok(Some(pages::waiting()));
    };
    result.map(|()| None)
}

/// Wakes the instances of a forward auth server, and returns whether any of them may sleep. The
/// error is the response to `request`.
pub(crate) async fn auth_server(
    backends: &[SocketAddr],
    request: &Request,
    context: &Context<'_>,
) -> Result<bool, Box<Response>> {
    let Some(Mark { gates, .. }) = request.extensions().get::<Mark>() else { return Ok(false) };
    let own = backends.iter().filter_map(|address| gates.by_address.get(address));
    for (position, gate) in own.enumerate() {
        let has_alternative = position + 1 < backends.len();
        match Box::pin(hold(gate, request, context, has_alternative)).await {
            Ok(None) => return Ok(true),
            Ok(Some(page)) => return Err(Box::new(page)),
            Err(_) if has_alternative => {}
            Err(_) => {
                let cause = "the forward auth server failed to start";
                context.failure.set(Some(cause));
                return Err(Box::new(pages::failure(cause, request)));
            }
        }
    }
    Ok(false)
}
