//! Implements the node API (`/v1/client/*`) on the client in this process.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use serde_json::{Value, json};
use stead_client::Local as Node;
use stead_driver::logs::Stream;
use stead_driver::logs::follow::{AtEnd, Follow, Origin as LogOrigin};
use stead_driver::{ExecEvent, ExecRequest as DriverRequest, TerminalSize};
use stead_http::image_api::Images;
use stead_http::node_api::{
    AllocRequest, ExecInput, ExecOutput, ExecRequest, ExecSession, FileInfo, Local, LocalResult,
    NodeApiError, NodeRequest, Origin, Piece, Pieces, ReadRequest,
};
use stead_model::gauge::Gauge;
use stead_model::{AllocId, NodeId};
use stead_sys::error::Kind;
use stead_sys::inotify::{Wanted, Watch};
use stead_sys::tasks::{Tasks, blocking};
use tokio::sync::mpsc;

use super::images::OwnImages;

/// Bytes per file read.
const PIECE: usize = 64 * 1024;

/// Node API of the local client.
#[derive(Debug, Clone)]
pub(crate) struct OwnNode {
    pub(crate) node: Node,
    /// `None` on a node without an image store.
    pub(crate) images: Option<OwnImages>,
    /// Owns the exec sessions.
    pub(crate) tasks: Tasks,
    /// False when `disable_remote_exec` is set.
    allows_exec: bool,
}

fn broken(what: &str, error: &std::io::Error) -> NodeApiError {
    NodeApiError { kind: Kind::Internal, text: format!("failed to {what}: {error}") }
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

fn json<T: serde::Serialize>(value: &T) -> LocalResult<Value> {
    serde_json::to_value(value)
        .map_err(|error| NodeApiError { kind: Kind::Internal, text: error.to_string() })
}

impl OwnNode {
    pub(crate) fn new(node: Node, tasks: Tasks, allows_exec: bool) -> Self {
        let store = node.images().cloned();
        let images = store.map(|store| OwnImages { node: node.clone(), store });
        Self { node, images, tasks, allows_exec }
    }

    /// Fails with the message `missing` if the allocation has no such task.
    fn check_task(&self, alloc: &AllocId, task: &str, missing: String) -> LocalResult<()> {
        let tasks = self.node.tasks(alloc.as_str())?;
        if tasks.iter().any(|name| name == task) {
            return Ok(());
        }
        Err(NodeApiError { kind: Kind::NotFound, text: missing })
    }

    async fn about_alloc(&self, id: &AllocId, request: AllocRequest) -> LocalResult<Value> {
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

    async fn about_itself(&self, request: NodeRequest) -> LocalResult<Value> {
        match request {
            NodeRequest::Stats => json(&self.node.host_stats().await?),
            NodeRequest::Metadata(change) => {
                let (all, meta) = self.node.change_meta(change).await?;
                Ok(json!({ "Meta": all, "Dynamic": meta.dynamic(), "Static": meta.configured }))
            }
            NodeRequest::Collect => json(&self.node.collect_all().await),
        }
    }

    async fn open(&self, alloc: &AllocId, request: ReadRequest) -> LocalResult<Pieces> {
        match request {
            ReadRequest::File { path, offset, limit } => {
                let opened = self.node.open(alloc.as_str(), &path).await?;
                let file = Arc::new(opened.file);
                let (at, left) = (offset, limit);
                Ok(Reading { file, name: path, at, left, following: None }.pieces())
            }
            ReadRequest::Stream { path, origin, follow } => {
                let opened = self.node.open(alloc.as_str(), &path).await?;
                let size = u64::try_from(opened.info.size).unwrap_or(0);
                let at = match origin {
                    Origin::Start(offset) => offset,
                    Origin::End(offset) => size - offset.min(size),
                };
                let watch = follow.then(|| watch(&opened.file)).transpose();
                let watch = watch.map_err(|error| broken("watch the file", &error))?;
                let following = watch.map(|watch| Following {
                    node: self.node.clone(),
                    alloc: alloc.clone(),
                    watch,
                    is_stirred: false,
                });
                let file = Arc::new(opened.file);
                Ok(Reading { file, name: path, at, left: None, following }.pieces())
            }
            ReadRequest::Log { task, stderr, origin, follow } => {
                let stream = if stderr { Stream::Stderr } else { Stream::Stdout };
                self.open_log(alloc, &task, (stream, origin), follow).await
            }
        }
    }

    async fn open_log(
        &self,
        alloc: &AllocId,
        task: &str,
        (stream, origin): (Stream, Origin),
        follow: bool,
    ) -> LocalResult<Pieces> {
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
        let log = Follow::open(&dir, task, stream, origin, at_end)
            .await
            .map_err(|error| broken(&format!("open the log of task {task} in alloc {alloc}"), &error))?;
        let pieces = futures::stream::try_unfold(log, |log: Follow| async move {
            let next = log.next().await.map_err(|error| broken("read the log", &error))?;
            Ok(next.map(|(piece, log)| {
                let data = Bytes::from(piece.data);
                let file = format!("alloc/logs/{}", piece.file);
                (Piece { file, offset: piece.offset, data, event: String::new() }, log)
            }))
        });
        Ok(pieces.boxed())
    }

    async fn open_exec(&self, alloc: &AllocId, request: ExecRequest) -> LocalResult<ExecSession> {
        self.check_task(alloc, &request.task, "task not found".to_owned())?;
        if !self.allows_exec {
            let text = "exec is disabled on this node (`client { disable_remote_exec = true }`)";
            return Err(NodeApiError { kind: Kind::Denied, text: text.to_owned() });
        }
        let size = request.tty.then_some(TerminalSize { width: 80, height: 24 });
        let wanted = DriverRequest {
            command: request.command,
            tty: request.tty,
            size,
            ..DriverRequest::default()
        };
        let session = self.node.exec(alloc.as_str(), &request.task, &wanted).await?;
        let (input, mut told) = mpsc::channel(16);
        let (tell, output) = mpsc::channel(16);
        let (mut to_task, mut from_task) = (session.input, session.output);
        let stop = self.tasks.stop_token();
        self.tasks.spawn("exec", async move {
            let pass_input = async move {
                while let Some(input) = told.recv().await {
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
                drop((told, to_task));
                std::future::pending::<()>().await;
            };
            let pass_output = async {
                while let Some(event) = from_task.next().await {
                    let output = match event {
                        ExecEvent::Stdout(bytes) => ExecOutput::Stdout(bytes.into()),
                        ExecEvent::Stderr(bytes) => ExecOutput::Stderr(bytes.into()),
                        ExecEvent::Exited(code) => ExecOutput::Exited(code),
                    };
                    if tell.send(Ok(output)).await.is_err() {
                        break;
                    }
                }
            };
            // Any branch drops both halves, which kills the command.
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                // The caller disconnected.
                () = tell.closed() => {}
                () = pass_output => {}
                () = pass_input => {}
            }
        });
        Ok(ExecSession { input, output })
    }
}

/// Streams a file in chunks.
struct Reading {
    file: Arc<File>,
    name: String,
    at: u64,
    /// Remaining byte limit.
    left: Option<u64>,
    /// `None` stops the stream at the end of the file.
    following: Option<Following>,
}

/// State for following a file past its end.
struct Following {
    node: Node,
    alloc: AllocId,
    watch: Watch,
    /// Set after an inotify event. The rest of the file is read before checking whether it was
    /// replaced.
    is_stirred: bool,
}

/// Time a file may be missing while it is being replaced.
const REPLACED: Duration = Duration::from_millis(250);

impl Reading {
    fn pieces(self) -> Pieces {
        futures::stream::try_unfold(self, Self::next).boxed()
    }

    async fn next(mut self) -> LocalResult<Option<(Piece, Self)>> {
        let wanted =
            self.left.map_or(PIECE, |left| PIECE.min(usize::try_from(left).unwrap_or(PIECE)));
        loop {
            let (file, at) = (Arc::clone(&self.file), self.at);
            let read = blocking(move || {
                let mut data = vec![0; wanted];
                let count = file.read_at(&mut data, at)?;
                data.truncate(count);
                Ok(data)
            });
            let data = read.await.map_err(|error| broken("read the file", &error))?;
            if !data.is_empty() {
                self.at += data.len() as u64;
                self.left = self.left.map(|left| left - data.len() as u64);
                let (file, data) = (self.name.clone(), data.into());
                let piece = Piece { file, offset: self.at, data, event: String::new() };
                return Ok(Some((piece, self)));
            }
            let Some(following) = &mut self.following else { return Ok(None) };
            following.is_stirred = !following.is_stirred;
            if following.is_stirred {
                let seen = following.watch.changed().await;
                seen.map_err(|error| broken("watch the file", &error))?;
                continue;
            }
            if let Some(event) = self.look_again().await? {
                let (file, event) = (self.name.clone(), event.to_owned());
                return Ok(Some((
                    Piece { file, offset: self.at, data: Bytes::new(), event },
                    self,
                )));
            }
        }
    }

    /// Reopens the path to detect deletion, truncation or replacement. Returns the file event to
    /// send, if any.
    async fn look_again(&mut self) -> LocalResult<Option<&'static str>> {
        let Some(Following { node, alloc, .. }) = &self.following else { return Ok(None) };
        let mut opened = node.open(alloc.as_str(), &self.name).await;
        if opened.is_err() {
            tokio::time::sleep(REPLACED).await;
            opened = node.open(alloc.as_str(), &self.name).await;
        }
        let Ok(opened) = opened.map(|opened| opened.file) else {
            self.following = None;
            return Ok(Some("file deleted"));
        };
        let failed = |error: std::io::Error| broken("stat the file", &error);
        let (now, before) =
            (opened.metadata().map_err(failed)?, self.file.metadata().map_err(failed)?);
        if now.ino() == before.ino() && now.len() >= self.at {
            return Ok(None);
        }
        let watch = watch(&opened).map_err(|error| broken("watch the file", &error))?;
        self.following = self.following.take().map(|following| Following { watch, ..following });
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

impl Local for OwnNode {
    fn is(&self, node: &NodeId) -> bool {
        self.node.node().id == *node
    }

    fn has(&self, alloc: &AllocId) -> bool {
        self.node.alloc(alloc.as_str()).is_ok()
    }

    fn alloc(&self, id: AllocId, request: AllocRequest) -> BoxFuture<'_, LocalResult<Value>> {
        async move { self.about_alloc(&id, request).await }.boxed()
    }

    fn node(&self, request: NodeRequest) -> BoxFuture<'_, LocalResult<Value>> {
        self.about_itself(request).boxed()
    }

    fn read(&self, alloc: AllocId, request: ReadRequest) -> BoxFuture<'_, LocalResult<Pieces>> {
        async move { self.open(&alloc, request).await }.boxed()
    }

    fn exec(
        &self,
        alloc: AllocId,
        request: ExecRequest,
    ) -> BoxFuture<'_, LocalResult<ExecSession>> {
        async move { self.open_exec(&alloc, request).await }.boxed()
    }

    fn gauges(&self) -> BoxFuture<'_, LocalResult<Vec<Gauge>>> {
        async move { Ok(self.node.gauges().await?) }.boxed()
    }

    fn images(&self) -> LocalResult<&dyn Images> {
        let images = self.images.as_ref().map(|images| -> &dyn Images { images });
        images.ok_or_else(|| NodeApiError {
            kind: Kind::NotFound,
            text: "this node has no image store".to_owned(),
        })
    }
}
