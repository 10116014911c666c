//! An agent that is server and client, on the host of the test's own thread.

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};

use super::agent::{ACL_DISABLED, Kind};
use super::{Agent, Namespace, isolate};

/// The HTTP and RPC ports. They are not the defaults, so a command without an address finds no agent.
const PORTS: [u16; 2] = [14646, 14647];

const DRIVERS: &str = r#"
plugin "raw_exec" {
  config {
    enabled = true
  }
}
plugin "mock_driver" {
  config {
    enabled = true
  }
}
"#;

impl Agent {
    /// Starts an agent with `raw_exec`, the mock driver and no ACLs, and waits until its node is
    /// ready.
    ///
    /// The calling thread is [isolated](isolate) and shares its host with the agent. While that
    /// agent exists, each further one gets a new host. Without root there are no namespaces, and
    /// the agent uses ports that the kernel selects.
    #[track_caller]
    pub fn start(stead: &str) -> Self {
        Self::with(stead, "")
    }

    /// Like [`Self::start`], with extra configuration.
    #[track_caller]
    pub fn with(stead: &str, extra: &str) -> Self {
        isolate();
        let (host, claim, [http, rpc]) = if nix::unistd::geteuid().is_root() {
            let claim = claim_host();
            let host =
                if claim.is_some() { Namespace::current() } else { Namespace::with_uplink() };
            (host, claim, PORTS)
        } else {
            let listeners = PORTS.map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
            (Namespace::current(), None, listeners.map(|it| it.local_addr().unwrap().port()))
        };
        let mut agent = Self::with_port(stead, host, "127.0.0.1", http);
        agent.kind = Kind::Standalone { _claim: claim };
        // Two agents of one test have different names.
        agent.name = format!("test-{:05}", agent.dir().metadata().unwrap().ino() % 100_000);
        let config = format!(
            "name     = {:?}\ndata_dir = \"{}\"\nports {{\n  http = {http}\n  rpc  = {rpc}\n}}\
             {DRIVERS}{extra}\n",
            agent.name,
            agent.dir().join("data").display()
        );
        agent.set_defaults(ACL_DISABLED);
        agent.job("agent.hcl", &config);
        agent.launch();
        agent
    }
}

/// Marks the thread's host as taken, unless it is. Each namespace has its own abstract sockets.
fn claim_host() -> Option<UnixListener> {
    UnixListener::bind_addr(&SocketAddr::from_abstract_name("lab-agent").unwrap()).ok()
}
