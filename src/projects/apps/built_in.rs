//! The entries that are part of the binary.

macro_rules! entries {
    ($($id:literal)*) => {
        &[$(($id, include_str!(concat!("entries/", $id, ".yaml")))),*]
    };
}

/// IDs with their Compose files.
pub(crate) const ALL: &[(&str, &str)] = entries! {
    "actual" "audiobookshelf" "forgejo" "freshrss" "gitea" "grafana" "home-assistant" "immich"
    "jellyfin" "linkding" "mealie" "miniflux" "n8n" "navidrome" "nextcloud" "ntfy" "paperless-ngx"
    "syncthing" "uptime-kuma" "vaultwarden" "wordpress"
};
