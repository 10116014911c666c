//! A scriptable fake registry that can serve wrong content, drop connections, stall and record
//! requests.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex};

use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpListener;
use tokio::sync::Notify;

use super::fixture::{TestImage, digest};

/// The response for one path.
#[derive(Clone, Default)]
pub(super) struct Response {
    /// 0 closes the connection instead.
    pub(super) status: u16,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
    /// Closes the connection after this many body bytes, on the first request only.
    pub(super) break_after: Option<usize>,
    /// Stalls after half of the body until notified.
    pub(super) gate: Option<Arc<Notify>>,
    /// Ignores `body` and sends data until the client disconnects.
    pub(super) endless: bool,
}

impl Response {
    pub(super) fn ok(body: impl Into<Vec<u8>>) -> Self {
        Self { status: 200, body: body.into(), ..Self::default() }
    }

    /// Closes the connection without a response.
    pub(super) fn reset() -> Self {
        Self::default()
    }
}

#[derive(Default)]
struct Shared {
    responses: Mutex<HashMap<String, Response>>,
    /// Responses that are sent once each, before the one in `responses`.
    queued: Mutex<HashMap<String, VecDeque<Response>>>,
    /// The requests received so far.
    recorded: Mutex<Vec<RecordedRequest>>,
    /// The required `Authorization` value, and the challenge to send without it.
    guard: Mutex<Option<(String, String)>>,
}

#[derive(Debug, Clone)]
pub(super) struct RecordedRequest {
    pub(super) method: String,
    pub(super) path: String,
    pub(super) body: String,
    pub(super) range: Option<String>,
    pub(super) authorization: Option<String>,
}

/// A fake registry that serves until dropped.
pub(super) struct FakeRegistry {
    pub(super) host: String,
    shared: Arc<Shared>,
    _serving: tokio::task::JoinSet<()>,
}

impl FakeRegistry {
    pub(super) async fn start() -> Self {
        Self::serve(None).await
    }

    /// Starts a registry with TLS, on `localhost`.
    pub(super) async fn start_tls(config: rustls::ServerConfig) -> Self {
        Self::serve(Some(tokio_rustls::TlsAcceptor::from(Arc::new(config)))).await
    }

    async fn serve(tls: Option<tokio_rustls::TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let name = if tls.is_some() { "localhost" } else { "127.0.0.1" };
        let shared = Arc::new(Shared::default());
        let serving = Arc::clone(&shared);
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (shared, tls) = (Arc::clone(&serving), tls.clone());
                connections.spawn(async move {
                    match tls {
                        None => serve(stream, shared).await,
                        Some(tls) => {
                            if let Ok(stream) = tls.accept(stream).await {
                                serve(stream, shared).await;
                            }
                        }
                    }
                });
            }
        });
        Self { host: format!("{name}:{port}"), shared, _serving: tasks }
    }

    pub(super) fn response(&self, path: impl Into<String>, response: Response) {
        self.shared.responses.lock().unwrap().insert(path.into(), response);
    }

    /// Queues a response for one request.
    pub(super) fn respond_once(&self, path: impl Into<String>, response: Response) {
        self.shared.queued.lock().unwrap().entry(path.into()).or_default().push_back(response);
    }

    /// Returns the distinct `Authorization` values received.
    pub(super) fn authorizations(&self) -> Vec<String> {
        let recorded = self.shared.recorded.lock().unwrap();
        let values = recorded.iter().filter_map(|request| request.authorization.clone());
        values.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Serves a correct copy of an image.
    pub(super) fn serve_image(&self, repository: &str, tag: &str, image: &TestImage) {
        let media_type = ("Content-Type", "application/vnd.oci.image.manifest.v1+json".to_owned());
        let manifest =
            Response { headers: vec![media_type], ..Response::ok(image.manifest.clone()) };
        self.response(format!("/v2/{repository}/manifests/{tag}"), manifest.clone());
        self.response(format!("/v2/{repository}/manifests/{}", digest(&image.manifest)), manifest);
        for bytes in image.layers.iter().map(|layer| &layer.bytes).chain([&image.config]) {
            self.response(blob_path(repository, &digest(bytes)), Response::ok(bytes.clone()));
        }
    }

    /// Requires `authorization` on every request, and responds with `challenge` otherwise.
    pub(super) fn guard(&self, authorization: &str, challenge: &str) {
        *self.shared.guard.lock().unwrap() = Some((authorization.to_owned(), challenge.to_owned()));
    }

    pub(super) fn recorded(&self, path: &str) -> Vec<RecordedRequest> {
        self.shared
            .recorded
            .lock()
            .unwrap()
            .iter()
            .filter(|recorded| recorded.path == path)
            .cloned()
            .collect()
    }
}

pub(super) fn blob_path(repository: &str, digest: &str) -> String {
    format!("/v2/{repository}/blobs/{digest}")
}

async fn serve<S: AsyncRead + AsyncWrite + Unpin>(stream: S, shared: Arc<Shared>) {
    let mut stream = BufReader::new(stream);
    while let Some(recorded) = head(&mut stream).await {
        shared.recorded.lock().unwrap().push(recorded.clone());
        // A request to a proxy has a whole URL.
        let start = recorded.path.find("/v2/").unwrap_or(0);
        let mut path = recorded.path[start..].to_owned();
        if !shared.responses.lock().unwrap().contains_key(&path) {
            path.truncate(path.find('?').unwrap_or(path.len()));
        }
        let guard = shared.guard.lock().unwrap().clone();
        let mut response =
            shared.responses.lock().unwrap().get(&path).cloned().unwrap_or_else(|| Response {
                status: if path == "/v2/" { 200 } else { 404 },
                ..Response::default()
            });
        let challenge = guard.filter(|(required, _)| {
            path.starts_with("/v2/") && recorded.authorization.as_ref() != Some(required)
        });
        if let Some((_, challenge)) = challenge {
            response = Response {
                status: 401,
                headers: vec![("WWW-Authenticate", challenge)],
                ..Response::default()
            };
        }
        if response.break_after.is_some() {
            shared.responses.lock().unwrap().get_mut(&path).unwrap().break_after = None;
        }
        let queued = shared.queued.lock().unwrap().get_mut(&path).and_then(VecDeque::pop_front);
        let response = queued.unwrap_or(response);
        if response.status == 0 || respond(&mut stream, &recorded, response).await.is_err() {
            return;
        }
    }
}

async fn head<S: AsyncRead + Unpin>(stream: &mut BufReader<S>) -> Option<RecordedRequest> {
    let mut line = String::new();
    if stream.read_line(&mut line).await.ok()? == 0 {
        return None;
    }
    let mut recorded = RecordedRequest {
        method: line.split(' ').next()?.to_owned(),
        path: line.split(' ').nth(1)?.to_owned(),
        body: String::new(),
        range: None,
        authorization: None,
    };
    let mut length = 0;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.ok()?;
        let Some((name, value)) = line.trim_end().split_once(": ") else { break };
        match name.to_ascii_lowercase().as_str() {
            "range" => recorded.range = Some(value.to_owned()),
            "authorization" => recorded.authorization = Some(value.to_owned()),
            "content-length" => length = value.parse().ok()?,
            _ => {}
        }
    }
    (&mut *stream).take(length).read_to_string(&mut recorded.body).await.ok()?;
    Some(recorded)
}

async fn respond<S>(
    stream: &mut BufReader<S>,
    recorded: &RecordedRequest,
    response: Response,
) -> std::io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let start = recorded
        .range
        .as_deref()
        .and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok());
    let (status, body) = match start {
        Some(start) => (206, response.body.get(start..).unwrap_or_default()),
        None => (response.status, response.body.as_slice()),
    };
    let mut head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n", body.len());
    for (name, value) in &response.headers {
        head = format!("{head}{name}: {value}\r\n");
    }
    if response.endless {
        stream.write_all(format!("HTTP/1.1 {status} X\r\n\r\n").as_bytes()).await?;
        loop {
            stream.write_all(&[b' '; 8 * 1024]).await?;
        }
    }
    stream.write_all(format!("{head}\r\n").as_bytes()).await?;
    if recorded.method == "HEAD" {
        return stream.flush().await;
    }
    if let Some(length) = response.break_after {
        stream.write_all(&body[..length]).await?;
        stream.flush().await?;
        return Err(std::io::ErrorKind::ConnectionAborted.into());
    }
    let (first, second) = body.split_at(if response.gate.is_some() { body.len() / 2 } else { 0 });
    stream.write_all(first).await?;
    stream.flush().await?;
    if let Some(gate) = response.gate {
        // Wait until the test opens the gate or the client disconnects.
        let mut probe = [0];
        tokio::select! {
            biased;
            () = gate.notified() => {}
            _ = stream.read(&mut probe) => return Err(std::io::ErrorKind::ConnectionAborted.into()),
        }
    }
    stream.write_all(second).await?;
    stream.flush().await
}
