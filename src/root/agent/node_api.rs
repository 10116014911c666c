//! Implements the node API (`/v1/client/*`) on the client in this process.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use serde_json::{Value, json};
use stead_builder::Builder;
use stead_client::history::{Selection, Window};
use stead_client::logs::{self, LogWatcher};
use stead_client::{ClientConfig, ClientEndpoint as Node};
use stead_driver::logs::follow::{AtEnd, Follow, Origin as LogOrigin};
use stead_driver::logs::{Stream, merged, times};
use stead_driver::{ExecEvent, ExecOptions, ExecRequest as DriverRequest, Operation, TerminalSize};
use stead_http::image_api::{Archive, ImageApi};
use stead_http::node_api::{
    AllocRequest, ExecInput, ExecOutput, ExecRequest, ExecSession, FileChunk, FileInfo, FileStream,
    HistoryRequest, HistorySubject, LinesRequest, LogLine, LogLines, NodeApi, NodeApiError,
    NodeApiResult, NodeRequest, Origin, ReadRequest,
};
use stead_model::gauge::Gauge;
use stead_model::{AllocId, Allocation, NodeId};
use stead_sys::error::ErrorKind;
use stead_sys::inotify::{Wanted, Watch};
use stead_sys::tasks::{TaskSet, blocking};
use tokio::sync::mpsc;

use super::images::LocalImageApi;

/// Bytes per file read.
const CHUNK_BYTES: usize = 64 * 1024;

/// Node API of the local client.
#[derive(Debug, Clone)]
pub(crate) struct LocalNodeApi {
    pub(crate) node: Node,
    /// `None` on a node without an image store.
    pub(crate) images: Option<LocalImageApi>,
    /// Owns the exec sessions.
    pub(crate) tasks: TaskSet,
    /// False when `disable_remote_exec` is set.
    allows_exec: bool,
    /// `None` on a node that runs no containers.
    builder: Option<Arc<Builder>>,
    /// Starts with the first follower of a merged log.
    log_watcher: OnceLock<Arc<LogWatcher>>,
}

fn io_error(action: &str, error: &std::io::Error) -> NodeApiError {
    NodeApiError { kind: ErrorKind::Internal, text: format!("failed to {action}: {error}") }
}

fn info(file: stead_client::endpoint::FileInfo) -> FileInfo {
    FileInfo {
        name: file.name,
        is_dir: file.is_dir,
        size: u64::try_from(file.size).unwrap_or(0),
        file_mode: file.mode,
        mod_time: file.mod_time.rfc3339(),
        content_type: file.content_type.unwrap_or_default(),
    }
}

fn json<T: serde::Serialize>(value: &T) -> NodeApiResult<Value> {
    serde_json::to_value(value)
        .map_err(|error| NodeApiError { kind: ErrorKind::Internal, text: error.to_string() })
}

impl LocalNodeApi {
    pub(crate) fn new(node: Node, tasks: TaskSet, config: Option<&ClientConfig>) -> Self {
        let allows_exec = config.is_none_or(|config| config.allows_exec);
        let builder = config.and_then(|config| super::images::builder(&node, config, &tasks));
        let store = node.images().cloned();
        let images = store.map(|store| LocalImageApi { node: node.clone(), store });
        Self { node, images, tasks, allows_exec, builder, log_watcher: OnceLock::new() }
    }

    /// Fails with the message `missing` if the allocation has no such task.
    fn check_task(&self, alloc: &AllocId, task: &str, missing: String) -> NodeApiResult<()> {
        let tasks = self.node.tasks(alloc.as_str())?;
        if tasks.iter().any(|name| name == task) {
            return Ok(());
        }
        Err(NodeApiError { kind: ErrorKind::NotFound, text: missing })
    }

    async fn handle_alloc_request(
        &self,
        id: &AllocId,
        request: AllocRequest,
    ) -> NodeApiResult<Value> {
        let (node, id) = (&self.node, id.as_str());
        match request {
            AllocRequest::Ls { path } => {
                let files = node.list(id, &path).await?;
                json(&files.into_iter().map(info).collect::<Vec<_>>())
            }
            AllocRequest::Stat { path } => json(&info(node.stat(id, &path).await?)),
            AllocRequest::Stats { task } => json(&node.stats(id, task.as_deref()).await?),
            AllocRequest::Checks => json(&*node.checks(id)?),
            AllocRequest::Restart { task } => json(&node.restart(id, task.as_deref()).await?),
            AllocRequest::RestartAll => json(&node.restart_all(id).await?),
            AllocRequest::Signal { task, signal } => {
                json(&node.signal(id, task.as_deref(), &signal).await?)
            }
            AllocRequest::Collect => json(&node.collect(id).await?),
        }
    }

    async fn handle_node_request(&self, request: NodeRequest) -> NodeApiResult<Value> {
        match request {
            NodeRequest::Stats => json(&self.node.host_stats().await?),
            NodeRequest::Metadata(change) => {
                let (all, meta) = self.node.change_meta(change).await?;
                Ok(json!({ "Meta": all, "Dynamic": meta.dynamic(), "Static": meta.configured }))
            }
            NodeRequest::Collect => json(&self.node.collect_all().await),
        }
    }

    async fn open(&self, alloc: &AllocId, request: ReadRequest) -> NodeApiResult<FileStream> {
        match request {
            ReadRequest::File { path, offset, limit } => {
                let opened = self.node.open(alloc.as_str(), &path).await?;
                let file = Arc::new(opened.file);
                let (at, remaining) = (offset, limit);
                Ok(FileReader { file, name: path, at, remaining, following: None }.chunks())
            }
            ReadRequest::Stream { path, origin, follow } => {
                let opened = self.node.open(alloc.as_str(), &path).await?;
                let size = u64::try_from(opened.info.size).unwrap_or(0);
                let at = match origin {
                    Origin::Start(offset) => offset,
                    Origin::End(offset) => size - offset.min(size),
                };
                let watch = follow.then(|| watch(&opened.file)).transpose();
                let watch = watch.map_err(|error| io_error("watch the file", &error))?;
                let following = watch.map(|watch| FollowState {
                    node: self.node.clone(),
                    alloc: alloc.clone(),
                    watch,
                    saw_event: false,
                });
                let file = Arc::new(opened.file);
                Ok(FileReader { file, name: path, at, remaining: None, following }.chunks())
            }
            ReadRequest::Log { task, stderr, origin, follow } => {
                let stream = if stderr { Stream::Stderr } else { Stream::Stdout };
                self.open_log(alloc, &task, stream, origin, follow).await
            }
        }
    }

    async fn open_log(
        &self,
        alloc: &AllocId,
        task: &str,
        stream: Stream,
        origin: Origin,
        follow: bool,
    ) -> NodeApiResult<FileStream> {
        self.check_task(alloc, task, format!("unknown task name \"{task}\""))?;
        let at_end = if follow {
            AtEnd::Wait(self.node.ended(alloc.as_str(), task)?.boxed())
        } else {
            AtEnd::Stop
        };
        let dir = self.node.log_dir(alloc.as_str())?;
        let origin = match origin {
            Origin::Start(offset) => LogOrigin::Start(offset),
            Origin::End(offset) => LogOrigin::End(offset),
        };
        let log = Follow::open(&dir, task, stream, origin, at_end).await.map_err(|error| {
            io_error(&format!("open the log of task {task} in alloc {alloc}"), &error)
        })?;
        let chunks = futures::stream::try_unfold(log, |log: Follow| async move {
            let next = log.next().await.map_err(|error| io_error("read the log", &error))?;
            Ok(next.map(|(chunk, log)| {
                let data = Bytes::from(chunk.data);
                let file = format!("alloc/logs/{}", chunk.file);
                (FileChunk { file, offset: chunk.offset, data, event: String::new() }, log)
            }))
        });
        Ok(chunks.boxed())
    }

    async fn open_session(
        &self,
        alloc: &AllocId,
        task: &str,
        operation: &Operation,
    ) -> NodeApiResult<ExecSession> {
        self.check_task(alloc, task, "task not found".to_owned())?;
        if !self.allows_exec {
            let text = "exec is disabled on this node (`client { disable_remote_exec = true }`)";
            return Err(NodeApiError { kind: ErrorKind::Denied, text: text.to_owned() });
        }
        let (session, permit) =
            Box::pin(self.node.session(alloc.as_str(), task, operation)).await?;
        let (input, mut input_rx) = mpsc::channel(16);
        let (output_tx, output) = mpsc::channel(16);
        let (mut to_task, mut from_task) = (session.input, session.output);
        let stop = self.tasks.stop_token();
        self.tasks.spawn("exec", async move {
            let pass_input = async move {
                while let Some(input) = input_rx.recv().await {
                    let passed = match input {
                        ExecInput::Stdin(bytes) => to_task.write(&bytes).await,
                        ExecInput::Close => to_task.close().await,
                        ExecInput::Resize { width, height } => {
                            to_task.resize(TerminalSize { width, height }).await
                        }
                    };
                    if passed.is_err() {
                        break;
                    }
                }
                // Dropping the input closes the command's stdin. The output side reports the exit.
                drop((input_rx, to_task));
                std::future::pending::<()>().await;
            };
            let pass_output = async {
                while let Some(event) = from_task.next().await {
                    let output = match event {
                        ExecEvent::Stdout(bytes) => ExecOutput::Stdout(bytes.into()),
                        ExecEvent::Stderr(bytes) => ExecOutput::Stderr(bytes.into()),
                        ExecEvent::Exited(code) => ExecOutput::Exited(code),
                    };
                    if output_tx.send(Ok(output)).await.is_err() {
                        break;
                    }
                }
            };
            // Any branch drops both halves, which kills the command.
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                // The caller disconnected.
                () = output_tx.closed() => {}
                () = pass_output => {}
                () = pass_input => {}
            }
            drop(permit);
        });
        Ok(ExecSession { input, output })
    }
}

/// Streams a file in chunks.
struct FileReader {
    file: Arc<File>,
    name: String,
    at: u64,
    /// Remaining byte limit.
    remaining: Option<u64>,
    /// `None` stops the stream at the end of the file.
    following: Option<FollowState>,
}

/// State for following a file past its end.
struct FollowState {
    node: Node,
    alloc: AllocId,
    watch: Watch,
    /// Set after an inotify event. The rest of the file is read before checking whether it was
    /// replaced.
    saw_event: bool,
}

/// Time a file may be missing while it is being replaced.
const REPLACE_GRACE: Duration = Duration::from_millis(250);

impl FileReader {
    fn chunks(self) -> FileStream {
        futures::stream::try_unfold(self, Self::next).boxed()
    }

    async fn next(mut self) -> NodeApiResult<Option<(FileChunk, Self)>> {
        let wanted = self.remaining.map_or(CHUNK_BYTES, |remaining| {
            CHUNK_BYTES.min(usize::try_from(remaining).unwrap_or(CHUNK_BYTES))
        });
        loop {
            let (file, at) = (Arc::clone(&self.file), self.at);
            let read = blocking(move || {
                let mut data = vec![0; wanted];
                let count = file.read_at(&mut data, at)?;
                data.truncate(count);
                Ok(data)
            });
            let data = read.await.map_err(|error| io_error("read the file", &error))?;
            if !data.is_empty() {
                self.at += data.len() as u64;
                self.remaining = self.remaining.map(|remaining| remaining - data.len() as u64);
                let (file, data) = (self.name.clone(), data.into());
                let chunk = FileChunk { file, offset: self.at, data, event: String::new() };
                return Ok(Some((chunk, self)));
            }
            let Some(following) = &mut self.following else { return Ok(None) };
            following.saw_event = !following.saw_event;
            if following.saw_event {
                let seen = following.watch.changed().await;
                seen.map_err(|error| io_error("watch the file", &error))?;
                continue;
            }
            if let Some(event) = self.reopen().await? {
                let (file, event) = (self.name.clone(), event.to_owned());
                return Ok(Some((
                    FileChunk { file, offset: self.at, data: Bytes::new(), event },
                    self,
                )));
            }
        }
    }

    /// Reopens the path to detect deletion, truncation or replacement. Returns the file event to
    /// send, if any.
    async fn reopen(&mut self) -> NodeApiResult<Option<&'static str>> {
        let Some(FollowState { node, alloc, .. }) = &self.following else { return Ok(None) };
        let mut opened = node.open(alloc.as_str(), &self.name).await;
        if opened.is_err() {
            tokio::time::sleep(REPLACE_GRACE).await;
            opened = node.open(alloc.as_str(), &self.name).await;
        }
        let Ok(opened) = opened.map(|opened| opened.file) else {
            self.following = None;
            return Ok(Some("file deleted"));
        };
        let failed = |error: std::io::Error| io_error("stat the file", &error);
        let (now, before) =
            (opened.metadata().map_err(failed)?, self.file.metadata().map_err(failed)?);
        if now.ino() == before.ino() && now.len() >= self.at {
            return Ok(None);
        }
        let watch = watch(&opened).map_err(|error| io_error("watch the file", &error))?;
        self.following = self.following.take().map(|following| FollowState { watch, ..following });
        (self.file, self.at) = (Arc::new(opened), 0);
        Ok(Some("file truncated"))
    }
}

fn watch(file: &File) -> std::io::Result<Watch> {
    let watch = Watch::new()?;
    // Deleting an open file lowers its link count, which raises `IN_ATTRIB`.
    watch.add(file, Wanted::IN_MODIFY | Wanted::IN_ATTRIB | Wanted::IN_MOVE_SELF)?;
    Ok(watch)
}

impl NodeApi for LocalNodeApi {
    fn is(&self, node: &NodeId) -> bool {
        self.node.node().id == *node
    }

    fn has(&self, alloc: &AllocId) -> bool {
        self.node.alloc(alloc.as_str()).is_ok()
    }

    fn allocation(&self, id: &AllocId) -> Option<Arc<Allocation>> {
        self.node.alloc(id.as_str()).ok()
    }

    fn alloc(&self, id: AllocId, request: AllocRequest) -> BoxFuture<'_, NodeApiResult<Value>> {
        async move { self.handle_alloc_request(&id, request).await }.boxed()
    }

    fn control_container(
        &self,
        alloc: AllocId,
        request: stead_model::container::Control,
    ) -> BoxFuture<'_, NodeApiResult<()>> {
        async move { self.node.control_container(alloc.as_str(), &request).await }.boxed()
    }

    fn node(&self, request: NodeRequest) -> BoxFuture<'_, NodeApiResult<Value>> {
        self.handle_node_request(request).boxed()
    }

    fn read(
        &self,
        alloc: AllocId,
        request: ReadRequest,
    ) -> BoxFuture<'_, NodeApiResult<FileStream>> {
        async move { self.open(&alloc, request).await }.boxed()
    }

    fn log_lines(&self, alloc: &AllocId, request: LinesRequest) -> NodeApiResult<LogLines> {
        let LinesRequest { task, tail, is_tail_per_stream, since, until, follow, .. } = request;
        self.check_task(alloc, &task, format!("unknown task name \"{task}\""))?;
        let streams = vec![Stream::Stdout, Stream::Stderr];
        let selection = merged::Selection { streams, tail, since, until };
        let watcher =
            follow.then(|| &**self.log_watcher.get_or_init(|| LogWatcher::start(&self.tasks)));
        let wanted = logs::Wanted { selection, is_tail_per_stream };
        let lines = self.node.log_lines(alloc.as_str(), &task, wanted, watcher)?.map(|lines| {
            let lines = lines.map_err(|error| io_error("read the log", &error))?.into_iter();
            Ok(lines
                .map(|it| LogLine { stream: it.stream.name(), time: it.time, data: it.data })
                .collect())
        });
        Ok(lines.boxed())
    }

    fn log_times(&self, alloc: &AllocId, chunk: &FileChunk) -> BoxFuture<'static, Vec<i64>> {
        let (dir, data) = (self.node.log_dir(alloc.as_str()).ok(), chunk.data.clone());
        let name = chunk.file.rsplit('/').next().unwrap_or_default().to_owned();
        let offset = chunk.offset.saturating_sub(data.len() as u64);
        let read = move || Ok(dir.map(|dir| times::of_lines(&dir, &name, offset, &data)));
        blocking(read).map(|times| times.ok().flatten().unwrap_or_default()).boxed()
    }

    fn build(
        &self,
        upload: Archive,
    ) -> BoxFuture<'_, NodeApiResult<futures::stream::BoxStream<'static, Bytes>>> {
        async move {
            let text = "this node runs no containers, so it cannot build images".to_owned();
            let builder =
                self.builder.as_ref().ok_or(NodeApiError { kind: ErrorKind::Invalid, text })?;
            let events = builder.serve(upload).await;
            events.map_err(|error| NodeApiError {
                kind: error.kind(),
                text: stead_sys::error::chain(&error),
            })
        }
        .boxed()
    }

    fn disk_archive(
        &self,
        alloc: &AllocId,
    ) -> NodeApiResult<futures::stream::BoxStream<'static, std::io::Result<Bytes>>> {
        let chunks = self.node.disk_archive(alloc.as_str())?;
        let bytes = futures::stream::try_unfold(chunks, |mut chunks| async move {
            let chunk = chunks.recv().await;
            let chunk =
                chunk.ok_or_else(|| std::io::Error::other("the snapshot was interrupted"))??;
            Ok::<_, std::io::Error>((!chunk.is_empty()).then(|| (Bytes::from(chunk), chunks)))
        });
        Ok(bytes.boxed())
    }

    fn exec(
        &self,
        alloc: AllocId,
        request: ExecRequest,
    ) -> BoxFuture<'_, NodeApiResult<ExecSession>> {
        let ExecRequest { task, command, tty } = request;
        let size = tty.then_some(TerminalSize { width: 80, height: 24 });
        let wanted = DriverRequest { command, tty, size, ..DriverRequest::default() };
        let operation = Operation::Exec(wanted, ExecOptions::default());
        async move { self.open_session(&alloc, &task, &operation).await }.boxed()
    }

    fn session(
        &self,
        alloc: AllocId,
        task: String,
        operation: Value,
    ) -> BoxFuture<'_, NodeApiResult<ExecSession>> {
        let operation = stead_sys::json::from_value::<Operation>(operation).map_err(|error| {
            NodeApiError { kind: ErrorKind::Invalid, text: format!("invalid operation: {error}") }
        });
        async move { self.open_session(&alloc, &task, &operation?).await }.boxed()
    }

    fn task_usage(&self, alloc: AllocId, task: String) -> BoxFuture<'_, NodeApiResult<Value>> {
        async move { Ok(self.node.usage(alloc.as_str(), &task).await?) }.boxed()
    }

    fn heartbeat(&self) -> Option<(Duration, Duration)> {
        Some(self.node.heartbeat())
    }

    fn gauges(&self) -> BoxFuture<'_, NodeApiResult<Vec<Gauge>>> {
        async move { Ok(self.node.gauges().await?) }.boxed()
    }

    fn usage_history(&self, request: HistoryRequest) -> BoxFuture<'_, NodeApiResult<Value>> {
        let window = Window::new(request.end, request.range_secs, request.points);
        let selection = match request.subject {
            HistorySubject::Node => Selection::Node,
            HistorySubject::Alloc(id) => Selection::Alloc(id.as_str().to_owned()),
            HistorySubject::Job { namespace, id } => Selection::Job { namespace, id },
            HistorySubject::Summary => Selection::Summary,
        };
        async move { Ok(self.node.usage_history(selection, window).await?) }.boxed()
    }

    fn images(&self) -> NodeApiResult<&dyn ImageApi> {
        let images = self.images.as_ref().map(|images| -> &dyn ImageApi { images });
        images.ok_or_else(|| NodeApiError {
            kind: ErrorKind::NotFound,
            text: "this node has no image store".to_owned(),
        })
    }
}
