//! UDP and TCP loops of the DNS server. A query that waits for an upstream resolver or a server
//! does not block other queries.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use hickory_proto::op::ResponseCode;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use super::question::{self, Disposition, Domain, QueryTarget};
use super::{Scope, ServiceLookup, Transport, alias, answer, forward};

/// Maximum number of UDP queries waiting for an upstream response.
const MAX_PENDING_QUERIES: usize = 1024;
/// Maximum number of concurrent TCP connections.
const MAX_CONNECTIONS: usize = 64;
/// One client may use at most this fraction of each limit, so that it cannot starve the others.
const PER_CLIENT_DIVISOR: usize = 4;
/// Timeout for reading from or writing to a TCP connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a UDP query.
const MAX_QUERY_BYTES: usize = 4096;
/// Longest time for which a stopped listener serves the queries in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(150);
/// Time without a query after which a stopped listener closes.
const DRAIN_IDLE: Duration = Duration::from_millis(5);
/// Pause after a socket error that would recur immediately, such as EMFILE.
const ERROR_BACKOFF: Duration = Duration::from_millis(100);

/// Resolves queries for both transports.
#[derive(Debug)]
pub(super) struct Responder {
    pub(super) scope: Scope,
    /// Address of the only client, for a listener inside its namespace.
    pub(super) client: Option<IpAddr>,
    pub(super) domain: Domain,
    pub(super) lookup: Arc<dyn ServiceLookup>,
}

impl Responder {
    /// Returns the response to a packet, or `None` to drop it.
    async fn answer(&self, packet: &[u8], from: IpAddr, transport: Transport) -> Option<Vec<u8>> {
        if self.scope != Scope::All {
            // Tasks in the host's network have a loopback address, but get the resolvers of tasks.
            return self.answer_other(packet, Ipv4Addr::UNSPECIFIED.into(), transport).await;
        }
        let from = self.client.unwrap_or(from);
        let in_project = self.answer_in_project(packet, from, transport).await;
        if in_project.is_some() {
            return in_project;
        }
        let aliases = self.lookup.aliases(from);
        if let Some((response, allocs)) = alias::respond(packet, &self.domain, &aliases, transport)
        {
            self.lookup.wake(from, allocs).await;
            return Some(response);
        }
        let question = match question::read(packet, &self.domain) {
            Disposition::Noise => return None,
            Disposition::Refused(refusal) => return answer::encode(&refusal, u16::MAX),
            Disposition::Foreign(_) => return self.answer_foreign(packet, from, transport).await,
            Disposition::Own(question) => question,
        };
        let instances = match &question.wanted {
            QueryTarget::Service { name, namespace } => {
                let namespace = namespace.clone().unwrap_or_else(|| self.lookup.namespace(from));
                let found = self.lookup.instances_for(from, name.clone(), namespace.clone()).await;
                let lower = namespace.to_ascii_lowercase();
                // Some resolvers randomize the case of names against spoofing.
                if found.as_ref().is_some_and(Vec::is_empty) && lower != namespace {
                    self.lookup.instances_for(from, name.clone(), lower).await
                } else {
                    found
                }
            }
            QueryTarget::Domain | QueryTarget::Address(_) | QueryTarget::Nobody => None,
        };
        let mut answer = question.answer(&self.domain, instances.as_deref());
        // The service domain may be `consul` itself.
        if answer.metadata.response_code == ResponseCode::NXDomain
            && let Some(response) = self.answer_from_catalog(packet, from, transport).await
        {
            return Some(response);
        }
        if let Some(host) = question.host(instances.as_deref().unwrap_or_default())
            && let Some(upstream_query) = question.about(&host)
        {
            let upstream_response = self.forward(&upstream_query, from, transport).await;
            question.lead(&mut answer, host, upstream_response.as_deref());
        }
        answer::encode(&answer, question.limit(transport))
    }
}

/// Counts the slots that each client address holds.
#[derive(Debug, Default)]
struct ClientLimiter(Mutex<HashMap<IpAddr, usize>>);

/// One slot, released on drop.
#[derive(Debug)]
struct ClientPermit {
    limiter: Arc<ClientLimiter>,
    client: IpAddr,
}

impl ClientLimiter {
    fn lock(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires a slot, unless the client already holds `limit`.
    fn try_acquire(self: &Arc<Self>, client: IpAddr, limit: usize) -> Option<ClientPermit> {
        let mut counts = self.lock();
        let count = counts.entry(client).or_default();
        if *count >= limit {
            return None;
        }
        *count += 1;
        Some(ClientPermit { limiter: Arc::clone(self), client })
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.lock();
        if let Some(count) = counts.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.client);
            }
        }
    }
}

type Reply = (Option<Vec<u8>>, SocketAddr);

/// Serves UDP queries until stopped, and then those in flight. A client whose query is lost asks its
/// next resolver, which denies that the name of a service exists.
pub(super) async fn udp(responder: Arc<Responder>, socket: UdpSocket, stop: CancellationToken) {
    let reply = |(answer, to): Reply| {
        if let Some(answer) = answer {
            // Drop a response that cannot be sent immediately. The client retries.
            drop(socket.try_send_to(&answer, to));
        }
    };
    let mut waiting: FuturesUnordered<BoxFuture<'static, Reply>> = FuturesUnordered::new();
    let limiter = Arc::new(ClientLimiter::default());
    let mut buffer = vec![0; MAX_QUERY_BYTES];
    let after_stop = |delay| stop.cancelled().then(move |()| tokio::time::sleep(delay));
    let mut drain_timeout = pin!(after_stop(DRAIN_TIMEOUT));
    loop {
        let is_idle = waiting.is_empty();
        tokio::select! {
            biased;
            () = &mut drain_timeout => return,
            // Cancel safe: `FuturesUnordered` keeps its pending futures.
            Some(answered) = waiting.next() => reply(answered),
            // Cancel safe: an unread datagram stays queued.
            received = socket.recv_from(&mut buffer) => {
                let Ok((length, from)) = received else {
                    stop.run_until_cancelled(tokio::time::sleep(ERROR_BACKOFF)).await.unwrap_or_default();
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
                let has_capacity = waiting.len() < MAX_PENDING_QUERIES;
                let permit = limiter.try_acquire(from.ip(), MAX_PENDING_QUERIES / PER_CLIENT_DIVISOR).filter(|_| has_capacity);
                if let Some(permit) = permit {
                    waiting.push(Box::pin(async move {
                        let answered = answering.await;
                        drop(permit);
                        answered
                    }));
                } else {
                    tracing::debug!(%from, "dns: too many pending queries; dropping one");
                }
            }
            () = after_stop(DRAIN_IDLE), if is_idle => return,
        }
    }
}

/// Serves TCP connections until `tasks` is stopped.
pub(super) async fn tcp(responder: Arc<Responder>, listener: TcpListener, tasks: TaskSet) {
    let stop = tasks.stop_token();
    let (slots, limiter) =
        (Arc::new(Semaphore::new(MAX_CONNECTIONS)), Arc::new(ClientLimiter::default()));
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel safe: neither a permit nor a connection is lost.
            accepted = async {
                let slot = Arc::clone(&slots).acquire_owned().await;
                (slot, listener.accept().await)
            } => accepted,
        };
        let (Ok(slot), Ok((stream, from))) = accepted else {
            stop.run_until_cancelled(tokio::time::sleep(ERROR_BACKOFF)).await.unwrap_or_default();
            continue;
        };
        let Some(permit) = limiter.try_acquire(from.ip(), MAX_CONNECTIONS / PER_CLIENT_DIVISOR)
        else {
            continue;
        };
        let (responder, stop) = (Arc::clone(&responder), stop.clone());
        tasks.spawn("dns connection", async move {
            stop.run_until_cancelled(serve_connection(&responder, stream, from.ip())).await;
            drop((slot, permit));
        });
    }
}

/// Serves queries one at a time until the client closes the connection or goes idle.
async fn serve_connection(responder: &Responder, mut stream: TcpStream, from: IpAddr) {
    while let Ok(Ok(packet)) =
        tokio::time::timeout(IDLE_TIMEOUT, forward::receive(&mut stream)).await
    {
        let Some(answer) = responder.answer(&packet, from, Transport::Tcp).await else { return };
        let sent = tokio::time::timeout(IDLE_TIMEOUT, forward::send(&mut stream, &answer)).await;
        if !matches!(sent, Ok(Ok(()))) {
            return;
        }
    }
}
