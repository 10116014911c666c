//! Route selection behind another proxy, where the client's scheme can differ from the
//! connection's, and its address can be unknown.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ptr;
use std::sync::Arc;

use http::HeaderMap;
use stead_routes::routes::original_name;
use stead_routes::rule::{Request, Rule};
use stead_routes::settings::{WEB, WEBSECURE};
use stead_routes::table::TcpTls;

use super::{Entry, Route, Router, TcpRoute};
use crate::front::{Front, UNKNOWN};
use crate::middleware::Chain;
use crate::protocol::headers::Peer;

/// The cause of a 403.
type Refusal = &'static str;

pub(crate) const PRIVATE_ENTRY: Refusal = "the entry point is private";
const UNKNOWN_CLIENT: Refusal = "the route depends on the client's address, which is unknown";

/// The route of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selected<'a> {
    pub(crate) route: &'a Route,
    /// The plain route that led to `route`. Its restrictions apply too.
    pub(crate) via: Option<&'a Route>,
}

impl<'a> Selected<'a> {
    fn direct(route: &'a Route) -> Self {
        Self { route, via: None }
    }

    pub(crate) fn ranks(self) -> (usize, Option<usize>) {
        (self.route.rank, self.via.map(|route| route.rank))
    }
}

fn redirects(route: &Route) -> bool {
    route.chain.as_ref().is_some_and(Chain::redirects_to_https)
}

impl Router {
    /// Returns the route of a request that arrived at `entry`.
    pub(crate) fn select<'a>(
        &'a self,
        entry: &'a Entry,
        peer: &Peer,
        is_https: bool,
        request: &Request<'_>,
    ) -> Result<Option<Selected<'a>>, Refusal> {
        let find = |at: &'a Entry, tls: bool| {
            let found = at.http_route(tls, request);
            let is_undecided = request.client == UNKNOWN && {
                let index = if tls { &at.tls } else { &at.plain };
                let lists =
                    [index.exact(request.host), index.wildcard(request.host), &index.other[..]];
                let limit = found.map_or(usize::MAX, |route| route.rank);
                let mut rivals = lists.into_iter().flatten().filter(|route| route.rank <= limit);
                rivals.any(|it| {
                    self.decide(&it.rule, request, &entry.front, peer.address.ip()).is_none()
                })
            };
            if is_undecided { Err(UNKNOWN_CLIENT) } else { Ok(found) }
        };
        let own = find(entry, peer.tls)?;
        if is_https == peer.tls {
            return Ok(own.map(Selected::direct));
        }
        let named = |name: &str| self.entries.iter().find(|it| it.name == name);
        if peer.tls {
            let web = named(WEB).filter(|_| entry.name == WEBSECURE);
            let plain = web.and_then(|web| web.http_route(false, request));
            let redirect = plain.filter(|it| it.chain.as_ref().is_some_and(Chain::requires_https));
            return Ok(redirect.or(own).map(Selected::direct));
        }
        // A route that exists only for plain HTTP was made for such a proxy, and keeps the request.
        let has_tls_twin =
            |route: &Route| entry.name == WEB && original_name(&route.name).ends_with("+http");
        if own.is_some_and(|it| it.chain.is_none() || !(redirects(it) || has_tls_twin(it))) {
            return Ok(own.map(Selected::direct));
        }
        let mut secure = find(entry, true)?;
        if let Some(target) = named(WEBSECURE).filter(|_| own.is_some()) {
            if self.may_cross(entry, target, request.client) {
                secure = secure.into_iter().chain(find(target, true)?).min_by_key(|it| it.rank);
            } else if own.is_some_and(redirects) && target.http_route(true, request).is_some() {
                secure = Some(secure.ok_or(PRIVATE_ENTRY)?);
            }
            // The redirect's own service must not serve requests that match no TLS route.
            let has_tls_routes = !target.tls.exact(request.host).is_empty();
            if secure.is_none() && has_tls_routes && own.is_some_and(redirects) {
                return Ok(None);
            }
        }
        Ok(secure.map(|route| Selected { route, via: own }).or_else(|| own.map(Selected::direct)))
    }

    /// Whether a request that arrived at `entry` would be refused for some clients.
    pub(crate) fn is_restricted(
        &self,
        entry: &Entry,
        Selected { route, via }: Selected<'_>,
    ) -> bool {
        let is_closed = |it: &Entry| it.name == WEBSECURE && !self.may_cross(entry, it, UNKNOWN);
        entry.is_private
            || route.is_restricted
            || via.is_some_and(|via| via.is_restricted || self.entries.iter().any(is_closed))
    }

    /// Whether a client of `entry` may use the routes of `target`, which can also be private by
    /// the address that it listens on.
    fn may_cross(&self, entry: &Entry, target: &Entry, client: IpAddr) -> bool {
        let address = target.address.ip();
        let is_hidden = address != entry.address.ip() && self.is_private(address);
        self.admits(target, client) && (!is_hidden || self.is_private(client))
    }

    /// Whether `route` is the choice for every client that the proxy at `peer` may hide.
    pub(crate) fn is_certain(
        &self,
        entry: &Entry,
        route: &TcpRoute,
        host: &str,
        peer: IpAddr,
    ) -> bool {
        let headers = &HeaderMap::new();
        let request = Request { host, path: "", query: "", method: "", headers, client: UNKNOWN };
        let all = entry.tcp.iter().map(|it| &**it);
        let earlier = all.take_while(|it| !ptr::eq(*it, route));
        let rivals = earlier.filter(|it| (it.tls == TcpTls::None) == (route.tls == TcpTls::None));
        rivals
            .chain([route])
            .all(|it| self.decide(&it.rule, &request, &entry.front, peer).is_some())
    }

    /// Matches a rule for an unknown client. Returns `None` if the result depends on its address.
    ///
    /// The client is in no private range, except that an unlisted `peer` may itself be the client.
    fn decide(
        &self,
        rule: &Rule,
        request: &Request<'_>,
        front: &Front,
        peer: IpAddr,
    ) -> Option<bool> {
        let (rules, decisive) = match rule {
            Rule::ClientIp(range) if range.prefix_len() > 0 => {
                let is_private = self.private_ranges.iter().any(|it| it.contains(range));
                let may_be_peer = range.contains(&peer) && !front.is_proxy(peer);
                return (is_private && !may_be_peer).then_some(false);
            }
            Rule::Not(rule) => return self.decide(rule, request, front, peer).map(|it| !it),
            Rule::And(rules) => (rules, false),
            Rule::Or(rules) => (rules, true),
            _ => return Some(rule.matches(request)),
        };
        let mut result = Some(!decisive);
        for rule in rules {
            match self.decide(rule, request, front, peer) {
                Some(matches) if matches == decisive => return Some(decisive),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    }

    /// Keeps the detected proxies of the `previous` table, until a reload or new settings.
    pub(super) fn inherit_fronts(&mut self, previous: &Self, reloaded_at: Option<i64>) {
        self.reloaded_at = reloaded_at.or(previous.reloaded_at);
        let is_same = |entry: &Entry| {
            previous.entry(entry.address).is_none_or(|old| entry.front.has_settings_of(&old.front))
        };
        let is_kept = self.reloaded_at == previous.reloaded_at && self.entries.iter().all(is_same);
        if is_kept {
            self.distrusted = Arc::clone(&previous.distrusted);
        }
        for entry in &mut self.entries {
            entry.front.distrusted = Arc::clone(&self.distrusted);
            if let Some(old) = previous.entry(entry.address).filter(|_| is_kept) {
                entry.front.warnings = Arc::clone(&old.front.warnings);
            }
        }
    }

    /// Returns the table's problems, and the warnings about the proxies in front.
    pub(crate) fn problems_and_warnings(&self) -> BTreeMap<String, String> {
        let mut all = self.problems.clone();
        self.distrusted.report(&mut all);
        // The listeners of gateways, whose names end with a port, have no such settings.
        for entry in self.entries.iter().filter(|entry| !entry.name.contains(':')) {
            entry.front.warnings.report(&entry.name, &mut all);
        }
        all
    }
}
