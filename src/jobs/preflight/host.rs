//! Looks up the resources that a submitted job needs on this node's host. Blocks on the file
//! system.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use stead_client::fingerprint;
use stead_config::ClientRole;
use stead_http::preflight::HostResource;
use stead_model::docker_socket::is_socket_path;

/// Returns whether the host certainly lacks `resource`. The result for a path that jobs cannot
/// mount here does not depend on whether it exists, except for Docker's socket, which the node may
/// replace.
pub fn lacks(client: &ClientRole, resource: &HostResource) -> bool {
    match resource {
        HostResource::Path(path) => client.drivers.volumes && is_missing(path),
        HostResource::File(path) if is_socket_path(path) => {
            !std::fs::metadata(path).is_ok_and(|found| found.file_type().is_socket())
        }
        HostResource::File(path) => {
            let is_empty_dir = || std::fs::read_dir(path).is_ok_and(|mut dir| dir.next().is_none());
            client.drivers.volumes && (is_missing(path) || is_empty_dir())
        }
        HostResource::Device(name) if stead_driver::is_cdi_name(name) => {
            !client.node.devices.has_cdi_device(name)
        }
        HostResource::Device(path) => !is_device(Path::new(path)),
        HostResource::Address(address) => {
            // The bridge is created with the first allocation that needs it.
            let gateway = client.node.network.as_ref().map(|it| it.settings.subnet_v4.gateway());
            let is_alias = *address == stead_network::docker_bridge::ADDRESS;
            gateway.is_none_or(|gateway| gateway != *address && !is_alias)
                && fingerprint::addresses().iter().all(|own| own.address != IpAddr::V4(*address))
        }
    }
}

fn is_missing(path: &str) -> bool {
    std::fs::metadata(path)
        .is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
}

/// Returns whether `path` is a device or a directory in `/dev`. Files, and paths that leave `/dev`
/// through a symlink, look the same as missing ones.
fn is_device(path: &Path) -> bool {
    let Ok(real) = path.canonicalize() else { return false };
    let is_inside = [path, &real].iter().all(|path| {
        path.starts_with("/dev") && !path.starts_with("/dev/shm") && !path.starts_with("/dev/fd")
    });
    let is_plain = path.components().all(|part| part != std::path::Component::ParentDir);
    is_inside
        && is_plain
        && real.metadata().is_ok_and(|found| {
            let kind = found.file_type();
            kind.is_char_device() || kind.is_block_device() || kind.is_dir()
        })
}
