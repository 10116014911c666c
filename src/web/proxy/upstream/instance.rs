//! The state of instances that all workers share, and the choice among them.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use sha2::{Digest as _, Sha256};
use stead_routes::extensions::RouteOptions;
use stead_routes::external::Host;
use stead_routes::front::ProxyProtocol;
use stead_routes::table::{self, Protocol};
use stead_sys::clock;

use super::{probe, tls};
use crate::control::FailedBackend;

/// Time for which other instances are preferred after a connection failure.
const EJECTION_MS: u64 = 3000;

/// One address of one allocation.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) address: SocketAddr,
    pub(crate) uses_tls: bool,
    pub(crate) reconnects: bool,
    alloc: String,
    /// Value of the sticky cookie. It is the same on every node, and hides the address.
    pub(crate) token: String,
    pub(crate) in_flight: AtomicU64,
    /// In milliseconds of uptime; 0 unless the last connection attempt failed.
    ejected_until: AtomicU64,
    error: Mutex<&'static str>,
    pub(crate) external: Option<Host>,
    pub(super) tls: Option<tls::Client>,
    pub(super) proxy_protocol: Option<ProxyProtocol>,
    pub(super) probe: probe::State,
}

fn now_ms() -> u64 {
    u64::try_from(clock::uptime().as_millis()).unwrap_or(u64::MAX)
}

impl Instance {
    fn new(key: &Key) -> Self {
        let digest = Sha256::digest(format!("{} {}", key.alloc, key.address));
        let token = digest.iter().take(8).fold(0, |token, byte| token << 8 | u64::from(*byte));
        let host = key.external.clone().unwrap_or_default();
        let name = host.name.unwrap_or_else(|| key.address.ip().to_string());
        Self {
            external: key.external.clone(),
            tls: key.uses_tls.then(|| tls::Client::new(name, host.is_verified)),
            proxy_protocol: key.proxy_protocol,
            probe: probe::State::default(),
            address: key.address,
            uses_tls: key.uses_tls,
            reconnects: key.reconnects,
            alloc: key.alloc.clone(),
            token: format!("{token:016x}"),
            in_flight: AtomicU64::new(0),
            ejected_until: AtomicU64::new(0),
            error: Mutex::new(""),
        }
    }

    /// Returns the value of `Host` that names the instance itself.
    pub(super) fn authority(&self) -> String {
        let Some(host) = &self.external else { return self.address.to_string() };
        let text = match &host.name {
            Some(name) => format!("{name}:{}", self.address.port()),
            None => self.address.to_string(),
        };
        text.strip_suffix(if self.uses_tls { ":443" } else { ":80" }).unwrap_or(&text).to_owned()
    }

    pub(crate) fn eject(&self, error: &'static str) {
        *self.error.lock().unwrap_or_else(PoisonError::into_inner) = error;
        self.ejected_until.store(now_ms().saturating_add(EJECTION_MS), Relaxed);
    }

    pub(crate) fn restore(&self) {
        self.ejected_until.store(0, Relaxed);
    }

    fn is_ejected(&self) -> bool {
        let until = self.ejected_until.load(Relaxed);
        until != 0 && until > now_ms()
    }

    pub(crate) fn failure(&self) -> Option<FailedBackend> {
        let error = *self.error.lock().unwrap_or_else(PoisonError::into_inner);
        let has_failed = self.ejected_until.load(Relaxed) != 0;
        has_failed.then(|| FailedBackend { address: self.address, error: error.to_owned() })
    }
}

/// The instances of a route.
#[derive(Debug)]
pub(crate) struct Service {
    /// Positions in the router's instances.
    pub(crate) members: Vec<usize>,
    pub(crate) protocol: Protocol,
    pub(crate) rewrite_host: bool,
    pub(crate) sticky_cookie: Option<String>,
    turn: AtomicUsize,
}

impl Service {
    /// Returns the position of the next instance that is not in `tried`. An ejected one is the last
    /// resort.
    pub(crate) fn pick(
        &self,
        instances: &[Arc<Instance>],
        token: Option<&[u8]>,
        tried: &[SocketAddr],
    ) -> Option<usize> {
        let untried = |member: &usize| !tried.contains(&instances[*member].address);
        let mut members = self.members.iter().copied().filter(untried);
        if self.members.len() == 1 {
            return members.next();
        }
        let healthy = members.clone().filter(|member| !instances[*member].is_ejected());
        let is_pinned = |member: &usize| token == Some(instances[*member].token.as_bytes());
        if let Some(pinned) = token.and_then(|_| healthy.clone().find(is_pinned)) {
            return Some(pinned);
        }
        let turn = self.turn.fetch_add(1, Relaxed);
        in_turn(healthy, turn).or_else(|| in_turn(members, turn))
    }
}

fn in_turn(mut members: impl Iterator<Item = usize> + Clone, turn: usize) -> Option<usize> {
    let position = turn.checked_rem(members.clone().count())?;
    members.nth(position)
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    address: SocketAddr,
    alloc: String,
    uses_tls: bool,
    reconnects: bool,
    external: Option<Host>,
    proxy_protocol: Option<ProxyProtocol>,
}

/// Keeps an instance's state across tables, and after its removal while requests use it.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    known: HashMap<Key, Weak<Instance>>,
    /// The instances of the table that is being compiled, and their positions.
    listed: Vec<Arc<Instance>>,
    positions: HashMap<Key, usize>,
}

impl Registry {
    /// Compiles a service. Its rotation continues where that of `previous` is.
    pub(crate) fn service(
        &mut self,
        service: table::Service,
        previous: Option<&Service>,
        options: &RouteOptions,
    ) -> Service {
        let uses_tls = service.protocol == Protocol::Https;
        let keys = service.backends.into_iter().map(|backend| Key {
            address: backend.address,
            alloc: backend.alloc,
            uses_tls,
            reconnects: service.reconnects,
            external: options.external.clone(),
            proxy_protocol: options.proxy_protocol,
        });
        Service {
            members: keys.map(|key| self.position(key)).collect(),
            protocol: service.protocol,
            rewrite_host: service.rewrite_host,
            sticky_cookie: service.sticky_cookie,
            turn: AtomicUsize::new(previous.map_or(0, |service| service.turn.load(Relaxed))),
        }
    }

    fn position(&mut self, key: Key) -> usize {
        *self.positions.entry(key).or_insert_with_key(|key| {
            let known = self.known.get(key).and_then(Weak::upgrade);
            let instance = known.unwrap_or_else(|| Arc::new(Instance::new(key)));
            self.known.insert(key.clone(), Arc::downgrade(&instance));
            self.listed.push(instance);
            self.listed.len() - 1
        })
    }

    /// Returns the instances of the services since the last call.
    pub(crate) fn finish(&mut self) -> Vec<Arc<Instance>> {
        self.known.retain(|_, instance| instance.strong_count() > 0);
        self.positions.clear();
        std::mem::take(&mut self.listed)
    }

    /// Returns the requests in progress by allocation.
    pub(crate) fn in_flight(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for instance in self.known.values().filter_map(Weak::upgrade) {
            let count = instance.in_flight.load(Relaxed);
            if count > 0 {
                *counts.entry(instance.alloc.clone()).or_default() += count;
            }
        }
        counts
    }
}
