//! Finds the host's BuildKit daemon, or runs one in a container for one request.
//!
//! The container is a task of the driver, but of no job, so no token can reach it.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde_json::json;
use stead_driver::{
    EtcFiles, ImageRoot, LogPolicy, Mount, Resources, TaskConfig, TaskContext, TaskDirs, TaskHandle,
};
use stead_image::{Digest, Image};

use crate::error::failed_to;
use crate::network::Namespace;
use crate::{BuildError, Builder, Request, registries};

/// The default socket of `buildkitd`.
const SOCKET: &str = "/run/buildkit/buildkitd.sock";
const TASK: &str = "buildkit";

/// On cgroup v1 the driver mounts no hierarchy, but runc needs them. The container's cgroup
/// namespace keeps the steps below its own cgroup. The steps inherit the network of runc.
const START: &str = r#"
if [ ! -e /sys/fs/cgroup/cgroup.controllers ]; then
  mount -t tmpfs cgroup /sys/fs/cgroup
  while IFS=: read -r _ names _; do
    case $names in devices | freezer | memory | pids | cpu | cpuacct | cpu,cpuacct)
      mkdir "/sys/fs/cgroup/$names" && mount -t cgroup -o "$names" cgroup "/sys/fs/cgroup/$names"
    esac
  done </proc/self/cgroup
fi
cat >/usr/bin/stead-runc <<'END'
#!/bin/sh
runc=$(command -v buildkit-runc || command -v runc)
[ "$(cat /local/network)" = host ] && exec "$runc" "$@"
exec nsenter -F -n/steps.netns -- "$runc" "$@"
END
chmod 755 /usr/bin/stead-runc
exec buildkitd --config /local/buildkitd.toml
"#;

/// A daemon, and the client program for it.
pub(crate) struct Daemon {
    pub address: String,
    pub buildctl: PathBuf,
    /// `None` for the host's daemon.
    pub container: Option<Container>,
}

pub(crate) struct Container {
    pub handle: TaskHandle,
    /// The address of the host on the bridge, if any step runs there.
    pub gateway: Option<IpAddr>,
    _root: fs::File,
    _image: Image,
}

/// Returns the daemon that the request names, or else the one at the default socket.
pub(crate) async fn on_host(request: &Request) -> Result<Option<Daemon>, BuildError> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let buildctl =
        std::env::split_paths(&path).map(|dir| dir.join("buildctl")).find(|it| it.is_file());
    let address = request.builder.clone().unwrap_or_else(|| format!("unix://{SOCKET}"));
    let connected = tokio::net::UnixStream::connect(address.trim_start_matches("unix://")).await;
    match (connected, buildctl) {
        (Ok(_), Some(buildctl)) => Ok(Some(Daemon { address, buildctl, container: None })),
        _ if request.builder.is_none() => Ok(None),
        (Err(error), _) => Err(BuildError::NotReady(format!("{address}: {error}"))),
        (Ok(_), None) => Err(BuildError::NotReady("the agent's PATH has no `buildctl`".to_owned())),
    }
}

impl Builder {
    fn task_context(&self) -> TaskContext {
        let (work, dir) = (self.work_dir(), &self.settings.dir);
        TaskContext {
            // The agents of a host may share their parent cgroup.
            alloc_id: format!("build-{}", Digest::of(dir.as_os_str().as_encoded_bytes()).short()),
            task: TASK.to_owned(),
            env: registries::environment(&self.store, Path::new("/local/certs")),
            user: None,
            dirs: TaskDirs {
                shared: work.join("alloc"),
                logs: work.join("alloc/logs"),
                local: work.join("task/local"),
                secrets: work.join("task/secrets"),
                task: work.join("task"),
                private: work.join("private"),
                state: work.join("state"),
            },
            logs: LogPolicy::default(),
            resources: Resources { cpu_shares: 100, ..Resources::default() },
            netns: None,
            hostname: None,
            etc: EtcFiles::default(),
            mounts: vec![Mount {
                source: dir.join("cache"),
                target: "/var/lib/buildkit".into(),
                read_only: false,
                follows_host: false,
            }],
            devices: Vec::new(),
            image: None,
            cgroup_parent: self.settings.cgroup_parent.clone(),
        }
    }

    /// Returns the directory of the CA certificates, which the container also has.
    pub(crate) fn certificates(&self) -> PathBuf {
        self.work_dir().join("task/local/certs")
    }

    fn daemon_config(&self, steps: Option<&Namespace>) -> String {
        // BuildKit would replace a resolver on loopback with a public one.
        let resolver = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let servers = resolver
            .lines()
            .filter_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok());
        let servers: Vec<IpAddr> = steps.map_or_else(|| servers.collect(), |it| vec![it.resolver]);
        // The history of builds would keep their layers in the cache.
        format!(
            "insecure-entitlements = [\"network.host\", \"security.insecure\"]\n\
             [history]\nmaxEntries = 0\nmaxAge = 1\n[dns]\nnameservers = {}\n\
             [worker.containerd]\nenabled = false\n\
             [worker.oci]\nenabled = true\ngc = false\nnetworkMode = \"host\"\n\
             binary = \"/usr/bin/stead-runc\"\n{}\n",
            json!(servers),
            registries::tables(&self.store).join("\n")
        )
    }

    /// Starts the container. Not cancel safe.
    pub(crate) async fn start_daemon(
        &self,
        image: Image,
        steps: Option<&Namespace>,
    ) -> Result<Daemon, BuildError> {
        let mut context = self.task_context();
        let (dirs, failed) = (&context.dirs, failed_to("prepare BuildKit's directory"));
        for dir in [&dirs.logs, &dirs.local, &dirs.secrets, &context.mounts[0].source] {
            fs::create_dir_all(dir).map_err(&failed)?;
        }
        fs::write(dirs.local.join("buildkitd.toml"), self.daemon_config(steps)).map_err(failed)?;
        context.mounts.extend(steps.map(|it| Mount {
            source: it.path.clone(),
            target: "/steps.netns".into(),
            read_only: false,
            follows_host: false,
        }));
        context.image = Some(ImageRoot {
            layers: image.layers.clone(),
            env: image.config.env.clone(),
            entrypoint: ["/bin/sh", "-c", START].map(str::to_owned).into(),
            ..ImageRoot::default()
        });
        let config = json!({
            "image": image.reference.to_string(),
            "privileged": true,
            "network_mode": "host",
            // If memory runs out, the kernel kills a step rather than a service.
            "oom_score_adj": 500,
        });
        let config = TaskConfig { config: config.as_object().cloned().unwrap_or_default() };
        let plan = self.driver.plan_unrestricted(&config)?;
        let handle = self.driver.start(plan, context).await?;
        let process = handle.process().ok_or_else(|| self.daemon_failure())?;
        // The descriptor keeps referring to this container if its PID is reused.
        let root = fs::File::open(format!("/proc/{}/root", process.pid))
            .ok()
            .filter(|_| handle.is_alive());
        let root = root.ok_or_else(|| self.daemon_failure())?;
        // The image's client is static. On the host, it reads the caller's files in place.
        let path = crate::buildctl::shared_path(&root);
        Ok(Daemon {
            address: format!("unix://{path}{SOCKET}"),
            buildctl: format!("{path}/usr/bin/buildctl").into(),
            container: Some(Container {
                handle,
                gateway: steps.map(|it| it.gateway),
                _root: root,
                _image: image,
            }),
        })
    }

    /// Returns the last message of the container.
    pub(crate) fn daemon_failure(&self) -> BuildError {
        let log = self.task_context().dirs.logs.join(format!("{TASK}.stderr.0"));
        let log = fs::read_to_string(log).unwrap_or_default();
        let line =
            log.lines().find(|line| line.starts_with("buildkitd:")).or_else(|| log.lines().last());
        BuildError::NotReady(line.unwrap_or("it has printed nothing").to_owned())
    }

    /// Removes the container and the files of the last request, which an agent crash leaves behind.
    pub(crate) async fn clean_up(&self) -> Result<(), BuildError> {
        let stored = self.driver.handle_of(&self.task_context());
        if stored.state.exists() {
            self.driver.recover(stored).await.destroy().await?;
        }
        let work = self.work_dir();
        let removed = stead_sys::tasks::blocking(move || stead_sys::remove_tree::remove(&work));
        removed.await.map_err(failed_to("remove the files of the last build"))
    }
}
