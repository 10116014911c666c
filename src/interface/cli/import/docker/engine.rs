//! A client of the local Docker's API.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Method;
use serde_json::Value;
use tokio::sync::mpsc::Sender;

use super::container::{Container, items, text};
use crate::client::{Client, ClientConfig, ClientError, RequestBody, streamed};
use crate::connection;
use crate::exit::Failure;

/// Timeout of a query. A stop takes as long as its container's grace period.
const QUERY_TIMEOUT: Duration = Duration::from_mins(5);

/// Requests name no API version, which selects the daemon's own. Only stable fields are read.
pub(super) struct Docker(Client);

fn failure(error: &ClientError) -> Failure {
    if let ClientError::Status { body, .. } = error {
        let json: Value = serde_json::from_str(body).unwrap_or_default();
        return Failure::new(format!("Docker: {}", json["message"].as_str().unwrap_or(body)));
    }
    Failure::with_context("failed to reach Docker", error)
        .hint("start Docker, and run this command as root; DOCKER_HOST selects another socket")
}

impl Docker {
    pub(super) fn new() -> Result<Self, Failure> {
        let host = connection::variable("DOCKER_HOST");
        let host = host.as_deref().unwrap_or("unix:///var/run/docker.sock");
        let address = host.replacen("tcp://", "http://", 1);
        let is_plain = address.starts_with("unix://") || address.starts_with("http://");
        if !is_plain || !connection::is_private(&address) {
            return Err(Failure::new(format!(
                "invalid DOCKER_HOST `{host}`: expected unix:///PATH, or tcp:// on loopback"
            ))
            .hint("run this command on Docker's host"));
        }
        let client = Client::new(ClientConfig { address, ..ClientConfig::default() });
        Ok(Self(client.with_header("Content-Type", "application/json".to_owned())))
    }

    /// Reads an object. Returns null if it does not exist.
    pub(super) async fn get(&self, path: &str) -> Result<Value, Failure> {
        match tokio::time::timeout(QUERY_TIMEOUT, self.0.get_json(path, &[])).await {
            Ok(Err(ClientError::Status { status: 404, .. })) => Ok(Value::Null),
            Ok(result) => result.map_err(|error| failure(&error)),
            Err(_) => Err(Failure::new(format!("Docker did not respond to GET {path}"))),
        }
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<(), Failure> {
        let body = (!body.is_null()).then(|| Bytes::from(body.to_string()));
        match self.0.send(Method::POST, path, &[], body).await {
            Ok(_) | Err(ClientError::Status { status: 304, .. }) => Ok(()),
            Err(error) => Err(failure(&error)),
        }
    }

    pub(super) async fn remove_network(&self, id: &str) -> Result<(), Failure> {
        let removed = self.0.send(Method::DELETE, &format!("/networks/{id}"), &[], None).await;
        removed.map(drop).map_err(|error| failure(&error))
    }

    pub(super) async fn container(&self, id: &str) -> Result<Option<Container>, Failure> {
        let json = self.get(&format!("/containers/{id}/json")).await?;
        Ok((!json.is_null()).then_some(Container { json, image: Value::Null }))
    }

    /// Returns all containers with their images, by replica number and name.
    pub(super) async fn containers(&self) -> Result<Vec<Container>, Failure> {
        let mut all = Vec::new();
        for listed in items(&self.get("/containers/json?all=1").await?) {
            if let Some(mut container) = self.container(text(&listed["Id"])).await? {
                container.image = self.image(text(&container.json["Image"])).await?;
                all.push(container);
            }
        }
        all.sort_by_key(|it| {
            (it.label("container-number").parse::<u64>().ok(), it.name().to_owned())
        });
        Ok(all)
    }

    pub(super) async fn image(&self, name: &str) -> Result<Value, Failure> {
        self.get(&format!("/images/{name}/json")).await
    }

    /// Returns the disk space of an image. The containerd store reports the compressed `Size`.
    pub(super) async fn unpacked_size(&self, image: &Value) -> u64 {
        let size = |object: &Value| object["Size"].as_u64().unwrap_or(0);
        let history = self.get(&format!("/images/{}/history", text(&image["Id"]))).await;
        size(image).max(items(&history.unwrap_or_default()).iter().map(size).sum())
    }

    /// Streams the archive of an image.
    pub(super) async fn save(&self, id: &str) -> Result<RequestBody, Failure> {
        let body = self.0.stream(&format!("/images/{id}/get"), &[]).await;
        let body = body.map_err(|error| failure(&error))?;
        Ok(streamed(futures::stream::try_unfold(body, |mut body| async move {
            let chunk = body.next().await.map_err(std::io::Error::other)?;
            Ok(chunk.map(|chunk| (chunk, body)))
        })))
    }

    /// Returns the output of `docker diff`.
    pub(super) async fn changes(&self, id: &str) -> Result<Value, Failure> {
        self.get(&format!("/containers/{id}/changes")).await
    }

    /// Sends the archive of a container's files, without its mounts, until the receiver is dropped.
    pub(super) async fn export(&self, id: &str, chunks: Sender<Bytes>) -> Result<(), Failure> {
        let body = self.0.stream(&format!("/containers/{id}/export"), &[]).await;
        let mut body = body.map_err(|error| failure(&error))?;
        while let Some(chunk) = body.next().await.map_err(|error| failure(&error))? {
            if chunks.send(chunk).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Resolves the symlinks of a path in a container.
    pub(super) async fn resolve(&self, id: &str, path: &str) -> Result<PathBuf, Failure> {
        let (route, mut resolved) = (format!("/containers/{id}/archive"), PathBuf::from("/"));
        for name in Path::new(path).iter().filter(|name| *name != "/") {
            resolved.push(name);
            let current = resolved.display().to_string();
            let headers = self.0.head(&route, &[("path", &current)]).await;
            let headers = headers.map_err(|error| failure(&error))?;
            let stat = headers.get("x-docker-container-path-stat");
            let stat = stat.and_then(|it| STANDARD.decode(it).ok()).unwrap_or_default();
            let stat: Value = serde_json::from_slice(&stat).unwrap_or_default();
            if !text(&stat["linkTarget"]).is_empty() {
                resolved = text(&stat["linkTarget"]).into();
            }
        }
        Ok(resolved)
    }
}
