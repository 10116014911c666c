//! The `type`, `device` and `o` options of Docker's `local` volume driver, which describe a call of
//! mount(2). No mount helper program is run.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::net::IpAddr;

use nix::mount::MsFlags;
use serde::{Deserialize, Serialize};
use stead_model::named_volume::Backing;

/// The kernel reads at most one page of options.
const MAX_OPTION_BYTES: usize = 3072;

/// Options of mount(8) that set a flag, each with the option that clears it.
const FLAGS: [(&str, &str, MsFlags); 11] = [
    ("ro", "rw", MsFlags::MS_RDONLY),
    ("nosuid", "suid", MsFlags::MS_NOSUID),
    ("nodev", "dev", MsFlags::MS_NODEV),
    ("noexec", "exec", MsFlags::MS_NOEXEC),
    ("sync", "async", MsFlags::MS_SYNCHRONOUS),
    ("dirsync", "nodirsync", MsFlags::MS_DIRSYNC),
    ("noatime", "atime", MsFlags::MS_NOATIME),
    ("nodiratime", "diratime", MsFlags::MS_NODIRATIME),
    ("relatime", "norelatime", MsFlags::MS_RELATIME),
    ("strictatime", "nostrictatime", MsFlags::MS_STRICTATIME),
    ("lazytime", "nolazytime", MsFlags::MS_LAZYTIME),
];
/// Options of fstab(5) that mean nothing to the kernel.
const IGNORED: [&str; 7] =
    ["defaults", "auto", "noauto", "nofail", "_netdev", "private", "rprivate"];

/// The file system behind a named volume. `Debug` and `Display` omit the options, which may hold a
/// password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountOptions {
    /// File system type.
    pub kind: String,
    /// Device, export, share or directory.
    pub device: String,
    /// Comma-separated options.
    options: String,
}

impl fmt::Display for MountOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_bind() { "bind" } else { &self.kind };
        let text = format!("{kind} {}", self.device);
        f.write_str(&stead_sys::text::escape_controls(&text, &[]))
    }
}

impl fmt::Debug for MountOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MountOptions({self})")
    }
}

impl MountOptions {
    /// Validates the three options. An error never quotes `options`.
    pub fn new(kind: String, device: String, options: String) -> Result<Self, String> {
        if kind.is_empty() || device.is_empty() {
            return Err("`type` and `device` are both required to mount a file system".to_owned());
        }
        if kind.len() + device.len() + options.len() > MAX_OPTION_BYTES {
            return Err(format!("`type`, `device` and `o` exceed {MAX_OPTION_BYTES} bytes"));
        }
        let mount = Self { kind, device, options };
        let problem = if mount.is_bind() {
            (!mount.device.starts_with('/')).then_some("`device` must be an absolute path")
        } else if mount.is_nfs() && !mount.device.contains(":/") {
            Some("`device` must have the form `server:/export` or `:/export`")
        } else if mount.is_nfs() && mount.server().is_none() {
            Some("the server is missing; hint: add `addr=SERVER` to `o`")
        } else if mount.is_cifs() && mount.device_host().is_none() {
            Some("`device` must have the form `//server/share`")
        } else if mount.is_cifs() && mount.value(&["credentials", "cred"]).is_some() {
            Some("`credentials=` is not supported; hint: use `password=${secret.NAME.KEY}`")
        } else {
            None
        };
        problem.map_or(Ok(mount), |problem| Err(problem.to_owned()))
    }

    fn words(&self) -> impl Iterator<Item = &str> {
        self.options.split(',')
    }

    /// Returns the value of the last option that has one of these names.
    fn value(&self, names: &[&str]) -> Option<&str> {
        let pairs = self.words().filter_map(|word| word.split_once('='));
        pairs.filter(|(name, _)| names.contains(name)).map(|(_, value)| value).last()
    }

    /// Whether this binds a host directory. The kernel then ignores the type.
    pub fn is_bind(&self) -> bool {
        self.words().any(|word| matches!(word, "bind" | "rbind"))
    }

    fn is_nfs(&self) -> bool {
        matches!(self.kind.as_str(), "nfs" | "nfs4") && !self.is_bind()
    }

    fn is_cifs(&self) -> bool {
        matches!(self.kind.as_str(), "cifs" | "smb3") && !self.is_bind()
    }

    /// Returns the location of the data.
    pub fn backing(&self) -> Backing {
        if self.is_bind() { Backing::Local } else { Backing::of(&self.kind) }
    }

    /// Whether the mount reaches the host or the network, and so needs the operator's permission.
    pub fn reaches_host(&self) -> bool {
        self.backing() != Backing::Memory
    }

    /// Whether the options are known to hold no credentials.
    pub fn is_public(&self) -> bool {
        self.options.is_empty() || self.is_bind() || self.is_nfs() || self.kind == "tmpfs"
    }

    /// Returns a copy that is safe to store.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let options = if self.is_public() { self.options.clone() } else { String::new() };
        Self { options, ..self.clone() }
    }

    fn device_host(&self) -> Option<&str> {
        let host = if self.is_nfs() {
            self.device.split_once(":/")?.0
        } else {
            let path = self.device.strip_prefix("//").or_else(|| self.device.strip_prefix(r"\\"));
            path?.split_once(['/', '\\'])?.0
        };
        Some(host).filter(|host| !host.is_empty())
    }

    /// Returns the name or address of the NFS or CIFS server.
    pub fn server(&self) -> Option<&str> {
        let host = self.value(&["addr", "ip"]).or_else(|| self.device_host());
        let host = host.filter(|host| !host.is_empty() && (self.is_nfs() || self.is_cifs()))?;
        Some(host.trim_start_matches('[').trim_end_matches(']'))
    }

    /// Returns the TCP ports of which the server must accept one. Empty for other transports.
    pub fn ports(&self) -> Vec<u16> {
        let is_tcp = self.value(&["proto"]).is_none_or(|protocol| protocol.starts_with("tcp"))
            && !self.words().any(|word| matches!(word, "udp" | "rdma"));
        let is_nfs4 = self.kind == "nfs4"
            || self.value(&["vers", "nfsvers"]).is_some_and(|version| version.starts_with('4'));
        match self.value(&["port"]).and_then(|port| port.parse().ok()) {
            _ if !is_tcp => Vec::new(),
            Some(port @ 1..) => vec![port],
            _ if self.is_nfs() && is_nfs4 => vec![2049],
            // NFS 3 finds its port through rpcbind.
            _ if self.is_nfs() => vec![2049, 111],
            _ => vec![445, 139],
        }
    }

    /// Sets the server's address, because the kernel does not resolve names.
    pub fn set_address(&mut self, address: IpAddr) {
        let is_address = |word: &&str| word.starts_with("addr=") || word.starts_with("ip=");
        let others: Vec<&str> = self.words().filter(|word| !is_address(word)).collect();
        self.options = match others.join(",").as_str() {
            "" => format!("addr={address}"),
            others => format!("addr={address},{others}"),
        };
    }

    /// Returns the flags and the data argument of mount(2). Empty words are kept, because CIFS
    /// writes a comma in a password as two.
    pub(super) fn arguments(&self) -> (MsFlags, String) {
        let (mut flags, mut data) = (MsFlags::empty(), Vec::new());
        for word in self.words() {
            match FLAGS.iter().find(|(set, clear, _)| word == *set || word == *clear) {
                Some((set, _, flag)) => flags.set(*flag, word == *set),
                None if word == "bind" => flags |= MsFlags::MS_BIND,
                None if word == "rbind" => flags |= MsFlags::MS_BIND | MsFlags::MS_REC,
                None if IGNORED.contains(&word) || word.starts_with("x-") => {}
                None => data.push(word),
            }
        }
        (flags, data.join(","))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn mount(kind: &str, device: &str, options: &str) -> Result<MountOptions, String> {
        MountOptions::new(kind.to_owned(), device.to_owned(), options.to_owned())
    }

    #[test]
    fn the_server_is_in_the_options_or_the_device() {
        for (kind, device, options, server, port) in [
            ("nfs", ":/a", "rw,addr=nas,nfsvers=4", "nas", 2049),
            ("nfs4", "[fd00::1]:/a", "port=20", "fd00::1", 20),
            ("cifs", "//nas/a", "", "nas", 445),
            ("cifs", r"\\nas\a", "ip=10.0.0.1", "10.0.0.1", 445),
        ] {
            let mount = mount(kind, device, options).unwrap();
            assert_eq!((mount.server(), mount.ports()[0]), (Some(server), port));
        }
        assert!(mount("nfs", ":/a", "rw").unwrap_err().contains("addr=SERVER"));
        assert!(mount("cifs", "nas:/a", "").unwrap_err().contains("//server/share"));
    }

    #[test]
    fn only_nfs_3_can_use_rpcbind() {
        let ports = |kind, options| mount(kind, "nas:/a", options).unwrap().ports();
        for (kind, options) in [("nfs4", ""), ("nfs", "vers=4.2"), ("nfs", "nfsvers=4")] {
            assert_eq!(ports(kind, options), [2049]);
        }
        assert_eq!(ports("nfs", "nfsvers=3"), [2049, 111]);
    }

    #[test]
    fn flags_are_separated_from_the_data() {
        let mut cifs = mount("cifs", "//nas/a", "ro,password=a,,b,_netdev,addr=nas").unwrap();
        cifs.set_address([10, 0, 0, 1].into());
        let expected = (MsFlags::MS_RDONLY, "addr=10.0.0.1,password=a,,b".to_owned());
        assert_eq!(cifs.arguments(), expected);
    }

    #[test]
    fn a_password_is_neither_shown_nor_stored() {
        let cifs = mount("cifs", "//nas/a", "password=hunter2").unwrap();
        let stored = serde_json::to_string(&cifs.redacted()).unwrap();
        assert!(!format!("{cifs} {cifs:?} {stored}").contains("hunter2"));
    }

    proptest! {
        #[test]
        fn a_mount_that_needs_no_permission_is_a_new_tmpfs(
            kind in "tmpfs|none|nfs",
            options in "(r?bind|ro|move|remount|size=1m| |,){0,5}",
        ) {
            if let Some(mount) = mount(&kind, "/a", &options).ok().filter(|m| !m.reaches_host()) {
                let reuses = MsFlags::MS_BIND | MsFlags::MS_MOVE | MsFlags::MS_REMOUNT;
                prop_assert!(kind == "tmpfs" && !mount.arguments().0.intersects(reuses));
            }
        }
    }
}
