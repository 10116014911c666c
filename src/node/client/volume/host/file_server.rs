//! Resolves and probes the NFS or CIFS server of a Docker volume before mount(2).
//!
//! The kernel would retry for minutes, and report no cause. Meanwhile, it holds up the NFS mounts of
//! all other tasks, even from other servers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use stead_driver::MountOptions;
use stead_sys::sort::Order as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, lookup_host};

/// Timeout of the name lookup, and of each connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of an NFS server's response. All its threads may be waiting for disks to spin up.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_ADDRESSES: usize = 8;
/// An ONC RPC call (RFC 5531) of procedure 0 of NFS 3, which does nothing: the record mark, an ID,
/// the message type, the RPC version, the program, its version, the procedure and empty credentials.
/// A server without that program or version responds with an error.
const NULL_CALL: [u32; 11] = [0x8000_0028, 1, 0, 2, 100_003, 3, 0, 0, 0, 0, 0];

/// Sets the address of a server that is reachable.
pub(super) async fn locate_server(mount: &mut MountOptions) -> Result<(), String> {
    let Some(server) = mount.server().map(str::to_owned) else { return Ok(()) };
    let (ports, is_nfs) = (mount.ports(), mount.kind.starts_with("nfs"));
    let resolved = within(CONNECT_TIMEOUT, lookup_host((server.as_str(), 0))).await;
    let resolved = resolved.map_err(|error| format!("failed to resolve {server:?}: {error}"))?;
    let mut addresses: Vec<IpAddr> = resolved.map(|it| it.ip()).take(MAX_ADDRESSES).collect();
    // Docker prefers IPv4, so exports are usually written for it.
    addresses.order_by_key(IpAddr::is_ipv6);
    let mut cause = "it has no address".to_owned();
    for address in addresses {
        match check(address, &ports, is_nfs).await {
            Ok(()) => {
                mount.set_address(address);
                return Ok(());
            }
            Err(error) => cause = error.to_string(),
        }
    }
    let port = ports.first().map(|port| format!(" on port {port}")).unwrap_or_default();
    Err(format!("the server {server:?} is unreachable{port}: {cause}"))
}

/// The first port that accepts a connection decides, because rpcbind still responds when the NFS
/// server hangs. If none does, returns the error of the first.
async fn check(address: IpAddr, ports: &[u16], is_nfs: bool) -> io::Result<()> {
    let mut failure = None;
    for port in ports {
        match within(CONNECT_TIMEOUT, TcpStream::connect(SocketAddr::new(address, *port))).await {
            Ok(stream) if is_nfs => return within(RESPONSE_TIMEOUT, ping(stream)).await,
            Ok(_) => return Ok(()),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Sends an RPC NULL call. Any reply passes, because mount(2) reports protocol errors.
async fn ping(mut stream: TcpStream) -> io::Result<()> {
    stream.write_all(NULL_CALL.map(u32::to_be_bytes).as_flattened()).await?;
    // Unread data would reset the connection, which some servers log.
    match stream.read(&mut [0; 64]).await? {
        0 => Err(io::Error::other("it closed the connection without a response")),
        _ => Ok(()),
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| Err(io::Error::other(format!("no response in {} s", limit.as_secs())));
    tokio::time::timeout(limit, work).await.unwrap_or_else(late)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::net::Ipv4Addr;

    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// A server that reads one call and sends `response`. With `None`, it hangs, and the clock skips
    /// the wait.
    async fn serve(listener: TcpListener, response: Option<&[u8]>) -> Infallible {
        let (mut stream, _) = listener.accept().await.unwrap();
        let length = stream.read_u32().await.unwrap() - (1 << 31);
        stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
        if let Some(response) = response {
            stream.write_all(response).await.unwrap();
            stream.shutdown().await.unwrap();
        } else {
            tokio::time::pause();
        }
        std::future::pending().await
    }

    /// Checks an NFS server whose first port gives `response`, beside an rpcbind that works.
    async fn check_server(response: Option<&[u8]>) -> Result<(), String> {
        let nfs = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
        let rpcbind = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
        let ports = [&nfs, &rpcbind].map(|it| it.local_addr().unwrap().port());
        tokio::select! {
            result = check(LOOPBACK, &ports, true) => result.map_err(|error| error.to_string()),
            never = serve(nfs, response) => match never {},
            never = serve(rpcbind, Some(b"reply")) => match never {},
        }
    }

    #[tokio::test]
    async fn an_nfs_server_must_respond_even_if_its_rpcbind_does() {
        assert_eq!(check_server(Some(b"reply")).await, Ok(()));
        let closed = check_server(Some(b"")).await.unwrap_err();
        assert_eq!(closed, "it closed the connection without a response");
        assert_eq!(check_server(None).await.unwrap_err(), "no response in 20 s");
    }

    #[tokio::test]
    async fn the_second_port_stands_in_for_a_closed_one() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(SocketAddr::new(LOOPBACK, 0)).unwrap();
        let open = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
        let ports = [closed.local_addr(), open.local_addr()].map(|it| it.unwrap().port());
        let error = check(LOOPBACK, &ports[..1], false).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        check(LOOPBACK, &ports, false).await.unwrap();
    }
}
