//! A server that replies with each client's address, and its clients. Tests of reachability and
//! address translation use them.

use std::io::{self, PipeWriter, Write as _};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::thread::JoinHandle;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::Namespace;

/// Time after which a client concludes that its packets are dropped.
const DROP_TIMEOUT: Duration = Duration::from_secs(2);

/// A running TCP and UDP server. Stops on drop.
#[derive(Debug)]
pub struct EchoServer {
    stop: PipeWriter,
    thread: Option<JoinHandle<()>>,
}

impl Namespace {
    /// Starts a server on `port` of all addresses.
    pub fn serve(&self, port: u16) -> EchoServer {
        self.serve_at("::", port)
    }

    /// Like [`Self::serve`], on one address.
    pub fn serve_at(&self, address: &str, port: u16) -> EchoServer {
        let at = (address, port);
        let (tcp, udp) =
            self.run(|| (TcpListener::bind(at).unwrap(), UdpSocket::bind(at).unwrap()));
        tcp.set_nonblocking(true).and_then(|()| udp.set_nonblocking(true)).unwrap();
        let (stopped, stop) = io::pipe().unwrap();
        let thread = std::thread::spawn(move || {
            let is_stopped = || {
                let files = [stopped.as_fd(), tcp.as_fd(), udp.as_fd()];
                let mut files = files.map(|file| PollFd::new(file, PollFlags::POLLIN));
                poll(&mut files, PollTimeout::NONE).is_ok() && files[0].any() == Some(true)
            };
            let reply = |peer: SocketAddr| peer.ip().to_canonical().to_string().into_bytes();
            while !is_stopped() {
                // An error means that no client waits, or that the client has left.
                drop(tcp.accept().and_then(|(mut stream, peer)| stream.write_all(&reply(peer))));
                drop(
                    udp.recv_from(&mut [0; 100])
                        .and_then(|(_, peer)| udp.send_to(&reply(peer), peer)),
                );
            }
        });
        EchoServer { stop, thread: Some(thread) }
    }

    /// Connects to an [`EchoServer`] over TCP, and returns the source address that it saw.
    pub fn tcp(&self, address: &str, port: u16) -> io::Result<String> {
        let address = SocketAddr::new(address.parse().unwrap(), port);
        self.run(|| {
            let stream = TcpStream::connect_timeout(&address, DROP_TIMEOUT)?;
            stream.set_read_timeout(Some(DROP_TIMEOUT))?;
            io::read_to_string(stream)
        })
    }

    /// Like [`Self::tcp`], over UDP.
    pub fn udp(&self, address: &str, port: u16) -> io::Result<String> {
        let address = SocketAddr::new(address.parse().unwrap(), port);
        self.run(|| {
            let any: IpAddr =
                if address.is_ipv4() { [0, 0, 0, 0].into() } else { Ipv6Addr::UNSPECIFIED.into() };
            let socket = UdpSocket::bind((any, 0))?;
            socket.connect(address)?;
            socket.set_read_timeout(Some(DROP_TIMEOUT))?;
            socket.send(b"who am I")?;
            let mut buffer = [0; 100];
            let length = socket.recv(&mut buffer)?;
            Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
        })
    }
}

impl Drop for EchoServer {
    fn drop(&mut self) {
        // An error means that the thread has exited.
        drop(self.stop.write_all(b"x"));
        drop(self.thread.take().map(JoinHandle::join));
    }
}
