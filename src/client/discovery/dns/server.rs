//! ◇ The sockets: packets in, answers out. Whoever waits for somebody else does not keep the others waiting.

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

/// Questions that wait for somebody else at a time.
const WAITING: usize = 1024;
/// Connections at a time.
const CONNECTIONS: usize = 64;
/// No asker gets more than one part in so many of these: it takes several to keep the others from their answers.
const SHARE: usize = 4;
/// How long a connection may be silent.
const IDLE: Duration = Duration::from_secs(10);
/// No question is longer.
const LONGEST: usize = 4096;
/// A pause after an error that would come again at once, such as no free file descriptor.
const PAUSE: Duration = Duration::from_millis(100);

/// Who answers.
#[derive(Debug)]
pub(super) struct Responder {
    pub(super) domain: Domain,
    pub(super) around: Arc<dyn Surroundings>,
}

impl Responder {
    /// The answer to a packet, if it deserves one.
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
                // Some resolvers mix upper and lower case, so that a forger has more to guess.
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

/// What each asker has of what all share.
#[derive(Debug, Default)]
struct Askers(Mutex<HashMap<IpAddr, usize>>);

/// One thing that an asker has, until it is dropped.
#[derive(Debug)]
struct Taken {
    askers: Arc<Askers>,
    by: IpAddr,
}

impl Askers {
    fn lock(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One more for `by`, unless it has `most`.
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

/// Answers datagrams until `stop`.
pub(super) async fn udp(responder: Arc<Responder>, socket: UdpSocket, stop: Stop) {
    let reply = |(answer, to): Reply| {
        if let Some(answer) = answer {
            // As on any network, a datagram that cannot be sent at once is lost, and asked for again.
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
            // A stream gives up nothing when it is not polled to its end.
            Some(answered) = waiting.next() => reply(answered),
            // Nor does a socket: the packet is still there the next time.
            received = socket.recv_from(&mut buffer) => {
                let Ok((length, from)) = received else {
                    stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await.unwrap_or_default();
                    continue;
                };
                let (responder, packet) = (Arc::clone(&responder), buffer[..length].to_vec());
                let mut answering: BoxFuture<'static, Reply> = Box::pin(async move {
                    (responder.answer(&packet, from.ip(), Transport::Udp).await, from)
                });
                // Mostly the answer is there already.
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
                    tracing::debug!(%from, "dns: too many questions wait");
                }
            }
        }
    }
}

/// Answers over connections until `tasks` stops.
pub(super) async fn tcp(responder: Arc<Responder>, listener: TcpListener, tasks: Tasks) {
    let stop = tasks.stop_token();
    let (places, askers) = (Arc::new(Semaphore::new(CONNECTIONS)), Arc::new(Askers::default()));
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // A permit or connection that was not taken is still there the next time.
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

/// One question after the other, until who asks has none or is silent for long.
async fn converse(responder: &Responder, mut stream: TcpStream, from: IpAddr) {
    while let Ok(Ok(packet)) = tokio::time::timeout(IDLE, forward::receive(&mut stream)).await {
        let Some(answer) = responder.answer(&packet, from, Transport::Tcp).await else { return };
        let sent = tokio::time::timeout(IDLE, forward::send(&mut stream, &answer)).await;
        if !matches!(sent, Ok(Ok(()))) {
            return;
        }
    }
}
