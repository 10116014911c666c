//! The `image pull` command.

use bytes::Bytes;
use serde_json::json;
use stead_api_client::v1;

use super::progress::Display;
use super::{follow, login, print_images};
use crate::client::buffered;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::request::failed;

/// Pull an image from a registry, OCI layout or archive
///
/// Layers that the node already has are skipped. The registry password is read from stdin or
/// `STEAD_REGISTRY_PASSWORD`, never from an argument, which other users could see.
///
/// Examples:
///
///   stead image pull nginx:1.27
///
///   stead image pull -username me -password-stdin registry.lan/app:2 < secret
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Image reference, as in a job: `nginx:1.27`, `host:5000/app@sha256:…`, `oci:/dir:tag` or
    /// `docker-archive:/file.tar`
    image: String,
    /// Platform to pull, as os/architecture[/variant] [default: the node's platform]
    #[arg(long)]
    platform: Option<String>,
    #[command(flatten)]
    login: login::LoginArgs,
    /// Print only the image ID
    #[arg(long)]
    quiet: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let context = "Error pulling image";
    let mut request = json!({ "Reference": args.image });
    if let Some(platform) = &args.platform {
        request["Platform"] = platform.as_str().into();
    }
    if let Some(auth) = args.login.auth(&args.image).await? {
        connection.warn_if_unencrypted("the registry password");
        request["Auth"] = auth;
    }
    let body = buffered(Bytes::from(request.to_string()));
    let client = connection.client();
    let pulled = client.upload(&v1::pull_image(), body).await;
    let chunks = pulled.map_err(|error| login::with_login_hint(failed(context), error))?;
    let images = follow(chunks, context, &mut Display::new(args.quiet)).await?;
    print_images(&images, args.quiet);
    Ok(0)
}
