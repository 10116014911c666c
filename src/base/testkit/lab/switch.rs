//! A network of hosts on one bridge.

use super::Namespace;

/// A switch for the IPv4 network `<prefix>.0/24`.
#[derive(Debug)]
pub struct Switch {
    /// Contains the bridge `wire`.
    pub namespace: Namespace,
    prefix: &'static str,
}

impl Switch {
    /// Creates a switch without an address. `prefix` has three numbers, as in `10.0.0`.
    pub fn new(prefix: &'static str) -> Self {
        let namespace = Namespace::new();
        namespace.sh("ip link add wire up type bridge");
        Self { namespace, prefix }
    }

    /// Creates a switch that is also a host, whose address ends in `.1`.
    pub fn with_address(prefix: &'static str) -> Self {
        let switch = Self::new(prefix);
        switch.namespace.sh(&format!("ip addr add {prefix}.1/24 dev wire"));
        switch
    }

    /// Gives `host` the interface `link` on the switch. Returns its address, which ends in `number`.
    pub fn attach(&self, host: &Namespace, link: &str, number: u8) -> String {
        let (path, address) = (host.path(), format!("{}.{number}", self.prefix));
        self.namespace.sh(&format!(
            "ip link add port{number} up master wire type veth peer name {link} netns {path}"
        ));
        host.sh(&format!("ip link set {link} up; ip addr add {address}/24 dev {link}"));
        address
    }

    /// Like [`Self::attach`], with a default route through an address that no host has.
    pub(super) fn attach_with_route(&self, host: &Namespace, link: &str, number: u8) -> String {
        let address = self.attach(host, link, number);
        host.sh(&format!("ip route add default via {}.254", self.prefix));
        address
    }

    /// Disconnects a host silently: its packets are dropped.
    pub(super) fn unplug(&self, number: u8) {
        self.namespace.sh(&format!("ip link set port{number} nomaster"));
    }

    /// Reconnects a host.
    pub(super) fn plug(&self, number: u8) {
        self.namespace.sh(&format!("ip link set port{number} master wire"));
    }
}
