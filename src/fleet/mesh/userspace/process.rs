//! The entry point of `stead __mesh`, and the process's side of the control socket.

use std::ffi::OsString;
use std::io;
use std::os::fd::{IntoRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use stead_sys::daemon::{self, Started, wire};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::pump::Pump;
use super::{Reply, Request};
use crate::device::DeviceConfig;

/// User and group of the process. Neither Debian nor systemd assigns this ID.
const USER_ID: u32 = 65_519;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which the process checks that its socket has not been deleted.
const ORPHAN_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs the tunnel until the agent stops it, or its link or its directory is deleted.
pub fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let Err(error) = run(arguments) else { return ExitCode::SUCCESS };
    stead_sys::journal::error(&format!("failed to run the tunnel: {error}"));
    ExitCode::FAILURE
}

fn run(arguments: impl Iterator<Item = OsString>) -> io::Result<()> {
    let started = Started::take(arguments)?;
    daemon::detach(c"stead-mesh")?;
    daemon::drop_privileges(USER_ID)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(serve(started))
}

async fn serve(started: Started) -> io::Result<()> {
    let Started { control, socket_file, build } = started;
    control.set_nonblocking(true)?;
    let control = UnixListener::from_std(control)?;
    let (failures, mut failed) = mpsc::channel(1);
    let mut server = Server { build, pump: None, failures, watchers: Vec::new() };
    loop {
        tokio::select! {
            accepted = control.accept() => {
                let handled = timeout(REQUEST_TIMEOUT, server.handle(accepted?.0)).await;
                if matches!(handled, Ok(Ok(Next::Exit))) {
                    return Ok(());
                }
            }
            Some(error) = failed.recv() => return Err(error),
            () = tokio::time::sleep(ORPHAN_CHECK_INTERVAL) => {
                if socket_file.metadata()?.nlink() == 0 {
                    return Ok(());
                }
            }
        }
    }
}

enum Next {
    Continue,
    Exit,
}

struct Server {
    build: String,
    pump: Option<Arc<Pump>>,
    /// Receives the error that stops the packet thread.
    failures: mpsc::Sender<io::Error>,
    watchers: Vec<UnixStream>,
}

impl Server {
    async fn handle(&mut self, mut stream: UnixStream) -> io::Result<Next> {
        let (request, fds) = wire::receive(&mut stream).await?;
        let mut attached = Vec::new();
        match request {
            Request::Configure(config) => self.configure(&config, fds)?,
            Request::Status => {}
            Request::Adopt => attached.extend(self.pump.iter().flat_map(|pump| pump.fds())),
            Request::Watch => {
                // Only the connection of a running agent has nothing to read.
                self.watchers.retain(|watcher| watcher.try_read(&mut [0]).is_err());
                self.watchers.push(stream);
                return Ok(Next::Continue);
            }
            Request::Stop => {
                if let Some(pump) = &self.pump {
                    pump.halt();
                }
                // The connection must stay open until the process has released the port.
                let _open_until_exit = stream.into_std().map(IntoRawFd::into_raw_fd);
                return Ok(Next::Exit);
            }
        }
        let reply = Reply {
            build: self.build.clone(),
            pid: std::process::id(),
            port: self.pump.as_ref().map(|pump| pump.port),
            peers: self.pump.as_ref().map(|pump| pump.status()).unwrap_or_default(),
        };
        wire::send(&mut stream, &reply, &attached).await?;
        Ok(Next::Continue)
    }

    fn configure(&mut self, config: &DeviceConfig, fds: Vec<OwnedFd>) -> io::Result<()> {
        if let Some(pump) = &self.pump {
            pump.configure(config);
            return Ok(());
        }
        let [tun, udp] = <[OwnedFd; 2]>::try_from(fds).map_err(|_| io::ErrorKind::InvalidInput)?;
        let pump = Arc::new(Pump::new(tun, udp, config)?);
        let (running, failures) = (Arc::clone(&pump), self.failures.clone());
        std::thread::Builder::new().name("stead-mesh".to_owned()).spawn(move || {
            // After a panic, the process must exit too, so that the agent starts another.
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| running.run()));
            if let Err(error) = result.unwrap_or_else(|_| Err(io::Error::other("a panic"))) {
                failures.try_send(error).unwrap_or_default();
            }
        })?;
        self.pump = Some(pump);
        Ok(())
    }
}
