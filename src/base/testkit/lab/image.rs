//! Small container images, built in memory as archives for `stead image load`.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Agent;
use super::agent::printed;

/// Returns the archive of an image with only busybox, tagged `web:1` and `web:2`. `settings` is the
/// `config` object of its configuration.
pub fn busybox_archive(settings: &Value) -> Vec<u8> {
    let busybox = std::fs::read("/bin/busybox").unwrap();
    image_archive(&["web:1", "web:2"], settings, &[("bin/busybox".to_owned(), busybox)])
}

/// Returns the archive of an image with one layer of executable files, each with its relative path.
pub fn image_archive(tags: &[&str], settings: &Value, files: &[(String, Vec<u8>)]) -> Vec<u8> {
    let layer = pack(files);
    let config = json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": settings,
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{}", digest(&layer))] },
    })
    .to_string();
    let name = format!("{}.json", digest(config.as_bytes()));
    let manifest = json!([{ "Config": name, "RepoTags": tags, "Layers": ["layer.tar"] }]);
    pack(&[
        (name, config.into_bytes()),
        ("layer.tar".to_owned(), layer),
        ("manifest.json".to_owned(), manifest.to_string().into_bytes()),
    ])
}

fn digest(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

fn pack(files: &[(String, Vec<u8>)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, data) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(data.len() as u64);
        builder.append_data(&mut header, path, data.as_slice()).unwrap();
    }
    builder.into_inner().unwrap()
}

impl Agent {
    /// Loads an archive into the node's image store.
    #[track_caller]
    pub fn load_image(&self, archive: &[u8]) {
        std::fs::write(self.dir().join("image.tar"), archive).unwrap();
        let loaded = self.as_root(&["image", "load", "image.tar"]);
        assert!(loaded.status.success(), "{}", printed(&loaded));
    }

    /// Runs a script in a task whose image has busybox, and returns its trimmed stdout.
    pub fn exec(&self, alloc: &str, task: &str, script: &str) -> String {
        let command = ["alloc", "exec", "-task", task, alloc, "/bin/busybox", "sh", "-c", script];
        String::from_utf8_lossy(&self.cli(&command).stdout).trim().to_owned()
    }
}
