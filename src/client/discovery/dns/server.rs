//! UDP and TCP loops of the DNS server. A query that waits for an upstream resolver or a server
//! does not block other queries.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use stead_sys::tasks::{Stop, Tasks};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use super::question::{self, Domain, Packet, Wanted};
use super::{Surroundings, Transport, answer, forward};

/// Maximum number of UDP queries waiting for an upstream response.
const WAITING: usize = 1024;
/// Maximum number of concurrent TCP connections.
const CONNECTIONS: usize = 64;
/// One client may use at most this fraction of each limit, so that it cannot starve the others.
const SHARE: usize = 4;
/// Timeout for reading from or writing to a TCP connection.
const IDLE: Duration = Duration::from_secs(10);
/// Maximum size of a UDP query.
const LONGEST: usize = 4096;
/// Pause after a socket error that would recur immediately, such as EMFILE.
const PAUSE: Duration = Duration::from_millis(100);

/// Resolves queries for both transports.
#[derive(Debug)]
pub(super) struct Responder {
    pub(super) domain: Domain,
    pub(super) around: Arc<dyn Surroundings>,
}

impl Responder {
    /// Returns the response to a packet, or `None` to drop it.
    async fn answer(&self, packet: &[u8], from: IpAddr, transport: Transport) -> Option<Vec<u8>> {
        let question = match question::read(packet, &self.domain) {
            Packet::Noise => return None,
            Packet::Refused(refusal) => return answer::encode(&refusal, u16::MAX),
            Packet::Foreign(failure) => {
                let answer = forward::ask(&self.around.resolvers(), packet, transport).await;
                return answer.or_else(|| answer::encode(&failure, u16::MAX));
            }
            Packet::Own(question) => question,
        };
        let instances = match &question.wanted {
            Wanted::Service { name, namespace } => {
                let namespace = namespace.clone().unwrap_or_else(|| self.around.namespace(from));
                let found = self.around.instances(name.clone(), namespace.clone()).await;
                let lower = namespace.to_ascii_lowercase();
                // Some resolvers randomize the case of names against spoofing.
                if found.as_ref().is_some_and(Vec::is_empty) && lower != namespace {
                    self.around.instances(name.clone(), lower).await
                } else {
                    found
                }
            }
            Wanted::Domain | Wanted::Address(_) | Wanted::Nobody => None,
        };
        let mut answer = question.answer(&self.domain, instances.as_deref());
        if let Some(host) = question.host(instances.as_deref().unwrap_or_default())
            && let Some(asked) = question.about(&host)
        {
            let told = forward::ask(&self.around.resolvers(), &asked, transport).await;
            question.lead(&mut answer, host, told.as_deref());
        }
        answer::encode(&answer, question.limit(transport))
    }
}

/// Counts the slots that each client address holds.
#[derive(Debug, Default)]
struct Askers(Mutex<HashMap<IpAddr, usize>>);

/// One slot, released on drop.
#[derive(Debug)]
struct Taken {
    askers: Arc<Askers>,
    by: IpAddr,
}

impl Askers {
    fn lock(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires a slot, unless the client already holds `limit`.
    fn take(self: &Arc<Self>, by: IpAddr, most: usize) -> Option<Taken> {
        let mut counts = self.lock();
        let count = counts.entry(by).or_default();
        if *count >= most {
            return None;
        }
        *count += 1;
        Some(Taken { askers: Arc::clone(self), by })
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        let mut counts = self.askers.lock();
        if let Some(count) = counts.get_mut(&self.by) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.by);
            }
        }
    }
}

type Reply = (Option<Vec<u8>>, SocketAddr);

/// Serves UDP queries until stopped.
pub(super) async fn udp(responder: Arc<Responder>, socket: UdpSocket, stop: Stop) {
    let reply = |(answer, to): Reply| {
        if let Some(answer) = answer {
            // Drop a response that cannot be sent immediately. The client retries.
            drop(socket.try_send_to(&answer, to));
        }
    };
    let mut waiting: FuturesUnordered<BoxFuture<'static, Reply>> = FuturesUnordered::new();
    let askers = Arc::new(Askers::default());
    let mut buffer = vec![0; LONGEST];
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel safe: `FuturesUnordered` keeps its pending futures.
            Some(answered) = waiting.next() => reply(answered),
            // Cancel safe: an unread datagram stays queued.
            received = socket.recv_from(&mut buffer) => {
                let Ok((length, from)) = received else {
                    stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await.unwrap_or_default();
                    continue;
                };
                let (responder, packet) = (Arc::clone(&responder), buffer[..length].to_vec());
                let mut answering: BoxFuture<'static, Reply> = Box::pin(async move {
                    (responder.answer(&packet, from.ip(), Transport::Udp).await, from)
                });
                // Most queries are answered from the cache without waiting.
                if let Poll::Ready(answered) = futures::poll!(&mut answering) {
                    reply(answered);
                    continue;
                }
                let has_place = waiting.len() < WAITING;
                let taken = askers.take(from.ip(), WAITING / SHARE).filter(|_| has_place);
                if let Some(taken) = taken {
                    waiting.push(Box::pin(async move {
                        let answered = answering.await;
                        drop(taken);
                        answered
                    }));
                } else {
                    tracing::debug!(%from, "dns: too many pending queries; dropping one");
                }
            }
        }
    }
}

/// Serves TCP connections until `tasks` is stopped.
pub(super) async fn tcp(responder: Arc<Responder>, listener: TcpListener, tasks: Tasks) {
    let stop = tasks.stop_token();
    let (places, askers) = (Arc::new(Semaphore::new(CONNECTIONS)), Arc::new(Askers::default()));
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel safe: neither a permit nor a connection is lost.
            accepted = async {
                let place = Arc::clone(&places).acquire_owned().await;
                (place, listener.accept().await)
            } => accepted,
        };
        let (Ok(place), Ok((stream, from))) = accepted else {
            stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await.unwrap_or_default();
            continue;
        };
        let Some(taken) = askers.take(from.ip(), CONNECTIONS / SHARE) else { continue };
        let (responder, stop) = (Arc::clone(&responder), stop.clone());
        tasks.spawn("dns connection", async move {
            stop.run_until_cancelled(converse(&responder, stream, from.ip())).await;
            drop((place, taken));
        });
    }
}

/// Serves queries one at a time until the client closes the connection or goes idle.
async fn converse(responder: &Responder, mut stream: TcpStream, from: IpAddr) {
    while let Ok(Ok(packet)) = tokio::time::timeout(IDLE, forward::receive(&mut stream)).await {
        let Some(answer) = responder.answer(&packet, from, Transport::Tcp).await else { return };
        let sent = tokio::time::timeout(IDLE, forward::send(&mut stream, &answer)).await;
        if !matches!(sent, Ok(Ok(()))) {
            return;
        }
    }
}
