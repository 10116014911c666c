//! Sends a build to its node, and prints the progress.

use std::collections::VecDeque;
use std::path::PathBuf;

use stead_api_client::v1;
use stead_builder::{Event, Request, Secret, upload};

use super::Builds;
use crate::client::{BodyStream, ClientError, buffered, streamed};
use crate::exit::Failure;
use crate::request::failed;
use crate::{connection, output};

const CONTEXT: &str = "Error building";
/// Lines of a quiet build that are printed if it fails.
const QUIET_LINES: usize = 40;

/// Returns the file that `docker login` writes.
fn docker_config() -> Option<Secret> {
    let home = || connection::variable("HOME").map(|home| PathBuf::from(home).join(".docker"));
    let dir = connection::variable("DOCKER_CONFIG").map(PathBuf::from).or_else(home)?;
    Some(Secret(stead_sys::text_file::read(dir.join("config.json")).ok()?.into()))
}

impl Builds<'_> {
    pub(super) async fn send(self, mut request: Request, is_quiet: bool) -> Result<(), Failure> {
        request.validate().map_err(|error| Failure::with_context(CONTEXT, &error))?;
        let keys = request.targets.iter_mut().flat_map(|target| target.ssh.values_mut());
        for path in keys.filter(|path| path.as_os_str().is_empty()) {
            *path = connection::variable("SSH_AUTH_SOCK").map(PathBuf::from).ok_or_else(|| {
                Failure::new("The build needs an SSH agent, and SSH_AUTH_SOCK is not set")
                    .hint("start an agent, or name a key with ID=PATH")
            })?;
        }
        if connection::is_private(&self.client.config().address) {
            request.credentials = docker_config().unwrap_or_default();
        } else if request.targets.iter().any(|target| !target.secrets.is_empty()) {
            output::note("warning: the build's secrets are sent without encryption");
        }
        let is_quiet = is_quiet || self.files.is_quiet();
        if !self.files.is_dry_run() {
            self.follow(self.start(&request).await?, is_quiet).await?;
        }
        for tag in request.targets.iter().filter_map(|it| it.tags.first()).filter(|_| !is_quiet) {
            self.files.status("Image", tag, if request.is_check { "Checked" } else { "Built" });
        }
        Ok(())
    }

    async fn start(self, request: &Request) -> Result<BodyStream, Failure> {
        let call = v1::build_images().with("node_id", self.node);
        let body = upload::without_files(request)
            .map_err(|error| Failure::with_context(CONTEXT, &error))?;
        let mut sent = self.client.upload(&call, buffered(body)).await;
        if matches!(sent, Err(ClientError::Status { status: 409, .. })) {
            let body = streamed(upload::with_files(request.clone()));
            sent = self.client.upload(&call, body).await;
            if let Err(error @ ClientError::Connect { .. }) = &sent {
                return Err(Failure::with_context("Error uploading the context", error)
                    .hint("list large and unreadable files in `.dockerignore`"));
            }
        }
        sent.map_err(|error| {
            let hint = match error {
                ClientError::Status { status: 403, .. } => "a build needs a management token",
                ClientError::Status { status: 404 | 405, .. } => {
                    "a build needs newer agents than 0.2.0"
                }
                _ => return failed(CONTEXT)(error),
            };
            failed(CONTEXT)(error).hint(hint)
        })
    }

    async fn follow(self, mut events: BodyStream, is_quiet: bool) -> Result<(), Failure> {
        let (mut pending, mut hidden) = (Vec::new(), VecDeque::new());
        while let Some(chunk) = events.next().await.map_err(failed(CONTEXT))? {
            pending.extend_from_slice(&chunk);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let event = stead_sys::json::from_slice(pending.drain(..=end).as_slice());
                match event {
                    Ok(Event::Building(name)) if !is_quiet => {
                        self.files.status("Image", &name, "Building");
                    }
                    Ok(Event::Output(line)) if is_quiet => {
                        hidden.push_back(line);
                        hidden.drain(..hidden.len().saturating_sub(QUIET_LINES));
                    }
                    Ok(Event::Output(line)) if self.files.progress() == "json" => {
                        output::line(serde_json::json!({ "text": line }).to_string());
                    }
                    Ok(Event::Output(line)) => output::line(line),
                    Ok(Event::Done(_)) => return Ok(()),
                    Ok(Event::Error(text)) => {
                        hidden.into_iter().for_each(output::note);
                        return Err(Failure::new(format!("Error: {text}")));
                    }
                    // An empty line is a heartbeat.
                    Ok(_) | Err(_) => {}
                }
            }
        }
        Err(Failure::new(format!("{CONTEXT}: the node closed the connection")))
    }
}
