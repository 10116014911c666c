//! The async handle of a worker process.

use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{fmt, io};

use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_sys::command::command;
use stead_sys::http_client::HttpClientConfig;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::capture::{Captured, Volume};
use super::protocol::{Event, Input, ItemPath, Mode, Open, Opened, Request};
use super::{
    Checked, FileEntry, Label, Listing, Progress, Prune, Pruned, Repaired, Restored, Salvaged,
    Saved, Source, VERB,
};
use crate::RecoveryKey;
use crate::error::{EngineError, Failure, Result};
use crate::local::patch::{Changes, Patch};
use crate::manifest::Item;
use crate::repository::Roots;
use crate::repository::{Addition, Difference};
use crate::target::Target;
use crate::verdict::losses::Census;

/// Default limit of a worker's heap and stacks.
pub const DEFAULT_MEMORY_LIMIT_MB: u64 = 1024;
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const STREAM_BUFFER_BYTES: usize = 64 * 1024;
const MAX_STDERR_BYTES: usize = 4096;
/// Variables that select the proxy and the CA certificates, and the one that marks a systemd service.
const INHERITED: [&str; 9] = [
    "NOTIFY_SOCKET",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
];

/// Settings of a session.
#[derive(Debug, Clone)]
pub struct Options {
    /// Location of the repository.
    pub target: Target,
    /// Password of the repository.
    pub key: RecoveryKey,
    /// The stead binary; the running one by default.
    pub program: PathBuf,
    /// If set, any other repository is rejected.
    pub repository_id: Option<String>,
    /// Directory for a bounded cache of encrypted metadata, and for buffering streams. Without it,
    /// each directory of a remote snapshot costs a request, and streams are buffered in `/tmp`.
    pub cache_dir: Option<PathBuf>,
    /// Limit of the worker's heap and stacks.
    pub memory_limit_mb: u64,
    /// Proxy and CA certificates for S3.
    pub http: HttpClientConfig,
}

impl Options {
    /// Returns the default settings for a repository.
    pub fn new(target: Target, key: RecoveryKey) -> Self {
        Self {
            target,
            key,
            program: PathBuf::from("/proc/self/exe"),
            repository_id: None,
            cache_dir: None,
            memory_limit_mb: DEFAULT_MEMORY_LIMIT_MB,
            http: HttpClientConfig::default(),
        }
    }
}

/// An open repository in a worker process.
///
/// Dropping the session, or the future of a request, kills the worker; later requests then fail.
/// After an error that the worker reported, the session remains usable.
#[derive(Debug)]
pub struct Session {
    /// Owned by the request while one runs.
    process: Option<Process>,
    opened: Opened,
    memory_limit_mb: u64,
}

#[derive(Debug)]
struct Process {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

/// The streams of one request.
#[derive(Default)]
struct Streams<'a> {
    input: Option<&'a mut (dyn AsyncRead + Unpin + Send)>,
    output: Option<&'a mut (dyn AsyncWrite + Unpin + Send)>,
    progress: Option<&'a mut (dyn FnMut(Progress) + Send)>,
}

impl Session {
    /// Opens an existing repository.
    pub async fn open(options: &Options) -> Result<Self> {
        Self::start(options, Mode::Existing).await
    }

    /// Opens the repository, or creates it if the target has none and `repository_id` is not set.
    /// Fails if the target is not writable.
    pub async fn init(options: &Options) -> Result<Self> {
        Self::start(options, Mode::Create).await
    }

    /// Tests a target without creating a repository. Returns the ID of the one that it holds, or
    /// an empty string.
    pub(crate) async fn test(options: &Options) -> Result<String> {
        let session = Self::start(options, Mode::Test).await?;
        let id = session.repository_id().to_owned();
        session.close().await;
        Ok(id)
    }

    async fn start(options: &Options, mode: Mode) -> Result<Self> {
        let process =
            spawn(options).map_err(|error| EngineError::local("start the backup worker", error))?;
        let mut session = Self {
            process: Some(process),
            opened: Opened::default(),
            memory_limit_mb: options.memory_limit_mb,
        };
        let open = Open {
            target: options.target.clone(),
            key: options.key.clone(),
            mode,
            repository_id: options.repository_id.clone(),
            cache_dir: options.cache_dir.clone(),
            ca_certificates: options.http.ca_certificates.clone(),
            proxy: options.http.proxy.clone(),
            no_proxy: options.http.no_proxy.clone(),
        };
        match session.call(&open, Streams::default()).await {
            Ok(opened) => Ok(Self { opened, ..session }),
            Err(error) => {
                session.close().await;
                Err(error)
            }
        }
    }

    /// Returns the random ID that the repository got when it was created.
    pub fn repository_id(&self) -> &str {
        &self.opened.repository_id
    }

    /// Whether [`Self::init`] created the repository.
    pub fn created(&self) -> bool {
        self.opened.created
    }

    /// Returns the worker's process ID.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref()?.child.id()
    }

    /// Writes, reads and deletes a small file. It stays on an append-only target.
    pub async fn probe(&mut self) -> Result<()> {
        self.call(&Request::Probe, Streams::default()).await
    }

    /// Saves a directory or a file as a snapshot. An unreadable entry fails the request.
    pub async fn save(
        &mut self,
        label: &Label,
        source: &Source,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<Saved> {
        let request = Request::Save { label: label.clone(), source: source.clone() };
        self.call(&request, Streams { progress: Some(&mut progress), ..Streams::default() }).await
    }

    /// Starts a [capture](super::capture), and returns the number of volumes that could be read.
    pub async fn begin_capture(
        &mut self,
        volumes: Vec<Volume>,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<usize> {
        let streams = Streams { progress: Some(&mut progress), ..Streams::default() };
        self.call(&Request::BeginCapture(volumes), streams).await
    }

    /// Records the state of the capture's volumes, which must not change during the call.
    pub async fn stage_capture(&mut self) -> Result<()> {
        self.call(&Request::StageCapture, Streams::default()).await
    }

    /// Saves the recorded state, and returns the result of each volume.
    pub async fn finish_capture(
        &mut self,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<Vec<Result<Captured>>> {
        let streams = Streams { progress: Some(&mut progress), ..Streams::default() };
        self.call(&Request::FinishCapture, streams).await
    }

    /// Saves bytes as a snapshot of one file, without writing them to a local disk.
    pub async fn save_bytes(&mut self, label: &Label, mut bytes: &[u8]) -> Result<Saved> {
        let request = Request::SaveStream { label: label.clone(), in_memory: true };
        self.call(&request, Streams { input: Some(&mut bytes), ..Streams::default() }).await
    }

    /// Saves a stream as a snapshot of one file. Nothing is saved if reading fails. The stream is
    /// buffered in an unlinked file, because restic needs the size before the content.
    pub async fn save_stream(
        &mut self,
        label: &Label,
        mut stream: impl AsyncRead + Unpin + Send,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<Saved> {
        let request = Request::SaveStream { label: label.clone(), in_memory: false };
        let streams =
            Streams { input: Some(&mut stream), output: None, progress: Some(&mut progress) };
        self.call(&request, streams).await
    }

    /// Lists the snapshots.
    pub async fn snapshots(&mut self) -> Result<Listing> {
        self.call(&Request::Snapshots, Streams::default()).await
    }

    /// Returns a file of a snapshot, and fails if it has more than `limit` bytes.
    pub async fn read(&mut self, snapshot: &str, path: &str, limit: u64) -> Result<Vec<u8>> {
        let request = Request::Dump { snapshot: snapshot.to_owned(), path: path.to_owned(), limit };
        let mut bytes = Vec::new();
        let streams = Streams { output: Some(&mut bytes), ..Streams::default() };
        self.call::<u64>(&request, streams).await?;
        Ok(bytes)
    }

    /// Writes a file of a snapshot to `output`, and returns its size. After an error, `output` may
    /// hold a part of the file.
    pub async fn dump(
        &mut self,
        snapshot: &str,
        path: &str,
        output: &mut (impl AsyncWrite + Unpin + Send),
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<u64> {
        let (snapshot, path) = (snapshot.to_owned(), path.to_owned());
        let streams = Streams { input: None, output: Some(output), progress: Some(&mut progress) };
        self.call(&Request::Dump { snapshot, path, limit: u64::MAX }, streams).await
    }

    /// Restores the directory `path` of a snapshot as `destination`, which must be empty or absent.
    /// If `path` is a file, it is restored into `destination`. The data is verified and durable on
    /// success. After an error, the caller removes the partial result.
    pub async fn restore(
        &mut self,
        snapshot: &str,
        path: &str,
        destination: &Path,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<Restored> {
        let (snapshot, path) = (snapshot.to_owned(), path.to_owned());
        let destination = destination.to_owned();
        let request = Request::Restore { snapshot, path, destination, omit_damaged: false };
        let streams = Streams { progress: Some(&mut progress), ..Streams::default() };
        Ok(self.call::<Salvaged>(&request, streams).await?.restored)
    }

    /// Like [`Self::restore`], but omits and names the damaged entries. Fails if no file is intact.
    pub async fn salvage(
        &mut self,
        snapshot: &str,
        path: &str,
        destination: &Path,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<Salvaged> {
        let (snapshot, path) = (snapshot.to_owned(), path.to_owned());
        let destination = destination.to_owned();
        let request = Request::Restore { snapshot, path, destination, omit_damaged: true };
        self.call(&request, Streams { progress: Some(&mut progress), ..Streams::default() }).await
    }

    /// Returns the size of `path` in a snapshot without holes, and with hard links counted once.
    pub async fn needed_bytes(&mut self, snapshot: &str, path: &str) -> Result<u64> {
        let patch =
            Patch { snapshot: snapshot.to_owned(), path: path.to_owned(), ..Patch::default() };
        Ok(self.compare(&patch, None, &[]).await?.bytes)
    }

    /// Returns the entries that `patch` lacks to turn `volume` into its state, apart from `keep`.
    pub(crate) async fn compare(
        &mut self,
        patch: &Patch,
        volume: Option<&Path>,
        keep: &[String],
    ) -> Result<Difference> {
        let (patch, volume, keep) = (patch.clone(), volume.map(Path::to_owned), keep.to_vec());
        self.call(&Request::Compare { patch, volume, keep }, Streams::default()).await
    }

    /// Like [`Self::salvage`], for the `wanted` entries and the `tree` of a patch.
    pub(crate) async fn add_to_patch(
        &mut self,
        patch: &Patch,
        wanted: Changes,
        tree: &Path,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<Salvaged> {
        let Patch { snapshot, path, changes: known, .. } = patch.clone();
        let request = Request::AddToPatch {
            snapshot,
            path,
            tree: tree.to_owned(),
            addition: Addition { wanted, known },
        };
        self.call(&request, Streams { progress: Some(&mut progress), ..Streams::default() }).await
    }

    /// Counts the files that an item has lost since its copy `before`, which follows `earlier`.
    pub(crate) async fn census(
        &mut self,
        after: &Item,
        before: &Item,
        earlier: Option<&Item>,
    ) -> Result<Option<Census>> {
        let boxed = |item: &Item| Box::new(item.clone());
        let request = Request::Census {
            after: boxed(after),
            before: boxed(before),
            earlier: earlier.map(boxed),
        };
        self.call(&request, Streams::default()).await
    }

    /// Returns the entries of the directory `path` of a snapshot, or the file `path` itself.
    pub async fn list_files(&mut self, snapshot: &str, path: &str) -> Result<Vec<FileEntry>> {
        let request = Request::ListFiles { snapshot: snapshot.to_owned(), path: path.to_owned() };
        self.call(&request, Streams::default()).await
    }

    pub(crate) async fn list_page(
        &mut self,
        at: ItemPath,
        after: String,
    ) -> Result<stead_view::DataListing> {
        self.call(&Request::ListPage { at, after }, Streams::default()).await
    }

    /// Like [`Self::dump`], and writes a directory as a tar archive.
    pub(crate) async fn export(
        &mut self,
        at: ItemPath,
        output: &mut (impl AsyncWrite + Unpin + Send),
    ) -> Result<()> {
        self.call(&Request::Export(at), Streams { output: Some(output), ..Streams::default() })
            .await
    }

    pub(crate) async fn roots(&mut self, snapshots: Vec<String>) -> Result<Roots> {
        self.call(&Request::Roots { snapshots }, Streams::default()).await
    }

    /// Reads all data, and removes the damaged parts. A replaced snapshot stays readable under its
    /// old ID. The caller must ensure that no backup or prune is running.
    pub async fn repair(&mut self, mut progress: impl FnMut(Progress) + Send) -> Result<Repaired> {
        let streams = Streams { progress: Some(&mut progress), ..Streams::default() };
        self.call(&Request::Repair, streams).await
    }

    /// Deletes snapshots in the given order, but not their data. Missing snapshots are ignored.
    pub async fn forget(&mut self, snapshots: &[String]) -> Result<()> {
        self.call(&Request::Forget { snapshots: snapshots.to_vec() }, Streams::default()).await
    }

    /// Marks the data that no snapshot uses, and deletes the data whose mark is old enough.
    pub async fn prune(
        &mut self,
        options: Prune,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<Pruned> {
        let streams = Streams { progress: Some(&mut progress), ..Streams::default() };
        self.call(&Request::Prune(options), streams).await
    }

    /// Verifies the structure of all snapshots, and a random `percent` of the data, at least 64 MiB.
    pub async fn check(
        &mut self,
        percent: u8,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<Checked> {
        let streams = Streams { progress: Some(&mut progress), ..Streams::default() };
        self.call(&Request::Check { percent }, streams).await
    }

    /// Stops the worker, and waits for it to exit.
    pub async fn close(mut self) {
        let Some(mut process) = self.process.take() else { return };
        if send(&mut process.stdin, &Request::Close).await.is_ok() {
            // The worker is killed if it does not exit.
            drop(timeout(EXIT_TIMEOUT, process.child.wait()).await);
        }
    }

    async fn call<T: DeserializeOwned>(
        &mut self,
        request: &(impl Serialize + Sync),
        streams: Streams<'_>,
    ) -> Result<T> {
        let line = encode(request).map_err(|error| EngineError::new(Failure::Invalid, error))?;
        let mut process =
            self.process.take().ok_or_else(|| stopped("an earlier request ended it"))?;
        let sent = async {
            process.stdin.write_all(&line).await?;
            match streams.input {
                Some(input) => send_stream(&mut process.stdin, input).await,
                None => Ok(()),
            }
        };
        // A worker that has closed its stdin may still have reported the reason.
        drop(sent.await);
        let Some(response) = receive(&mut process.stdout, streams.output, streams.progress).await?
        else {
            return Err(explain_exit(process, self.memory_limit_mb).await);
        };
        self.process = Some(process);
        stead_sys::json::from_value(response?).map_err(stopped)
    }
}

fn spawn(options: &Options) -> io::Result<Process> {
    let mut worker = command(&options.program);
    worker.arg0("stead").arg(VERB).arg(options.memory_limit_mb.to_string());
    worker.envs(INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    // Trees store times with an offset, so another time zone would change every tree.
    worker.env("TZ", "UTC0").env("RAYON_NUM_THREADS", "4").env("MALLOC_ARENA_MAX", "2");
    worker.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = Command::from(worker).kill_on_drop(true).spawn()?;
    let (stdin, stdout) =
        child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    Ok(Process { child, stdin, stdout: BufReader::new(stdout) })
}

fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}

async fn send(stdin: &mut ChildStdin, message: &(impl Serialize + Sync)) -> io::Result<()> {
    stdin.write_all(&encode(message)?).await
}

/// The worker sends no event before the stream's end, so its stdout cannot fill meanwhile.
async fn send_stream(
    stdin: &mut ChildStdin,
    input: &mut (dyn AsyncRead + Unpin + Send),
) -> io::Result<()> {
    let mut buffer = vec![0; STREAM_BUFFER_BYTES];
    loop {
        match input.read(&mut buffer).await {
            Ok(0) => return send(stdin, &Input::End).await,
            Ok(length) => {
                send(stdin, &Input::Data(length as u64)).await?;
                stdin.write_all(&buffer[..length]).await?;
            }
            Err(error) => return send(stdin, &Input::Abort(error.to_string())).await,
        }
    }
}

/// Returns the worker's response, or `None` if it exited. Fails if `output` does.
async fn receive(
    stdout: &mut BufReader<ChildStdout>,
    mut output: Option<&mut (dyn AsyncWrite + Unpin + Send)>,
    mut progress: Option<&mut (dyn FnMut(Progress) + Send)>,
) -> Result<Option<Result<serde_json::Value>>> {
    let write_error = |error: io::Error| EngineError::local("write the restored file", error);
    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        let read = stdout.read_until(b'\n', &mut buffer).await;
        match read.ok().and_then(|_| stead_sys::json::from_slice(&buffer).ok()) {
            None => return Ok(None),
            Some(Event::Failed(error)) => return Ok(Some(Err(error))),
            Some(Event::Progress(now)) => {
                if let Some(report) = &mut progress {
                    report(now);
                }
            }
            Some(Event::Data(length)) => {
                buffer.resize(length, 0);
                if stdout.read_exact(&mut buffer).await.is_err() {
                    return Ok(None);
                }
                if let Some(output) = &mut output {
                    output.write_all(&buffer).await.map_err(write_error)?;
                }
            }
            Some(Event::Done(value)) => {
                if let Some(output) = &mut output {
                    output.flush().await.map_err(write_error)?;
                }
                return Ok(Some(Ok(value)));
            }
        }
    }
}

async fn explain_exit(process: Process, memory_limit_mb: u64) -> EngineError {
    let Process { mut child, stdin, .. } = process;
    drop(stdin);
    let status = timeout(EXIT_TIMEOUT, child.wait()).await;
    let mut text = Vec::with_capacity(MAX_STDERR_BYTES);
    if let Some(stderr) = &mut child.stderr {
        // One read, because a child of the worker may hold the pipe open.
        drop(timeout(Duration::from_secs(1), stderr.read_buf(&mut text)).await);
    }
    let text = String::from_utf8_lossy(&text);
    match status {
        _ if super::limits::is_out_of_memory(&text) => EngineError::out_of_memory(memory_limit_mb),
        Ok(Ok(status)) if status.signal() == Some(9) => stopped("it was killed")
            .with_hint("earlier backups are intact; check the kernel's log for a lack of memory"),
        Ok(Ok(status)) => stopped(format!("{status} {text}")),
        _ => stopped("it sent an invalid response"),
    }
}

fn stopped(reason: impl fmt::Display) -> EngineError {
    EngineError::new(Failure::Other, format!("the backup worker stopped: {reason}"))
}
