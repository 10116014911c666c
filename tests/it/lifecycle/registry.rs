//! Pushes images to a real registry.

use std::net::TcpStream;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::http;
use crate::image::registry::Registry;

const OCI: &str = "application/vnd.oci.image";
const BINARY: &str = "application/octet-stream";

/// Uploads an uncompressed layer, and returns its descriptor.
pub(super) fn upload_layer(registry: &Registry, archive: &[u8]) -> Value {
    upload(registry, "layers", "layer.v1.tar", archive)
}

/// Points `reference`, which is `REPOSITORY:TAG`, at an image of uploaded layers.
pub(super) fn publish(registry: &Registry, reference: &str, layers: &[&Value], config: &Value) {
    let (repository, tag) = reference.split_once(':').unwrap();
    let digests: Vec<_> = layers.iter().map(|it| it["digest"].as_str().unwrap()).collect();
    for digest in &digests {
        let request = format!("POST /v2/{repository}/blobs/uploads/?mount={digest}&from=layers");
        send(registry, &request, BINARY, &[]);
    }
    let config = json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": digests},
    });
    let media_type = format!("{OCI}.manifest.v1+json");
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": media_type,
        "config": upload(registry, repository, "config.v1+json", config.to_string().as_bytes()),
        "layers": layers,
    });
    let request = format!("PUT /v2/{repository}/manifests/{tag}");
    send(registry, &request, &media_type, manifest.to_string().as_bytes());
}

fn upload(registry: &Registry, repository: &str, kind: &str, bytes: &[u8]) -> Value {
    let digest = format!("sha256:{:x}", Sha256::digest(bytes));
    let head = send(registry, &format!("POST /v2/{repository}/blobs/uploads/"), BINARY, &[]);
    let path = head.lines().find_map(|it| it.strip_prefix("Location: http://localhost"));
    send(registry, &format!("PUT {}&digest={digest}", path.unwrap()), BINARY, bytes);
    json!({"mediaType": format!("{OCI}.{kind}"), "digest": digest, "size": bytes.len()})
}

fn send(registry: &Registry, request: &str, media_type: &str, body: &[u8]) -> String {
    let stream = TcpStream::connect(&registry.host).unwrap();
    let response = http::send(stream, request, media_type, body).unwrap();
    assert!(response.status < 300, "{request}: {}", response.body);
    response.head
}
