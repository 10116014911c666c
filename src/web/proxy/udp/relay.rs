//! One UDP entry point: admits clients, and gives each a session with an instance.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::rc::Rc;
use std::time::Duration;

use ipnet::IpNet;
use stead_routes::settings::is_private;
use stead_routes::table::{Backend, EntryPoint};
use stead_routes::udp::{UdpEntryPoint, UdpRoute, Usage, failure_key};
use stead_sys::udp::{DatagramAddrs, UdpListener};

use super::interfaces::Interfaces;
use super::session::{Instance, REPLY_GRACE, Session};
use crate::context::Context;
use crate::control::Status;
use crate::front::{UNKNOWN, is_listed};
use crate::limits::MAX_CONNS_PER_CLIENT;
use crate::observe::{Observer, Recorder};
use crate::routing::contains;
use crate::server::accept::client_key;

const MAX_DATAGRAM_BYTES: usize = 64 << 10;
/// Time for which other instances are preferred after a failure.
const EJECTION_TIME: Duration = Duration::from_secs(3);
/// Time for which the status shows a failure. UDP has no probe, and some services never reply.
const REPORT_TIME: Duration = Duration::from_mins(1);

pub(super) struct Relay {
    pub(super) listener: UdpListener,
    /// All sessions share it. Never held across an await.
    pub(super) buffer: RefCell<Vec<u8>>,
    route: RefCell<Option<Route>>,
    sessions: RefCell<HashMap<DatagramAddrs, Rc<Session>>>,
    /// The sessions that only relay their last replies.
    ending: RefCell<Vec<Rc<Session>>>,
    interfaces: RefCell<Interfaces>,
    max_sessions: usize,
    turn: Cell<usize>,
}

struct Route {
    entry: EntryPoint,
    timeout: Duration,
    allow_lists: Vec<Vec<IpNet>>,
    instances: Vec<Rc<Instance>>,
    recorder: Recorder,
}

fn peer(addresses: &DatagramAddrs) -> IpAddr {
    addresses.client.ip().to_canonical()
}

impl Route {
    /// Returns the client, if it may use the route. The client behind a proxy is unknown.
    fn admit(&self, peer: IpAddr) -> Option<IpAddr> {
        let client = if contains(&self.entry.trusted_proxies, peer) { UNKNOWN } else { peer };
        let is_allowed = self.allow_lists.iter().all(|ranges| is_listed(ranges, client));
        (is_allowed && (!self.entry.private || is_private(client))).then_some(client)
    }

    fn pick(&self, turn: usize) -> Option<&Rc<Instance>> {
        let (before, after) = self.instances.split_at(turn.checked_rem(self.instances.len())?);
        let healthy =
            after.iter().chain(before).find(|it| it.failed_within(EJECTION_TIME).is_none());
        healthy.or_else(|| after.first())
    }
}

impl Relay {
    pub(super) fn new(socket: UdpSocket, max_sessions: usize) -> io::Result<Self> {
        Ok(Self {
            listener: UdpListener::new(socket)?,
            buffer: RefCell::new(vec![0; MAX_DATAGRAM_BYTES]),
            route: RefCell::new(None),
            sessions: RefCell::default(),
            ending: RefCell::default(),
            interfaces: RefCell::default(),
            max_sessions,
            turn: Cell::new(0),
        })
    }

    /// Returns the sender, which is unknown if its private address may be forged.
    fn sender(&self, addresses: &DatagramAddrs) -> IpAddr {
        if self.interfaces.borrow_mut().is_suspect(addresses) { UNKNOWN } else { peer(addresses) }
    }

    /// Applies a table. A client whose instance has left it gets another with its next datagram.
    pub(super) fn update(
        &self,
        entry: &UdpEntryPoint,
        routes: &[UdpRoute],
        observer: &mut Observer,
    ) {
        let Usage::Route { timeout_ms } = entry.usage else { return };
        let known = self.route.take().map(|route| route.instances).unwrap_or_default();
        let instance = |backend: &Backend| {
            let kept = known.iter().find(|it| it.backend == *backend).cloned();
            kept.unwrap_or_else(|| {
                Rc::new(Instance { backend: backend.clone(), failure: Cell::new(None) })
            })
        };
        let route = routes.iter().find(|route| route.entry_points.contains(&entry.base.name));
        let route = route.map(|route| Route {
            entry: entry.base.clone(),
            timeout: Duration::from_millis(timeout_ms),
            allow_lists: route.allow_lists.clone(),
            instances: route.backends.iter().map(instance).collect(),
            recorder: observer.route(&route.name),
        });
        self.sessions.borrow_mut().retain(|addresses, session| {
            let admitted =
                route.as_ref().filter(|route| route.admit(self.sender(addresses)).is_some());
            let mut instances = admitted.into_iter().flat_map(|route| &route.instances);
            let stays = instances.any(|it| Rc::ptr_eq(it, &session.instance));
            if !stays {
                session.end_after(admitted.map_or(Duration::ZERO, |_| REPLY_GRACE));
                self.ending.borrow_mut().push(Rc::clone(session));
            }
            stays
        });
        self.route.replace(route);
    }

    /// Relays the clients' datagrams until the task is aborted.
    pub(super) async fn run(self: Rc<Self>) {
        while self.listener.readable().await.is_ok() {
            tokio::task::coop::consume_budget().await;
            let mut buffer = self.buffer.borrow_mut();
            let Ok((length, addresses)) = self.listener.try_receive(&mut buffer) else { continue };
            let known = self.sessions.borrow().get(&addresses).cloned();
            if let Some(session) = known.or_else(|| self.start(addresses)) {
                session.send(&buffer[..length]);
            }
        }
    }

    fn start(self: &Rc<Self>, addresses: DatagramAddrs) -> Option<Rc<Session>> {
        let route = self.route.borrow();
        let (route, peer) = (route.as_ref()?, peer(&addresses));
        let sender = self.sender(&addresses);
        let client = route.admit(sender)?;
        let instance = route.pick(self.turn.replace(self.turn.get().wrapping_add(1)))?;
        self.make_room(peer, is_private(sender))?;
        let socket = instance.connect().map_err(|error| instance.fail(&error)).ok()?;
        let exchange = route.recorder.session(&Context {
            peer: (peer, addresses.client.port()).into(),
            client,
            is_trusted: false,
            tls: false,
            entry_point: &route.entry.name,
            host: "",
            backend: Cell::new(Some(instance.backend.address)),
            failure: Cell::new(None),
        });
        let session = Rc::new(Session::new(addresses, Rc::clone(instance), socket, exchange));
        self.sessions.borrow_mut().insert(addresses, Rc::clone(&session));
        tokio::task::spawn_local(Rc::clone(&session).run(Rc::downgrade(self), route.timeout));
        Some(session)
    }

    /// At a limit, ends the least recently used session that is not established. Only a private
    /// client can displace an established one. Returns `None` at the session limit.
    fn make_room(&self, client: IpAddr, may_displace: bool) -> Option<()> {
        let (mut sessions, per_client) =
            (self.sessions.borrow_mut(), MAX_CONNS_PER_CLIENT as usize);
        let is_own = |it: &&Rc<Session>| client_key(peer(&it.addresses)) == client_key(client);
        let is_greedy = !may_displace
            && sessions.len() >= per_client
            && sessions.values().filter(is_own).count() >= per_client;
        if !is_greedy && sessions.len() < self.max_sessions {
            return Some(());
        }
        let rivals = sessions.values().filter(|it| !is_greedy || is_own(it));
        let rank = |it: &&Rc<Session>| {
            let is_kept = it.is_established();
            (is_kept, is_kept && is_private(peer(&it.addresses)), it.last_use.get())
        };
        let weakest = rivals.min_by_key(rank).filter(|it| may_displace || !it.is_established());
        let addresses = weakest?.addresses;
        sessions.remove(&addresses)?.end_after(Duration::ZERO);
        Some(())
    }

    pub(super) fn remove(&self, session: &Rc<Session>) {
        let mut sessions = self.sessions.borrow_mut();
        if sessions.get(&session.addresses).is_some_and(|it| Rc::ptr_eq(it, session)) {
            sessions.remove(&session.addresses);
        }
        self.ending.borrow_mut().retain(|it| !Rc::ptr_eq(it, session));
    }

    pub(super) fn report(&self, status: &mut Status) {
        for session in self.sessions.borrow().values().chain(self.ending.borrow().iter()) {
            *status.in_flight.entry(session.instance.backend.alloc.clone()).or_default() += 1;
        }
        for instance in self.route.borrow().iter().flat_map(|route| &route.instances) {
            let failed = |cause: &str| (failure_key(instance.backend.address), cause.to_owned());
            status.problems.extend(instance.failed_within(REPORT_TIME).map(failed));
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        for session in self.sessions.get_mut().values() {
            session.end_after(Duration::ZERO);
        }
    }
}
