//! Continuous HTTPS requests that are never retried, so that every failure is counted.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use stead_testkit::lab::{Namespace, WAIT_TIMEOUT};

/// Pause between a client's requests, which leaves CPU time for the other tests.
const PAUSE: Duration = Duration::from_millis(10);

type Connection = BufReader<StreamOwned<ClientConnection, TcpStream>>;

#[derive(Debug, Default)]
pub(super) struct Counts {
    /// Successful requests of the clients that keep their connection.
    pub(super) kept_alive: usize,
    /// Successful requests of the clients that connect for each request.
    pub(super) fresh: usize,
    pub(super) failures: Vec<String>,
    /// The page titles that were served.
    pub(super) titles: BTreeSet<String>,
    /// The distinct server certificates.
    pub(super) certificates: BTreeSet<Vec<u8>>,
}

struct Shared {
    address: &'static str,
    name: &'static str,
    config: Arc<ClientConfig>,
    counts: Mutex<Counts>,
    is_stopped: AtomicBool,
}

/// Four clients, of which two keep their connection. Dropping the value stops them.
pub(super) struct Traffic {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

impl Traffic {
    /// Requests `https://<name>/` at `address`, and trusts only the certificate in `root`.
    pub(super) fn start(
        from: &Namespace,
        address: &'static str,
        name: &'static str,
        root: &Path,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(root).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        // A resumed session would hide a new certificate.
        config.resumption = rustls::client::Resumption::disabled();
        let (counts, is_stopped) = (Mutex::default(), AtomicBool::new(false));
        let shared = Arc::new(Shared { address, name, config: config.into(), counts, is_stopped });
        let clients = [true, true, false, false].map(|keeps| {
            let (from, shared) = (from.clone(), Arc::clone(&shared));
            std::thread::spawn(move || from.run(move || shared.request_until_stopped(keeps)))
        });
        Self { shared, clients: clients.into() }
    }

    pub(super) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.shared.counts.lock().unwrap()
    }

    pub(super) fn finish(self) -> Counts {
        let shared = Arc::clone(&self.shared);
        drop(self);
        std::mem::take(&mut *shared.counts.lock().unwrap())
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            client.join().unwrap();
        }
    }
}

impl Shared {
    fn request_until_stopped(&self, keeps: bool) {
        let mut kept = None;
        while !self.is_stopped.load(Ordering::Relaxed) {
            let connection = kept.take().map_or_else(|| self.connect(), Ok);
            let result = connection.and_then(|connection| self.request(connection));
            let mut counts = self.counts.lock().unwrap();
            match result {
                Ok(connection) if keeps => {
                    kept = connection;
                    counts.kept_alive += 1;
                }
                Ok(_) => counts.fresh += 1,
                Err(error) => {
                    let time = jiff::Timestamp::now();
                    counts.failures.push(format!("{time} keep-alive={keeps}: {error}"));
                }
            }
            drop(counts);
            std::thread::park_timeout(PAUSE);
        }
    }

    fn connect(&self) -> io::Result<Connection> {
        let stream = TcpStream::connect((self.address, 443))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        let name = ServerName::try_from(self.name).unwrap();
        let tls = ClientConnection::new(Arc::clone(&self.config), name).unwrap();
        Ok(BufReader::new(StreamOwned::new(tls, stream)))
    }

    /// Returns the connection, unless the response announces its end.
    fn request(&self, mut connection: Connection) -> io::Result<Option<Connection>> {
        let request = format!("GET / HTTP/1.1\r\nHost: {}\r\n\r\n", self.name);
        connection.get_mut().write_all(request.as_bytes())?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if connection.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let head = head.to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        connection.read_exact(&mut body)?;
        let body = String::from_utf8_lossy(&body);
        let title = body.split_once("<h1>").and_then(|(_, rest)| rest.split_once("</h1>"));
        let Some((title, _)) = title.filter(|_| head.starts_with("http/1.1 200")) else {
            return Err(io::Error::other(format!("{head}{body}")));
        };
        let mut counts = self.counts.lock().unwrap();
        counts.titles.insert(title.to_owned());
        let chain = connection.get_ref().conn.peer_certificates().unwrap();
        counts.certificates.insert(chain[0].to_vec());
        Ok((!head.contains("connection: close")).then_some(connection))
    }
}
