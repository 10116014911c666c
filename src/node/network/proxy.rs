//! Userland TCP and UDP proxy for reserved ports.
//!
//! The proxy hides the client's address, so it carries only the traffic that the kernel cannot
//! redirect (see `port_reservation`).

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use stead_sys::tasks::{CancellationToken, TaskSet};
use stead_sys::udp::{DatagramAddrs, UdpListener};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use super::port_reservation::ReservedPort;
use super::types::{BindScope, NetworkPlan, Protocol};

/// Maximum concurrent connections or flows per socket. Beyond it, TCP clients wait and UDP
/// datagrams are dropped.
const MAX_FLOWS: usize = 512;
/// Idle timeout of a UDP flow. Matches conntrack's timeout for flows with replies.
const UDP_IDLE_TIMEOUT: Duration = Duration::from_mins(2);
/// Delay after an accept error that would recur immediately, such as running out of file
/// descriptors.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);
const MAX_DATAGRAM_BYTES: usize = 65_536;

/// Handle of the proxy on one reserved socket. It does not keep the socket open.
#[derive(Debug)]
pub(crate) struct Relay {
    /// The allocation that the traffic is relayed to.
    pub(crate) alloc_id: String,
    local: SocketAddr,
    socket: WeakSocket,
    /// Stops receiving on the socket. Connections that were accepted continue.
    stop: CancellationToken,
}

#[derive(Debug)]
enum WeakSocket {
    Tcp(Weak<TcpListener>),
    Udp(Weak<UdpListener>),
}

impl Relay {
    /// Returns the host port.
    pub(crate) fn port(&self) -> u16 {
        self.local.port()
    }

    /// Whether `plan` needs this socket.
    pub(crate) fn serves(&self, plan: &NetworkPlan) -> bool {
        let protocol = match self.socket {
            WeakSocket::Tcp(_) => Protocol::Tcp,
            WeakSocket::Udp(_) => Protocol::Udp,
        };
        plan.ports.iter().any(|port| {
            let has_address = match &port.scope {
                BindScope::Every => self.local.ip().is_unspecified(),
                BindScope::At(addresses) => addresses.contains(&self.local.ip()),
            };
            has_address
                && port.host_port == self.port()
                && port.protocols.each().contains(&protocol)
        })
    }

    /// Closes the socket.
    pub(crate) fn close(self) {
        self.stop.cancel();
    }

    /// Relays new traffic to the port of `plan` instead, until `tasks` is cancelled. Returns `None`
    /// if the socket is already closed.
    pub(crate) fn pass_on(self, plan: &NetworkPlan, tasks: &TaskSet) -> Option<Self> {
        let _stop_previous = self.stop.clone().drop_guard();
        let to = plan.ports.iter().find(|port| port.host_port == self.port())?.to;
        Self::start(self.socket, self.local, plan, to, tasks)
    }

    fn start(
        socket: WeakSocket,
        local: SocketAddr,
        plan: &NetworkPlan,
        to: u16,
        tasks: &TaskSet,
    ) -> Option<Self> {
        // The namespace's addresses, tried in order.
        let addresses = plan.address().map(IpAddr::V4).into_iter();
        let addresses = addresses.chain(plan.address_v6().map(IpAddr::V6));
        let targets = addresses.map(|ip| SocketAddr::new(ip, to)).collect();
        let (owner, stop) = (tasks.clone(), tasks.stop_token().child_token());
        match &socket {
            WeakSocket::Tcp(listener) => {
                tasks.spawn(
                    "published tcp port",
                    tcp(listener.upgrade()?, targets, owner, stop.clone()),
                );
            }
            WeakSocket::Udp(socket) => {
                tasks.spawn(
                    "published udp port",
                    udp(socket.upgrade()?, targets, owner, stop.clone()),
                );
            }
        }
        Some(Self { alloc_id: plan.alloc_id.clone(), local, socket, stop })
    }
}

/// Proxies the reserved port to the namespace of `plan` until `tasks` is cancelled.
pub(crate) fn serve(
    reserved: ReservedPort,
    plan: &NetworkPlan,
    tasks: &TaskSet,
) -> io::Result<Relay> {
    let local = reserved.socket.local_addr()?.as_socket().ok_or(io::ErrorKind::InvalidInput)?;
    let start = |socket| Relay::start(socket, local, plan, reserved.to, tasks);
    let relay = match reserved.protocol {
        Protocol::Tcp => {
            let listener = Arc::new(TcpListener::from_std(reserved.socket.into())?);
            start(WeakSocket::Tcp(Arc::downgrade(&listener)))
        }
        Protocol::Udp => {
            let socket = Arc::new(UdpListener::new(reserved.socket.into())?);
            start(WeakSocket::Udp(Arc::downgrade(&socket)))
        }
    };
    relay.ok_or_else(|| io::ErrorKind::NotConnected.into())
}

async fn tcp(
    listener: Arc<TcpListener>,
    targets: Arc<[SocketAddr]>,
    tasks: TaskSet,
    stop: CancellationToken,
) {
    let permits = Arc::new(Semaphore::new(MAX_FLOWS));
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe: an unacquired permit or unaccepted connection remains available.
            accepted = async {
                let permit = Arc::clone(&permits).acquire_owned().await;
                (permit, listener.accept().await)
            } => accepted,
        };
        let (Ok(permit), Ok((client, _))) = accepted else {
            pause(&stop).await;
            continue;
        };
        let (targets, stop) = (Arc::clone(&targets), tasks.stop_token());
        tasks.spawn("proxied connection", async move {
            // Ignore errors. The client sees its connection close in every case.
            drop(stop.run_until_cancelled(relay(client, &targets)).await);
            drop(permit);
        });
    }
}

async fn relay(mut client: TcpStream, targets: &[SocketAddr]) -> io::Result<()> {
    let mut server = TcpStream::connect(targets).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}

async fn udp(
    socket: Arc<UdpListener>,
    targets: Arc<[SocketAddr]>,
    tasks: TaskSet,
    stop: CancellationToken,
) {
    let mut flows = Flows { socket, targets, tasks, open: HashMap::new() };
    // Waiting for readability is cancel-safe.
    while let Some(Ok(())) = stop.run_until_cancelled(flows.socket.readable()).await {
        // Most published ports never receive a datagram here, so allocate the buffer on demand.
        let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
        while let Ok((length, addrs)) = flows.socket.try_receive(&mut buffer) {
            flows.forward(addrs, &buffer[..length]).await;
        }
    }
}

/// Proxied flows of one published UDP port.
struct Flows {
    socket: Arc<UdpListener>,
    targets: Arc<[SocketAddr]>,
    tasks: TaskSet,
    open: HashMap<DatagramAddrs, Arc<UdpSocket>>,
}

impl Flows {
    async fn forward(&mut self, addrs: DatagramAddrs, datagram: &[u8]) {
        // Drop flows whose reply task has exited and released its reference.
        self.open.retain(|_, flow| Arc::strong_count(flow) > 1);
        if !self.open.contains_key(&addrs) {
            if self.open.len() >= MAX_FLOWS {
                return;
            }
            let Ok(flow) = flow_to(&self.targets).await else { return };
            let flow = Arc::new(flow);
            self.open.insert(addrs, Arc::clone(&flow));
            let (listener, stop) = (Arc::clone(&self.socket), self.tasks.stop_token());
            self.tasks.spawn("proxied datagrams", async move {
                stop.run_until_cancelled(relay_replies(&flow, &listener, &addrs))
                    .await
                    .unwrap_or_default();
            });
        }
        if let Some(flow) = self.open.get(&addrs) {
            // UDP delivery is best effort.
            flow.send(datagram).await.unwrap_or_default();
        }
    }
}

async fn flow_to(targets: &[SocketAddr]) -> io::Result<UdpSocket> {
    let target = targets.first().ok_or_else(|| io::Error::other("the namespace has no address"))?;
    let any: IpAddr = match target {
        SocketAddr::V4(_) => std::net::Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => std::net::Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(target).await?;
    Ok(socket)
}

async fn relay_replies(flow: &UdpSocket, listener: &UdpListener, addrs: &DatagramAddrs) {
    while let Ok(Ok(())) = tokio::time::timeout(UDP_IDLE_TIMEOUT, flow.readable()).await {
        let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
        loop {
            match flow.try_recv(&mut buffer) {
                Ok(length) => listener.reply(&buffer[..length], addrs).unwrap_or_default(),
                // Nothing is listening in the namespace yet.
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => return,
            }
        }
    }
}

async fn pause(stop: &CancellationToken) {
    stop.run_until_cancelled(tokio::time::sleep(ACCEPT_RETRY_INTERVAL)).await.unwrap_or_default();
}
