//! The agent's side of the control socket: starts, configures, replaces and stops the process.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::path::PathBuf;
use std::time::Duration;

use stead_network::mesh::device::open_tun;
use stead_sys::daemon::{Connection, Daemon, Handle};
use tokio::time::timeout;

use super::{Reply, Request, VERB, udp};
use crate::config::PeerStatus;
use crate::device::DeviceConfig;

const DAEMON: Daemon =
    Daemon { name: "mesh", verb: VERB, description: "WireGuard tunnel of stead", env: &[] };
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Handle on the process of a directory.
#[derive(Debug)]
pub(crate) struct Process {
    daemon: Handle,
    /// Identity of the binary when this agent first needed it.
    build: Option<String>,
    /// The socket name of the watched process, and a connection that closes when it exits.
    watch: Option<(String, Connection)>,
}

impl Process {
    pub(crate) fn new(dir: PathBuf, program: PathBuf) -> Self {
        Self {
            daemon: Handle::new(DAEMON, dir, program, REQUEST_TIMEOUT),
            build: None,
            watch: None,
        }
    }

    /// Returns the process's ID and peers. A missing process has neither.
    pub(crate) async fn status(&self) -> io::Result<(Option<u32>, Vec<PeerStatus>)> {
        let found = self.find().await?;
        Ok(found.map(|(_, reply)| (Some(reply.pid), reply.peers)).unwrap_or_default())
    }

    /// Configures the running process, or replaces one with another binary or port.
    pub(crate) async fn configure(&mut self, mut config: DeviceConfig) -> io::Result<()> {
        let build = self.build.take().map_or_else(|| self.daemon.build_id(), Ok)?;
        self.build = Some(build.clone());
        let socket = match self.find().await? {
            Some((socket, reply)) if reply.build == build && reply.port == Some(config.port) => {
                self.call(&socket, &Request::Configure(config), &[]).await?;
                socket
            }
            Some((old, reply)) => {
                for peer in config.peers.iter_mut().filter(|peer| peer.endpoint.is_none()) {
                    let known = reply.peers.iter().find(|it| it.public_key == peer.public_key);
                    peer.endpoint = known.and_then(|known| known.endpoint);
                }
                let (_, fds) = self.call(&old, &Request::Adopt, &[]).await?;
                let mut fds = fds.into_iter();
                let tun = fds.next();
                let udp = fds.next().filter(|_| reply.port == Some(config.port));
                self.start(config, tun, udp).await?
            }
            None => self.start(config, None, None).await?,
        };
        if self.watch.as_ref().is_none_or(|(watched, _)| *watched != socket) {
            let connection = self.daemon.send(&socket, &Request::Watch).await?;
            self.watch = Some((socket, connection));
        }
        Ok(())
    }

    /// Returns when the configured process exits. Cancel-safe.
    pub(crate) async fn exited(&mut self) {
        match &mut self.watch {
            Some((_, connection)) => connection.closed().await,
            None => std::future::pending().await,
        }
        self.watch = None;
    }

    /// Stops all processes of the directory.
    pub(crate) async fn stop(&mut self) -> io::Result<()> {
        self.stop_others("").await
    }

    /// Starts a process in place of all others. Packets wait in the descriptors meanwhile.
    async fn start(
        &mut self,
        config: DeviceConfig,
        tun: Option<OwnedFd>,
        udp: Option<OwnedFd>,
    ) -> io::Result<String> {
        let udp = udp.map_or_else(|| udp::bind(config.port), Ok)?;
        let tun = tun.map_or_else(|| open_tun().map(OwnedFd::from), Ok)?;
        let socket = self.daemon.start().await?;
        // The file may have been replaced again since this agent started.
        self.build = Some(self.call(&socket, &Request::Status, &[]).await?.0.build);
        self.stop_others(&socket).await?;
        let fds = [tun.as_raw_fd(), udp.as_raw_fd()];
        self.call(&socket, &Request::Configure(config), &fds).await?;
        Ok(socket)
    }

    async fn stop_others(&mut self, kept: &str) -> io::Result<()> {
        self.watch = None;
        for socket in self.daemon.sockets().into_iter().filter(|socket| socket != kept) {
            if let Ok(mut connection) = self.daemon.send(&socket, &Request::Stop).await {
                timeout(REQUEST_TIMEOUT, connection.closed()).await?;
            }
            self.daemon.discard(&socket);
        }
        Ok(())
    }

    /// Returns the socket name and the status of the configured process.
    async fn find(&self) -> io::Result<Option<(String, Reply)>> {
        for socket in self.daemon.sockets() {
            match self.call(&socket, &Request::Status, &[]).await {
                Ok((reply, _)) if reply.port.is_some() => return Ok(Some((socket, reply))),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
                // An agent stopped before it configured the process, or the process has exited.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(None)
    }

    async fn call(
        &self,
        socket: &str,
        request: &Request,
        fds: &[RawFd],
    ) -> io::Result<(Reply, Vec<OwnedFd>)> {
        self.daemon.call(socket, request, fds).await
    }
}
