//! A client of the local Docker's API.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api::decode::{from_slice, from_value};
use stead_sys::sort::Order as _;
use tokio::sync::mpsc::Sender;

use super::Result;
use super::container::Container;
use super::inspect::{Change, Image, Listed, Network, PathStat, Rejection, Volume, Volumes};
use crate::client::{Client, ClientConfig, ClientError, RequestBody, streamed};
use crate::connection;
use crate::exit::Failure;

/// Timeout of a query. A stop takes as long as its container's grace period.
const QUERY_TIMEOUT: Duration = Duration::from_mins(5);

/// Requests name no API version, which selects the daemon's own. Only stable fields are read.
pub(super) struct Docker(Client);

fn failure(error: &ClientError) -> Failure {
    if let ClientError::Status { body, .. } = error {
        let Rejection { message } = from_slice(body.as_bytes()).unwrap_or_default();
        return Failure::new(format!("Docker: {}", message.as_ref().unwrap_or(body)));
    }
    Failure::with_context("failed to reach Docker", error)
        .hint("start Docker, and run this command as root; DOCKER_HOST selects another socket")
}

fn decode<T: DeserializeOwned>(json: Value) -> Result<T> {
    from_value(json).map_err(|it| Failure::with_context("failed to decode Docker's response", &it))
}

impl Docker {
    pub(super) fn new() -> Result<Self> {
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
        Ok(Self::at(address))
    }

    pub(super) fn at(address: String) -> Self {
        let client = Client::new(ClientConfig { address, ..ClientConfig::default() });
        Self(client.with_header("Content-Type", "application/json".to_owned()))
    }

    /// Reads an object. Returns the zero value if it does not exist.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        match tokio::time::timeout(QUERY_TIMEOUT, self.0.get_json(path, &[])).await {
            Ok(Err(ClientError::Status { status: 404, .. })) => decode(Value::Null),
            Ok(result) => decode(result.map_err(|error| failure(&error))?),
            Err(_) => Err(Failure::new(format!("Docker did not respond to GET {path}"))),
        }
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<()> {
        let body = (!body.is_null()).then(|| Bytes::from(body.to_string()));
        match self.0.send(Method::POST, path, &[], body).await {
            Ok(_) | Err(ClientError::Status { status: 304, .. }) => Ok(()),
            Err(error) => Err(failure(&error)),
        }
    }

    pub(super) async fn remove_network(&self, id: &str) -> Result<()> {
        let removed = self.0.send(Method::DELETE, &format!("/networks/{id}"), &[], None).await;
        removed.map(drop).map_err(|error| failure(&error))
    }

    pub(super) async fn container(&self, id: &str) -> Result<Option<Container>> {
        let json: Value = self.get(&format!("/containers/{id}/json")).await?;
        Ok(decode::<Option<_>>(json.clone())?.map(|it| Container { json, ..it }))
    }

    /// Returns all containers with their images, by replica number and name.
    pub(super) async fn containers(&self) -> Result<Vec<Container>> {
        let mut all = Vec::new();
        for listed in self.get::<Vec<Listed>>("/containers/json?all=1").await? {
            if let Some(mut container) = self.container(&listed.id).await? {
                container.image = self.image(&container.image_id).await?;
                all.push(container);
            }
        }
        all.order_by_key(|it| {
            (it.label("container-number").parse::<u64>().ok(), it.name().to_owned())
        });
        Ok(all)
    }

    pub(super) async fn image(&self, name: &str) -> Result<Image> {
        let json: Value = self.get(&format!("/images/{name}/json")).await?;
        Ok(Image { json: json.clone(), ..decode(json)? })
    }

    pub(super) async fn volumes(&self) -> Result<Vec<Volume>> {
        Ok(self.get::<Volumes>("/volumes").await?.volumes)
    }

    pub(super) async fn networks(&self) -> Result<Vec<Network>> {
        let all: Vec<Value> = self.get("/networks").await?;
        all.into_iter().map(|json| Ok(Network { json: json.clone(), ..decode(json)? })).collect()
    }

    /// Returns the disk space of an image. The containerd store reports the compressed `Size`.
    pub(super) async fn unpacked_size(&self, image: &Image) -> u64 {
        let size = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
        let history = self.get::<Vec<Listed>>(&format!("/images/{}/history", image.id)).await;
        size(image.size).max(history.iter().flatten().map(|it| size(it.size)).sum())
    }

    /// Streams the archive of an image.
    pub(super) async fn save(&self, id: &str) -> Result<RequestBody> {
        let body = self.0.stream(&format!("/images/{id}/get"), &[]).await;
        let body = body.map_err(|error| failure(&error))?;
        Ok(streamed(futures::stream::try_unfold(body, |mut body| async move {
            let chunk = body.next().await.map_err(std::io::Error::other)?;
            Ok(chunk.map(|chunk| (chunk, body)))
        })))
    }

    /// Returns the output of `docker diff`.
    pub(super) async fn changes(&self, id: &str) -> Result<Vec<Change>> {
        self.get(&format!("/containers/{id}/changes")).await
    }

    /// Sends the archive of a container's files, without its mounts, until the receiver is dropped.
    pub(super) async fn export(&self, id: &str, chunks: Sender<Bytes>) -> Result<()> {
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
    pub(super) async fn resolve(&self, id: &str, path: &str) -> Result<PathBuf> {
        let (route, mut resolved) = (format!("/containers/{id}/archive"), PathBuf::from("/"));
        for name in Path::new(path).iter().filter(|name| *name != "/") {
            resolved.push(name);
            let current = resolved.display().to_string();
            let headers = self.0.head(&route, &[("path", &current)]).await;
            let headers = headers.map_err(|error| failure(&error))?;
            let stat = headers.get("x-docker-container-path-stat");
            let stat = stat.and_then(|it| STANDARD.decode(it).ok()).unwrap_or_default();
            let PathStat { link_target } = from_slice(&stat).unwrap_or_default();
            if !link_target.is_empty() {
                resolved = link_target.into();
            }
        }
        Ok(resolved)
    }
}
