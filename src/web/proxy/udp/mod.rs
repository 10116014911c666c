//! The UDP ports of the proxy, which the main thread reads: HTTP/3 and UDP routes.
//!
//! Unlike a TCP listener, a port has the state of its clients, so it outlives a table.

mod interfaces;
pub(crate) mod quic;
mod relay;
mod session;
pub(crate) mod shared;

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use relay::Relay;
use stead_routes::udp::{UdpEntryPoint, UdpRoute};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};

use crate::control::Status;
use crate::control::wire::UdpKey;
use crate::observe::Observer;
use crate::routing::Router;
use crate::server::accept::Connections;
use crate::server::worker::Message;

/// The parts of the process that all ports use.
pub(crate) struct Host {
    pub(crate) connections: Arc<Connections>,
    pub(crate) workers: Vec<mpsc::Sender<Message>>,
    /// The directory that the process can write.
    pub(crate) dir: PathBuf,
    /// Sessions of one UDP entry point.
    pub(crate) max_sessions: usize,
}

/// The open ports.
pub(crate) struct Ports {
    host: Rc<Host>,
    open: Vec<Port>,
}

struct Port {
    key: UdpKey,
    /// `service` owns it.
    fd: RawFd,
    service: Service,
    task: JoinHandle<()>,
}

enum Service {
    Http3(Rc<quic::Listener>),
    Relay(Rc<Relay>),
}

impl Ports {
    pub(crate) fn new(host: Host) -> Self {
        Self { host: Rc::new(host), open: Vec::new() }
    }

    /// Closes the ports that `entries` lacks, and opens the new `sockets`. A draining process gets no
    /// sockets, and keeps its own for the clients that it has.
    pub(crate) async fn install(
        &mut self,
        entries: &[UdpEntryPoint],
        routes: &[UdpRoute],
        sockets: Vec<(UdpKey, OwnedFd)>,
        router: &Arc<Router>,
        observer: &mut Observer,
    ) -> io::Result<()> {
        let entry = |key: UdpKey| entries.iter().find(|it| UdpKey::of(it) == key);
        let closed: Vec<Port> = self.open.extract_if(.., |it| entry(it.key).is_none()).collect();
        for port in closed {
            port.task.abort();
            // The result is the abort. The task's share of the socket is dropped by then.
            port.task.await.unwrap_or_default();
            if let Service::Http3(listener) = port.service {
                listener.close().await;
            }
        }
        for port in self.open.iter().filter(|port| sockets.iter().all(|it| it.0 != port.key)) {
            match &port.service {
                Service::Http3(listener) => listener.socket.drain(),
                Service::Relay(_) => port.task.abort(),
            }
        }
        for (key, socket) in sockets {
            if self.open.iter().all(|port| port.key != key) {
                self.open.push(Port::open(key, socket, &self.host)?);
            }
        }
        for port in &self.open {
            match (&port.service, entry(port.key)) {
                (Service::Http3(listener), _) => {
                    drop(listener.router.replace(Some(Arc::clone(router))));
                }
                (Service::Relay(relay), Some(entry)) => relay.update(entry, routes, observer),
                (Service::Relay(_), None) => {}
            }
        }
        Ok(())
    }

    /// Returns the sockets, for an agent that adopts the process.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = (UdpKey, RawFd)> {
        self.open.iter().map(|port| (port.key, port.fd))
    }

    /// Adds the sessions and the failures of UDP routes.
    pub(crate) fn report(&self, status: &mut Status) {
        for port in &self.open {
            if let Service::Relay(relay) = &port.service {
                relay.report(status);
            }
        }
    }

    /// Returns once the replies that are on their way to a draining process have been relayed.
    pub(crate) fn last_replies(&self) -> impl Future<Output = ()> + use<> {
        let has_relay = self.open.iter().any(|port| !port.key.is_http3);
        tokio::time::sleep(session::REPLY_GRACE * u32::from(has_relay))
    }
}

impl Port {
    fn open(key: UdpKey, socket: OwnedFd, host: &Rc<Host>) -> io::Result<Self> {
        let fd = socket.as_raw_fd();
        let (task, service) = if key.is_http3 {
            let listener = Rc::new(quic::Listener::new(key.address, socket.into(), &host.dir)?);
            (spawn_local(Rc::clone(&listener).run(Rc::clone(host))), Service::Http3(listener))
        } else {
            let relay = Rc::new(Relay::new(socket.into(), host.max_sessions)?);
            (spawn_local(Rc::clone(&relay).run()), Service::Relay(relay))
        };
        Ok(Self { key, fd, service, task })
    }
}
