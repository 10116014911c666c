//! Serves stored images to BuildKit while it builds one target, so that `FROM` finds them.
//!
//! A source policy redirects each stored name to this registry. It listens on loopback, and its
//! repositories have a random name, which other users of the host do not know.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use stead_image::export::{Export, MANIFEST_TYPE, pack_layer};
use stead_image::{Digest, Image, Store};
use stead_sys::tasks::blocking;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OnceCell;

const MAX_CONNECTIONS: usize = 64;

pub(crate) struct Registry {
    listener: TcpListener,
    images: Arc<Images>,
}

struct Images {
    store: Store,
    /// The first component of every repository. The second is an index in `served`.
    secret: String,
    served: Vec<(String, Image, OnceCell<Export>)>,
}

impl Registry {
    /// `images` has canonical names.
    pub(crate) async fn bind(store: Store, images: BTreeMap<String, Image>) -> io::Result<Self> {
        let served =
            images.into_iter().map(|(name, image)| (name, image, OnceCell::new())).collect();
        let images = Arc::new(Images { store, secret: stead_sys::ids::uuid(), served });
        Ok(Self { listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?, images })
    }

    /// Returns the name of each image with its name in this registry.
    pub(crate) fn aliases(&self) -> io::Result<Vec<(String, String)>> {
        let base = format!("{}/{}", self.listener.local_addr()?, self.images.secret);
        let served = self.images.served.iter().enumerate();
        Ok(served.map(|(at, (name, ..))| (name.clone(), format!("{base}/{at}:stored"))).collect())
    }

    /// Serves until it is dropped, or fails to accept a connection.
    pub(crate) async fn serve(self) -> io::Result<()> {
        let Self { listener, images } = self;
        let accepted = stream::poll_fn(move |cx| listener.poll_accept(cx).map(Some)).boxed();
        let serve = move |(socket, _)| connection(socket, Arc::clone(&images)).map(Ok);
        accepted.try_for_each_concurrent(MAX_CONNECTIONS, serve).boxed().await
    }
}

/// Returns BuildKit's source policy for [`Registry::aliases`].
pub(crate) fn policy(aliases: &[(String, String)]) -> Value {
    let source = |name: &str| json!({ "identifier": format!("docker-image://{name}") });
    let rules = aliases.iter().map(|(name, alias)| {
        json!({ "action": "CONVERT", "selector": source(name), "updates": source(alias) })
    });
    json!({ "rules": rules.collect::<Value>() })
}

async fn connection(socket: TcpStream, images: Arc<Images>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let (images, path) = (Arc::clone(&images), request.uri().path().to_owned());
        async move {
            let response = images.respond(&path).await;
            Ok::<_, Infallible>(response.unwrap_or_else(|| StatusCode::NOT_FOUND.into_response()))
        }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .serve_connection(TokioIo::new(socket), service);
    // BuildKit tries TLS first, and reports a failed download itself.
    drop(served.await);
}

impl Images {
    async fn respond(&self, path: &str) -> Option<Response> {
        let parts: Vec<&str> = path.split('/').collect();
        let ["", "v2", secret, index, kind, reference] = parts[..] else { return None };
        // Comparing digests reveals nothing through its duration.
        let is_known = Digest::of(secret.as_bytes()) == Digest::of(self.secret.as_bytes());
        let (name, image, export) =
            self.served.get(index.parse::<usize>().ok()?).filter(|_| is_known)?;
        let (store, image) = (self.store.clone(), image.clone());
        let export = match export.get_or_try_init(|| blocking(move || store.export(&image))).await {
            Ok(export) => export,
            Err(error) => {
                tracing::warn!(image = name, %error, "failed to export an image for a build");
                return Some(
                    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
                );
            }
        };
        let text = if kind == "manifests" { &export.manifest } else { &export.config };
        let own = Digest::of(text.as_bytes());
        let digest = reference.parse().unwrap_or(own);
        let (length, body) = if digest == own {
            (text.len() as u64, Body::from(text.clone()))
        } else {
            let (dir, length) = export.layers.get(&digest)?.clone();
            (length, Body::from_stream(crate::upload::written(move |out| pack_layer(&dir, out))))
        };
        let media_type =
            if kind == "manifests" { MANIFEST_TYPE } else { "application/octet-stream" };
        let headers = [
            ("content-type", media_type.to_owned()),
            ("content-length", length.to_string()),
            ("docker-content-digest", digest.to_string()),
        ];
        Some((headers, body).into_response())
    }
}
