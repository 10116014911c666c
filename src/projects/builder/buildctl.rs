//! The arguments of `buildctl`, and its process.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::memfd::{MFdFlags, memfd_create};
use stead_image::{BUILT_LABEL, Digest};
use stead_sys::escape::CsvField;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::unix::pipe::Receiver;
use tokio::process::Child;

use crate::{Dockerfile, Secret, Switch, Target};

/// Longer lines of output are split.
const MAX_LINE_BYTES: u64 = 16 << 10;

/// The result that a run produces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// [`archive`], in the format of `docker save`.
    Archive,
    /// The image in its registry, from the cache of the run for the archive.
    Push,
    /// The findings of the Dockerfile checks.
    Check,
}

pub(crate) fn archive(work: &Path) -> PathBuf {
    work.join("image.tar")
}

/// Returns a path at which a child process finds an open file.
pub(crate) fn shared_path(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

pub(crate) fn in_memory(secret: &Secret) -> io::Result<File> {
    let mut file = File::from(memfd_create("build-secret", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(&secret.0).map(|()| file)
}

/// Quotes a field of an argument that is a CSV record.
fn field(key: &str, value: &str) -> String {
    CsvField(&format!("{key}={value}")).to_string()
}

/// The arguments of `buildctl build`.
#[derive(Default)]
pub(crate) struct Arguments {
    pub words: Vec<String>,
    /// The secrets that `words` refers to.
    files: Vec<File>,
}

impl Arguments {
    /// The target's paths are below `root`. Its steps reach the host at `gateway`.
    pub(crate) fn new(
        target: &Target,
        goal: Goal,
        root: &Path,
        work: &Path,
        gateway: IpAddr,
    ) -> io::Result<Self> {
        let mut all = Self::default();
        all.words
            .extend(["build", "--frontend=dockerfile.v0", "--progress=plain"].map(str::to_owned));
        let mut options = target.options.clone();
        if let Some(hosts) = options.get_mut("add-hosts") {
            *hosts = hosts.replace("=host-gateway", &format!("={gateway}"));
        }
        options.extend(all.sources(target, root, work)?);
        options.insert(format!("label:{BUILT_LABEL}"), "true".into());
        options.extend(target.platform.clone().map(|platform| ("platform".into(), platform)));
        match goal {
            Goal::Archive => {
                let dest = field("dest", &archive(work).to_string_lossy());
                let is_sent =
                    target.switches.contains(&Switch::Push) || !target.cache_to.is_empty();
                let compression = if is_sent { "gzip" } else { "uncompressed" };
                all.flag("output", [format!("type=docker,{dest},compression={compression}")]);
                all.flag("export-cache", &target.cache_to);
                all.flag("no-cache", [target.switches.contains(&Switch::NoCache)]);
            }
            Goal::Push => {
                let names = field("name", &target.tags.join(","));
                all.flag(
                    "output",
                    [format!("type=image,{names},push=true,force-compression=true")],
                );
                options.extend(target.push_options.clone());
            }
            Goal::Check => {
                options.insert("requestid".into(), "frontend.outline".into());
                options.insert("build-arg:BUILDKIT_DOCKERFILE_CHECK".into(), "error=true".into());
            }
        }
        all.flag("opt", options.iter().map(|(key, value)| format!("{key}={value}")));
        all.flag("import-cache", &target.cache_from);
        all.flag("allow", &target.entitlements);
        all.flag("ssh", target.ssh.iter().map(|(id, path)| format!("{id}={}", path.display())));
        for (id, secret) in &target.secrets {
            let path = all.attach(secret)?;
            all.flag("secret", [format!("{},src={path}", field("id", id))]);
        }
        Ok(all)
    }

    pub(crate) fn flag(&mut self, name: &str, values: impl IntoIterator<Item: std::fmt::Display>) {
        self.words.extend(values.into_iter().map(|value| format!("--{name}={value}")));
    }

    /// Returns the path of a file with these bytes, which exists as long as the arguments.
    pub(crate) fn attach(&mut self, secret: &Secret) -> io::Result<String> {
        let file = in_memory(secret)?;
        let path = shared_path(&file);
        self.files.push(file);
        Ok(path)
    }

    /// Shares a directory, and returns its name.
    fn share(&mut self, dir: &Path) -> String {
        let name = Digest::of(dir.as_os_str().as_encoded_bytes()).short();
        self.flag("local", [format!("{name}={}", dir.display())]);
        name
    }

    /// Shares the contexts and the Dockerfile, and returns the options that select them.
    fn sources(
        &mut self,
        target: &Target,
        root: &Path,
        work: &Path,
    ) -> io::Result<BTreeMap<String, String>> {
        let local =
            |path: &Path| path.is_absolute().then(|| root.join(crate::upload::relative(path)));
        let mut options = BTreeMap::new();
        if let Some(dir) = local(Path::new(&target.context)) {
            self.flag("local", [format!("context={}", dir.display())]);
        } else {
            options.insert("context".to_owned(), target.context.clone());
        }
        for (name, source) in &target.contexts {
            let shared = local(Path::new(source)).map(|dir| format!("local:{}", self.share(&dir)));
            // The frontend looks a name up in its shortest form.
            let name = name.trim_start_matches("docker.io/").trim_start_matches("library/");
            let key = format!("context:{}", name.trim_end_matches(":latest"));
            options.insert(key, shared.unwrap_or_else(|| source.clone()));
        }
        let mut file = match &target.dockerfile {
            Dockerfile::Path(path) => local(path).unwrap_or_else(|| path.clone()),
            Dockerfile::Inline(text) => {
                fs::write(work.join("Dockerfile"), text)?;
                work.join("Dockerfile")
            }
        };
        if let Some((dir, name)) =
            file.parent().zip(file.file_name()).filter(|_| file.is_absolute())
        {
            options.insert("dockerfilekey".into(), self.share(dir));
            file = name.into();
        }
        options.insert("filename".into(), file.display().to_string());
        Ok(options)
    }
}

/// A running `buildctl`. Dropping it kills the process, and the daemon then cancels its build.
pub(crate) struct Process {
    child: Child,
    output: BufReader<Receiver>,
}

impl Process {
    pub(crate) fn spawn(mut command: Command) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        command.stdout(writer.try_clone()?).stderr(writer);
        let child = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
        Ok(Self { child, output: BufReader::new(Receiver::from_owned_fd(reader.into())?) })
    }

    /// Returns the next line of stdout or stderr.
    pub(crate) async fn line(&mut self) -> io::Result<Option<String>> {
        let mut line = Vec::new();
        (&mut self.output).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await?;
        Ok((!line.is_empty()).then(|| String::from_utf8_lossy(&line).trim_end().to_owned()))
    }

    /// Discards the remaining output, and waits for the exit.
    pub(crate) async fn succeeds(mut self) -> io::Result<bool> {
        while self.line().await?.is_some() {}
        Ok(self.child.wait().await?.success())
    }
}
