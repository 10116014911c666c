//! ◇ Services by name, in DNS: for the tasks of this node, and for the machine itself.
//!
//! ```text
//!  packet ──question ◆──▶ one of our names ──Surroundings──▶ who is there ──answer ◆──▶ packet
//!                   └───▶ any other name ──forward ◇──▶ the host's resolvers ──▶ packet, as it came
//! ```
//!
//! | name | what it has |
//! |---|---|
//! | `<service>.<namespace>.service.<domain>` | A, AAAA and SRV of the instances that are well |
//! | `<service>.service.<domain>` | the same, in the namespace of the task that asks |
//! | `<hexadecimal>.addr.<domain>` | the address that is written there; SRV records point to such names |
//!
//! Nobody may keep an answer (its time to live is 0): it is a look into memory, and the next one may be another. A
//! service without an instance that is well does not exist, so that a resolver goes on with the next domain of its search
//! list. An instance whose address is itself a name has an SRV record only.
//!
//! It listens on loopback, so it is nobody's open resolver. What tasks ask at their gateway is brought there by the rules of
//! the network room; the client opens it and is its [`Surroundings`].

pub mod answer;
mod forward;
pub mod question;
mod server;

#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
pub use question::Domain;
use server::Responder;
use stead_sys::tasks::Tasks;
use tokio::net::{TcpListener, UdpSocket};

/// Where an instance of a service is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// An IP address, or the name of a machine.
    pub address: String,
    /// Its port.
    pub port: u16,
}

/// What the answers are made of.
pub trait Surroundings: Debug + Send + Sync {
    /// The namespace in which who asks from that address looks for services.
    fn namespace(&self, asker: IpAddr) -> String;

    /// The instances of a service that are well, its name in any case. `None` when nobody can say at the moment.
    fn instances(&self, service: String, namespace: String)
    -> BoxFuture<'_, Option<Vec<Instance>>>;

    /// Who knows all other names, the best first.
    fn resolvers(&self) -> Vec<SocketAddr>;
}

/// How a packet came. It decides how long the answer may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// In one datagram.
    Udp,
    /// Over a connection.
    Tcp,
}

/// The sockets, bound.
#[derive(Debug)]
pub struct Listener {
    udp: UdpSocket,
    tcp: TcpListener,
    port: u16,
}

impl Listener {
    /// Binds `port` of loopback for both transports; 0 takes any.
    pub async fn bind(port: u16) -> io::Result<Self> {
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let address = udp.local_addr()?;
        Ok(Self { udp, tcp: TcpListener::bind(address).await?, port: address.port() })
    }

    /// The port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Answers until `tasks` stops.
    pub fn serve(self, domain: Domain, around: Arc<dyn Surroundings>, tasks: &Tasks) {
        let responder = Arc::new(Responder { domain, around });
        let stop = tasks.stop_token();
        tasks.spawn("dns over udp", server::udp(Arc::clone(&responder), self.udp, stop));
        tasks.spawn("dns over tcp", server::tcp(responder, self.tcp, tasks.clone()));
    }
}
