//! Federation: connects the servers of independent clusters, called regions.
//!
//! ```text
//! server ──ALPN `stead-region`──▶ server of another region ──ordinary RPC──▶ its leader
//!   `/region/…`: join, gossip, directory, replication       `/v1/…`: forwarded API requests
//! ```
//!
//! These connections have their own handler, so another region cannot reach Raft, membership or
//! node RPCs. Until a second region is known, the loops only wait for its record.
//!
//! - `records`: the other regions and the marks of copies, in the replicated state.
//! - `transport`: connections to other regions. `listener`: connections from them.
//! - `join`: both sides of `server join`.
//! - `gossip`: discovery and failure detection, on every server.
//! - `directory`: the leader's updates of the records.
//! - `replication`: copies of ACL objects from the authoritative region, which `source` serves.
//! - `api`: the operations behind the HTTP routes.
//!
//! The decisions are in `stead_gossip`.

mod api;
mod directory;
mod gossip;
mod join;
mod listener;
mod records;
mod replication;
mod source;
mod transport;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde::de::DeserializeOwned;
use stead_gossip::directory::RegionServer;
use stead_gossip::swim::Peer;
use stead_model::acl::Secret;
use stead_server::Server;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;
use tokio::sync::{mpsc, watch};

pub(crate) use self::listener::LEADER_PREFIX;
use crate::pki::ca::CertificateAuthority;
use crate::pki::tls::Tls;
use crate::rpc::server_picker::LeaderPicker;
use crate::{RpcError, lock};

/// Number of gossip packets that may wait. Further ones are dropped.
const INBOX_PACKETS: usize = 64;

/// Settings of the replication between regions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicationConfig {
    /// The region whose ACL objects all others copy. `None` disables replication.
    pub authoritative_region: Option<String>,
    /// A management token of that region, if its own servers do not have the setting.
    pub token: Option<Secret>,
}

/// The parts of a server that its federation uses.
#[derive(Debug)]
pub struct Home {
    /// Name of this server's region.
    pub region: String,
    /// This server, as other regions reach it.
    pub identity: RegionServer,
    pub replication: ReplicationConfig,
    pub server: Server,
    pub tls: Tls,
    /// `None` if the operator supplies the certificates.
    pub authority: Option<Arc<CertificateAuthority>>,
    pub leader: LeaderPicker,
    pub tasks: TaskSet,
}

/// One server's part in the federation.
#[derive(Debug)]
pub struct Federation {
    home: Home,
    /// By region. Never held across an await.
    links: Mutex<BTreeMap<String, transport::Link>>,
    /// The other servers that gossip reports as alive, including those of untrusted regions.
    alive: watch::Sender<Vec<Peer>>,
    inbox: mpsc::Sender<gossip::Received>,
    /// The reason why the leader's last contact failed, by region. Never held across an await.
    errors: Mutex<BTreeMap<String, String>>,
    progress: watch::Sender<replication::Progress>,
}

impl Federation {
    /// Starts the loops, which end with `home.tasks`.
    pub fn start(home: Home) -> Arc<Self> {
        let (inbox, received) = mpsc::channel(INBOX_PACKETS);
        let federation = Arc::new(Self {
            home,
            links: Mutex::default(),
            alive: watch::Sender::default(),
            inbox,
            errors: Mutex::default(),
            progress: watch::Sender::default(),
        });
        let (this, stop) = (Arc::clone(&federation), federation.home.tasks.stop_token());
        let run = async move {
            stop.run_until_cancelled(this.run(received)).await;
        };
        federation.home.tasks.spawn("federation", run);
        federation
    }

    /// Gossips, and does the leader's work, while another region is known.
    async fn run(&self, mut received: mpsc::Receiver<gossip::Received>) {
        let changes = self.record_changes();
        while !received.is_closed() {
            while self.regions().is_empty() {
                changes.changed().await;
            }
            let unfederated = async {
                while !self.regions().is_empty() {
                    changes.changed().await;
                }
            };
            tokio::select! {
                () = unfederated => {}
                () = Box::pin(self.gossip(&mut received)) => return,
                () = Box::pin(self.lead()) => return,
            }
            self.alive.send_replace(Vec::new());
            lock(&self.links).clear();
        }
    }

    /// Runs the leader's loops in each of this server's terms. Returns when Raft has stopped.
    async fn lead(&self) {
        let mut leadership = self.home.server.raft().leadership();
        loop {
            let term = leadership.borrow_and_update().term();
            let changed = async { leadership.wait_for(|now| now.term() != term).await.is_ok() };
            let work = async { tokio::join!(self.follow_directories(), self.replicate()) };
            tokio::select! {
                is_running = changed => if !is_running { return },
                ((), ()) = work, if term.is_some() => return,
            }
        }
    }
}

/// Omits the parser's message, which can quote a secret.
fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, RpcError> {
    stead_sys::json::from_slice(body).map_err(|error| {
        let text = format!("invalid message from another region at column {}", error.column());
        RpcError::new(ErrorKind::Invalid, text)
    })
}
