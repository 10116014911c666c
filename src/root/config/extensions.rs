//! The settings that [`Config`](crate::Config) has no field for.
//! Pure: no I/O, clock or randomness.

use stead_driver::plugins::PluginSettings;
use stead_routes::extensions::SettingsExtensions;

/// The settings that an agent needs beside its [`Config`](crate::Config).
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Extensions {
    /// The result of [`ingress_extensions()`](crate::ingress_extensions()).
    pub ingress: SettingsExtensions,
    /// `client.filter_undeclared_ports`. Its default depends on the data directory.
    pub filter_undeclared_ports: Option<bool>,
    /// The blocks of the `java`, `qemu` and `containerd-driver` plugins.
    pub plugins: PluginSettings,
    /// `server.raft_multiplier`.
    pub raft_multiplier: Option<u8>,
    /// `client.docker_api.enabled`. Without it, only projects with a grant get the socket.
    #[doc(hidden)]
    pub docker_api: Option<bool>,
}

impl Extensions {
    /// Adds the other settings of `files` to `ingress`. Invalid files have none.
    pub fn new(files: &[(String, String)], ingress: SettingsExtensions) -> Self {
        let settings = super::changes::merge(files).ok();
        let plugins = settings.as_ref().map(super::plugin_settings::read).unwrap_or_default();
        let raft_multiplier =
            settings.as_ref().and_then(|it| super::server::raft_multiplier(it).ok()?);
        let docker_api = settings.as_ref().and_then(|it| it.flag("client.docker_api.enabled"));
        let filter_undeclared_ports = settings.and_then(|it| it.flag(super::ports::UNDECLARED));
        Self { ingress, filter_undeclared_ports, plugins, raft_multiplier, docker_api }
    }
}
