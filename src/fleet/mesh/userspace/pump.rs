//! The thread that moves packets between the TUN device and the UDP socket.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use stead_sys::clock;

use super::offload::{self, Coalescer, MAX_FRAME_BYTES};
use super::peers::Peers;
use super::udp::{Outbox, Udp};
use crate::config::PeerStatus;
use crate::device::DeviceConfig;

/// Interval of the protocol's timers, in milliseconds.
const TICK_MS: u16 = 1000;
/// Reads from one descriptor before the other gets its turn.
const READS_PER_TURN: usize = 16;

/// The descriptors and the peers, which the control thread shares.
pub(super) struct Pump {
    pub(super) port: u16,
    tun: File,
    udp: Udp,
    peers: Mutex<Peers>,
    is_halted: AtomicBool,
}

impl Pump {
    pub(super) fn new(tun: OwnedFd, udp: OwnedFd, config: &DeviceConfig) -> io::Result<Self> {
        let pump = Self {
            port: config.port,
            tun: tun.into(),
            udp: Udp::new(udp)?,
            peers: Mutex::new(Peers::new(&config.private_key)),
            is_halted: AtomicBool::new(false),
        };
        pump.configure(config);
        Ok(pump)
    }

    pub(super) fn fds(&self) -> [RawFd; 2] {
        [self.tun.as_raw_fd(), self.udp.as_fd().as_raw_fd()]
    }

    pub(super) fn configure(&self, config: &DeviceConfig) {
        self.peers().configure(config, &self.udp);
    }

    pub(super) fn status(&self) -> Vec<PeerStatus> {
        self.peers().status()
    }

    /// Leaves all further packets to the process that has adopted the descriptors.
    pub(super) fn halt(&self) {
        let _turn = self.peers();
        self.is_halted.store(true, Ordering::Relaxed);
    }

    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves packets until it is halted. Fails when the link is deleted.
    pub(super) fn run(&self) -> io::Result<()> {
        let (mut input, mut packet) = (vec![0; MAX_FRAME_BYTES], vec![0; MAX_FRAME_BYTES]);
        let (mut outbox, mut coalescer) = (Outbox::new(&self.udp), Coalescer::default());
        let mut ticked_at = clock::monotonic();
        loop {
            let mut fds =
                [self.tun.as_fd(), self.udp.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            match poll(&mut fds, TICK_MS) {
                Ok(_) | Err(Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
            let [has_frames, has_datagrams] = fds.map(|fd| fd.any().unwrap_or(true));
            let mut peers = self.peers();
            if self.is_halted.load(Ordering::Relaxed) {
                return Ok(());
            }
            let now = clock::monotonic();
            if now.duration_since(ticked_at) >= Duration::from_millis(TICK_MS.into()) {
                ticked_at = now;
                peers.tick(&self.udp);
            }
            if has_datagrams {
                self.inbound(&mut peers, &mut input, &mut packet, &mut coalescer);
            }
            // A local socket responds during the write to the device.
            if has_frames || has_datagrams {
                self.outbound(&mut peers, &mut input, &mut packet, &mut outbox)?;
            }
        }
    }

    fn outbound(
        &self,
        peers: &mut Peers,
        frame: &mut [u8],
        segment: &mut [u8],
        outbox: &mut Outbox<'_>,
    ) -> io::Result<()> {
        for _ in 0..READS_PER_TURN {
            let length = match (&self.tun).read(frame) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.raw_os_error() == Some(Errno::EBADFD as i32) => {
                    return Err(io::Error::other("its link was deleted"));
                }
                Err(_) => continue,
            };
            offload::split(&mut frame[..length], segment, |packet| peers.encrypt(packet, outbox));
        }
        outbox.flush();
        Ok(())
    }

    fn inbound(
        &self,
        peers: &mut Peers,
        datagrams: &mut [u8],
        plaintext: &mut [u8],
        coalescer: &mut Coalescer,
    ) {
        // A link that is down drops the packet.
        let mut deliver = |frame: &[u8]| drop((&self.tun).write(frame));
        for _ in 0..READS_PER_TURN {
            let Some(received) = self.udp.receive(datagrams) else { break };
            for datagram in datagrams[..received.length].chunks(received.segment_bytes.max(1)) {
                if let Some(length) = peers.decrypt(datagram, received.path, plaintext, &self.udp) {
                    coalescer.push(&plaintext[..length], &mut deliver);
                }
            }
        }
        coalescer.flush(&mut deliver);
    }
}
