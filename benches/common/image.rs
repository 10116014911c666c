//! The benchmark image: busybox that serves HTTP on port 80 and exits on SIGTERM.

use std::path::{Path, PathBuf};

use stead_sys::command::command;

const MAIN: &str = r#"["/bin/busybox","sh","-c","trap 'exit 0' TERM INT; /bin/busybox httpd -f -p 80 -h /srv & wait $!"]"#;

/// The image in two formats.
pub(crate) struct Image {
    /// The `oci:` reference, for jobs.
    pub(crate) layout: String,
    /// For `docker load` and `podman load`.
    pub(crate) archive: PathBuf,
}

/// The image's name in Docker and Podman.
pub(crate) const NAME: &str = "localhost/bench:1";

/// Builds the image in `dir` from Debian's busybox package.
pub(crate) fn build(dir: &Path) -> Image {
    let files = dir.join("files");
    std::fs::create_dir_all(files.join("srv")).unwrap();
    std::fs::write(files.join("srv/index.html"), "here\n").unwrap();
    let (layout, archive) = (dir.join("image"), dir.join("image.tar"));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/image.sh");
    let mut build = command("bash");
    build.arg(script).arg(&layout).arg("1").arg(&files).arg(MAIN).arg("busybox-static");
    let layout = format!("oci:{}:1", layout.display());
    let mut convert = command("skopeo");
    convert.args(["--insecure-policy", "copy", "--quiet", &layout]);
    convert.arg(format!("docker-archive:{}:{NAME}", archive.display()));
    for mut one in [build, convert] {
        let out = one.output().unwrap_or_else(|error| panic!("{one:?}: {error}"));
        assert!(out.status.success(), "{one:?}: {}", String::from_utf8_lossy(&out.stderr));
    }
    Image { layout, archive }
}
