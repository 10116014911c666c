//! Runs ADD and DEL over the plugins of a network.

use std::collections::BTreeMap;
use std::time::Duration;

use stead_sys::tasks::blocking;

use super::attachment::Attachment;
use super::config::{NetworkList, Plugin};
use super::error::CniError;
use super::exec::{self, Call};
use super::inventory::no_dhcp_daemon;
use super::{Runtime, result};
use crate::actor::INTERFACE;
use crate::netns;

/// Upper limit of the timeout of DEL, which delays the allocation's successor.
const MAX_DEL_TIMEOUT: Duration = Duration::from_secs(15);
/// Time allowed for the DHCP daemon to start, as it may do together with the agent.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(15);
const DAEMON_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Runtime {
    /// Waits until the daemon that the network needs, if any, accepts connections.
    pub async fn await_daemon(&self, config: &NetworkList) -> Result<(), CniError> {
        let Some(socket) = config.dhcp_socket() else { return Ok(()) };
        let connected = async {
            while tokio::net::UnixStream::connect(socket).await.is_err() {
                tokio::time::sleep(DAEMON_POLL_INTERVAL).await;
            }
        };
        let waited = tokio::time::timeout(self.settings.timeout.min(DAEMON_TIMEOUT), connected);
        waited.await.map_err(|_| CniError::Unavailable(no_dhcp_daemon(socket)))
    }

    /// Waits for the plugins that a previous agent left running for an allocation, or kills them.
    pub async fn await_orphans(alloc_id: &str) {
        exec::await_orphans(alloc_id).await;
    }

    /// Creates the namespace and runs ADD. `on_result` is called after each plugin, because some
    /// plugins can undo their work only with the result. After a failure, call [`Self::delete`].
    pub async fn add(
        &self,
        attachment: &mut Attachment,
        on_result: impl Fn(&Attachment) + Send + Sync,
    ) -> Result<(), CniError> {
        let path = self.netns(&attachment.alloc_id);
        let created = blocking(move || {
            netns::delete(&path).and_then(|()| netns::create(&path, None).map(drop))
        });
        created.await.map_err(|source| CniError::Namespace { action: "create", source })?;
        attachment.result = None;
        for plugin in attachment.config.plugins.clone() {
            let output = self.call(attachment, &plugin, "ADD").await?;
            attachment.result = Some(result::parse(&output).map_err(|error| CniError::Plugin {
                plugin: plugin.kind().to_owned(),
                command: "ADD",
                cause: format!("invalid result: {error}"),
            })?);
            on_result(attachment);
        }
        Ok(())
    }

    /// Runs DEL in reverse order and removes the namespace. Continues after a failure, so that the
    /// address stops answering, and returns the first one. Idempotent.
    pub async fn delete(&self, attachment: &Attachment) -> Result<(), CniError> {
        let mut deleted = Ok(());
        for plugin in attachment.config.plugins.iter().rev() {
            let mut done = self.call(attachment, plugin, "DEL").await;
            if attachment.is_rejected && matches!(done, Err(CniError::Plugin { .. })) {
                // The argument that made ADD fail can make DEL fail too.
                let plain = Attachment { args: BTreeMap::new(), ..attachment.clone() };
                done = self.call(&plain, plugin, "DEL").await;
            }
            deleted = deleted.and(done).map(drop);
        }
        let path = self.netns(&attachment.alloc_id);
        let removed = blocking(move || netns::delete(&path)).await;
        deleted?;
        removed.map_err(|source| CniError::Namespace { action: "remove", source })
    }

    /// Replaces the rules of the `portmap` plugin with those for the attachment's current mappings.
    /// Open connections continue. Other plugins are not known to support this.
    pub async fn remap(&self, attachment: &Attachment) -> Result<(), CniError> {
        for plugin in attachment.config.plugins.iter().filter(|one| one.kind() == "portmap") {
            self.call(attachment, plugin, "DEL").await?;
            self.call(attachment, plugin, "ADD").await?;
        }
        Ok(())
    }

    async fn call(
        &self,
        attachment: &Attachment,
        plugin: &Plugin,
        command: &'static str,
    ) -> Result<Vec<u8>, CniError> {
        let (path, _) = self.settings.locate(plugin.kind()).map_err(CniError::Unavailable)?;
        let is_add = command == "ADD";
        // After a reboot, plugins release only what they keep outside the namespace.
        let namespace = Some(self.netns(&attachment.alloc_id)).filter(|at| netns::open(at).is_ok());
        let env = [
            ("CNI_COMMAND", command.to_owned()),
            ("CNI_CONTAINERID", attachment.alloc_id.clone()),
            ("CNI_NETNS", namespace.unwrap_or_default().to_string_lossy().into_owned()),
            ("CNI_IFNAME", INTERFACE.to_owned()),
            ("CNI_ARGS", attachment.args_text()),
            ("CNI_PATH", self.settings.search_path()),
        ];
        let input = attachment.input(plugin, is_add).to_string();
        let limit = self.settings.timeout;
        let call = Call {
            plugin: plugin.kind(),
            path: &path,
            command,
            env: &env,
            input: input.as_bytes(),
            timeout: if is_add { limit } else { limit.min(MAX_DEL_TIMEOUT) },
        };
        let mut ran = exec::run(call).await;
        if let Err(CniError::Timeout { hint, .. }) = &mut ran
            && is_add
            && plugin.ipam_kind() == Some("dhcp")
        {
            *hint = "; hint: check that a DHCP server answers on the plugin's `master` link";
        }
        Ok(ran?.stdout)
    }
}
