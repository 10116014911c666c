//! The rules of the isolation tables, as data.
//!
//! The `bridge` table filters frames between two ports by link, so it covers every protocol and
//! address. It also verifies the source of each frame for the host. The `inet` table can therefore
//! filter routed packets by address.
//!
//! With `br_netfilter`, bridged packets also pass the `inet` hooks, and packets for a published
//! port are bridged after their DNAT. The table that allows such a packet sets [`ALLOWED_MARK`] for
//! the other one. Neither that module nor connection tracking in the bridge family is needed.
//!
//! Pure: no I/O, clock or randomness.

use crate::mesh;
use crate::rules::{Expression as E, Family, PROBE_PORT, ProbeTarget};
use crate::types::Protocol;

/// A bit of the packet mark. The kernel clears the mark when a packet leaves a namespace.
pub(crate) const ALLOWED_MARK: u32 = 0x0800_0000;
/// The chain that accepts the traffic within each network.
pub(crate) const PEERS: &str = "peers";

const IP: [Key; 2] = [Key::V4, Key::V6];
const PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];
const ACCEPT: Step = Plain(E::Accept);
const DROP: Step = Plain(E::Drop);
const RETURN: Step = Plain(E::Return);
const FROM_TASK: Step = Starts(Field::InputLink, b"vs");
const ARP: Step = Starts(Field::EtherType, &[0x08, 0x06]);
const ICMP_V6: Step = Starts(Field::Transport, &[58]);
const SOLICITATION: Step = Starts(Field::IcmpType, &[135]);
const ADVERTISEMENT: Step = Starts(Field::IcmpType, &[136]);
const MULTICAST_REPORT: Step = Starts(Field::IcmpType, &[143]);
const LINK_LOCAL: &[u8] = &[0xfe, 0x80];

/// The family of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layer {
    Bridge,
    Inet,
}

/// The type of a set's key, or of one of its parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Link,
    Mac,
    V4,
    V6,
    /// An IPv6 address without its first byte. Only some versions of `nft` have a type for the whole
    /// target of an advertisement, so no set of addresses would load from every saved ruleset.
    Target,
    Port,
}

/// A set of one of the tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Set {
    Isolated(Key),
    Internal(Key),
    /// The addresses of all members, which only their links may use.
    Taken(Key),
    /// Links, each with one of its addresses.
    Own(Key),
    /// The members of one network.
    Network(u64, Key),
    /// Host addresses of the mesh's other nodes. Its other addresses belong to tasks.
    Hosts(Key),
    /// This host's ports for the ingress.
    Routes,
    /// Other hosts' addresses and ports for the ingress.
    RemoteRoutes(Key),
}

impl Set {
    /// Returns the sets that always exist.
    pub(crate) fn fixed() -> impl Iterator<Item = Self> {
        let kinds: [fn(Key) -> Self; 6] = [
            Self::Isolated,
            Self::Internal,
            Self::Taken,
            Self::Own,
            Self::Hosts,
            Self::RemoteRoutes,
        ];
        let others =
            [Self::Isolated(Key::Link), Self::Taken(Key::Mac), Self::Own(Key::Mac), Self::Routes];
        kinds
            .into_iter()
            .flat_map(|kind| IP.map(kind))
            .chain(others)
            .chain([Self::Taken(Key::Target), Self::Own(Key::Target)])
    }

    pub(crate) fn of_network(id: u64) -> [Self; 3] {
        [Key::Link, Key::V4, Key::V6].map(|key| Self::Network(id, key))
    }

    pub(crate) fn layer(self) -> Layer {
        let is_bridge = matches!(self, Self::Taken(_)) || self.keys().contains(&Key::Link);
        if is_bridge { Layer::Bridge } else { Layer::Inet }
    }

    pub(crate) fn keys(self) -> Vec<Key> {
        match self {
            Self::Own(key) => vec![Key::Link, key],
            Self::RemoteRoutes(key) => vec![key, Key::Port],
            Self::Routes => vec![Key::Port],
            Self::Isolated(key)
            | Self::Internal(key)
            | Self::Taken(key)
            | Self::Network(_, key)
            | Self::Hosts(key) => vec![key],
        }
    }

    pub(crate) fn name(self) -> String {
        let name = match self {
            Self::Isolated(key) => format!("isolated_{key:?}"),
            Self::Internal(key) => format!("internal_{key:?}"),
            Self::Taken(key) => format!("taken_{key:?}"),
            Self::Own(key) => format!("own_{key:?}"),
            Self::Network(id, key) => format!("network{id}_{key:?}"),
            Self::Hosts(key) => format!("hosts_{key:?}"),
            Self::Routes => "routes".to_owned(),
            Self::RemoteRoutes(key) => format!("routes_{key:?}"),
        };
        name.to_ascii_lowercase()
    }
}

/// A property of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    InputLink,
    OutputLink,
    EtherType,
    SourceMac,
    ArpSender,
    Source(Key),
    Destination(Key),
    Transport,
    IcmpType,
    /// The address that a neighbour advertisement claims.
    NeighbourTarget,
    /// Its [`Key::Target`].
    TargetKey,
    Port,
    /// The destination port before DNAT.
    OriginalPort,
    /// 0 for the original direction of a connection, and 1 for replies.
    Direction,
}

/// A match or an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// An expression that the main table also uses.
    Plain(E),
    /// Matches the first bytes of a field.
    Starts(Field, &'static [u8]),
    In(Vec<Field>, Set),
    NotIn(Vec<Field>, Set),
    /// Matches a destination whose route leads to this link.
    RoutedTo(String),
    Marked,
    Mark,
    Jump(&'static str),
}

use Step::{In, Jump, NotIn, Plain, Starts};

const ORIGINAL: Step = Starts(Field::Direction, &[0]);
const REPLY: Step = Starts(Field::Direction, &[1]);

pub(crate) type Rules = Vec<Vec<Step>>;

/// A subnet that the host routes through a container, such as that of a VPN's clients.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Routed {
    pub(crate) subnet: stead_model::endpoint::IpNet,
    pub(crate) veth: String,
    /// IDs of the container's networks.
    pub(crate) networks: Vec<u64>,
}

impl Routed {
    fn ip(&self) -> Key {
        if self.subnet.addr().is_ipv4() { Key::V4 } else { Key::V6 }
    }

    /// Lets the container send from the subnet.
    fn source(&self) -> Vec<Step> {
        let source = E::Source { network: self.subnet.network(), mask: self.subnet.netmask() };
        vec![is(self.ip()), from(&self.veth), Plain(source), RETURN]
    }

    /// Lets the members of a network use the route, which may be wider than the bridge's subnets.
    fn peers(&self, id: u64) -> Vec<Step> {
        let (ip, network, mask) = (self.ip(), self.subnet.network(), self.subnet.netmask());
        vec![
            is(ip),
            In(vec![Field::Source(ip)], Set::Network(id, ip)),
            NotIn(vec![Field::Source(ip)], Set::Internal(ip)),
            Plain(E::Destination { network, mask }),
            NotIn(vec![Field::Destination(ip)], Set::Isolated(ip)),
            ACCEPT,
        ]
    }
}

/// A chain, with its hook number and priority if it is a base chain.
#[derive(Debug)]
pub(crate) struct Chain {
    pub(crate) name: &'static str,
    pub(crate) hook: Option<(i32, i32)>,
    pub(crate) rules: Rules,
}

/// Returns the chains of a table, each after those that it jumps to. [`PEERS`] is empty.
pub(crate) fn chains(layer: Layer, bridge: &str, routed: &[Routed]) -> Vec<Chain> {
    let chain = |name, rules| Chain { name, hook: None, rules };
    let base = |name, hook, priority, rules| Chain { name, hook: Some((hook, priority)), rules };
    let of_task = |name| vec![FROM_TASK, Jump(name)];
    match layer {
        // Before `br_netfilter`, whose priorities are 0 and -1.
        Layer::Bridge => vec![
            chain(PEERS, Vec::new()),
            chain("claims", claims()),
            chain("source", source(routed)),
            chain("between_ports", between_ports()),
            base("prerouting", libc::NF_BR_PRE_ROUTING, -200, vec![of_task("claims")]),
            // Frames for the bridge's own group addresses skip `prerouting`.
            base("input", libc::NF_BR_LOCAL_IN, -200, vec![of_task("claims"), of_task("source")]),
            base("forward", libc::NF_BR_FORWARD, -200, vec![of_task("between_ports")]),
            base("output", libc::NF_BR_LOCAL_OUT, -200, flooded()),
        ],
        Layer::Inet => {
            let to_bridge = Step::RoutedTo(bridge.to_owned());
            let hairpin = vec![from(bridge), Plain(E::Redirected), to_bridge, Jump("published")];
            vec![
                chain(PEERS, Vec::new()),
                chain("between_tasks", vec![vec![Jump(PEERS)], vec![DROP]]),
                chain("published", published()),
                chain("outbound", outbound(bridge)),
                chain("inbound", inbound(bridge)),
                chain("to_host", to_host()),
                // After DNAT (-100).
                base("prerouting", libc::NF_INET_PRE_ROUTING, -80, vec![hairpin]),
                base("input", libc::NF_INET_LOCAL_IN, -20, input(bridge)),
                base("forward", libc::NF_INET_FORWARD, -20, forward(bridge)),
            ]
        }
    }
}

/// Returns the rules of one network in [`PEERS`].
pub(crate) fn peers(layer: Layer, id: u64, routed: &[Routed]) -> Rules {
    let member = |field, key| In(vec![field], Set::Network(id, key));
    match layer {
        Layer::Bridge => {
            let [input, output] =
                [Field::InputLink, Field::OutputLink].map(|it| member(it, Key::Link));
            vec![vec![input, output, Step::Mark, ACCEPT]]
        }
        Layer::Inet => {
            let mut rules = each_ip(|ip| {
                vec![member(Field::Source(ip), ip), member(Field::Destination(ip), ip), ACCEPT]
            });
            rules.extend(
                routed.iter().filter(|it| it.networks.contains(&id)).map(|it| it.peers(id)),
            );
            rules
        }
    }
}

fn from(link: &str) -> Step {
    Plain(E::From(link.to_owned()))
}

fn to(link: &str) -> Step {
    Plain(E::To(link.to_owned()))
}

fn is(ip: Key) -> Step {
    Plain(E::Family(if ip == Key::V4 { Family::V4 } else { Family::V6 }))
}

/// Returns a rule for each IP version.
fn each_ip(rule: impl Fn(Key) -> Vec<Step>) -> Rules {
    IP.map(|ip| [vec![is(ip)], rule(ip)].concat()).to_vec()
}

/// Drops a frame whose `field` has the address of a member on another link than `link`.
fn drop_foreign(link: Field, field: Field, key: Key) -> Vec<Step> {
    vec![In(vec![field], Set::Taken(key)), NotIn(vec![link, field], Set::Own(key)), DROP]
}

/// Keeps a task from attracting a member's traffic. Runs before the bridge learns the MAC address.
fn claims() -> Rules {
    let foreign = |field, key| drop_foreign(Field::InputLink, field, key);
    let advertisement = vec![is(Key::V6), ICMP_V6, ADVERTISEMENT];
    vec![
        foreign(Field::SourceMac, Key::Mac),
        [vec![ARP], foreign(Field::ArpSender, Key::V4)].concat(),
        [advertisement, foreign(Field::TargetKey, Key::Target)].concat(),
    ]
}

/// Towards the host, no task has another member's address, and an isolated one has only its own.
/// It may also use the subnets that the host routes through it.
fn source(routed: &[Routed]) -> Rules {
    let own = |field, key| In(vec![Field::InputLink, field], Set::Own(key));
    let icmp = |rest: &[Step]| [&[is(Key::V6), ICMP_V6][..], rest].concat();
    let link_local = || Starts(Field::Source(Key::V6), LINK_LOCAL);
    let target = Field::NeighbourTarget;
    let mut rules = each_ip(|ip| drop_foreign(Field::InputLink, Field::Source(ip), ip));
    rules.extend([
        // The host strips nested tags of VLAN 0, which hide the addresses from these rules.
        vec![Starts(Field::EtherType, &[0x81, 0x00]), DROP],
        vec![Starts(Field::EtherType, &[0x88, 0xa8]), DROP],
        vec![NotIn(vec![Field::InputLink], Set::Isolated(Key::Link)), RETURN],
        vec![ARP, own(Field::ArpSender, Key::V4), RETURN],
        icmp(&[ADVERTISEMENT, link_local(), Starts(target, LINK_LOCAL), RETURN]),
        icmp(&[
            ADVERTISEMENT,
            NotIn(vec![Field::InputLink, Field::TargetKey], Set::Own(Key::Target)),
            DROP,
        ]),
    ]);
    rules.extend(each_ip(|ip| vec![own(Field::Source(ip), ip), RETURN]));
    rules.extend(routed.iter().map(Routed::source));
    let discovery = [SOLICITATION, ADVERTISEMENT, MULTICAST_REPORT];
    rules.extend(discovery.map(|kind| icmp(&[kind, link_local(), RETURN])));
    rules.push(vec![DROP]);
    rules
}

/// Within a network any source address is allowed, so that a container can be a router.
fn between_ports() -> Rules {
    let isolated = |link| vec![In(vec![link], Set::Isolated(Key::Link)), DROP];
    vec![
        vec![Jump(PEERS)],
        vec![Step::Marked, Jump("source")],
        vec![Step::Marked, ACCEPT],
        isolated(Field::InputLink),
        isolated(Field::OutputLink),
    ]
}

/// The bridge sends a frame to all ports when it does not know the MAC address.
fn flooded() -> Rules {
    each_ip(|ip| {
        let foreign = drop_foreign(Field::OutputLink, Field::Destination(ip), ip);
        [vec![Starts(Field::OutputLink, b"vs")], foreign].concat()
    })
}

/// Allows a connection from a task to a port that another task publishes.
fn published() -> Rules {
    let mut rules = vec![vec![REPLY, Step::Mark, RETURN]];
    rules.extend(each_ip(|ip| vec![In(vec![Field::Source(ip)], Set::Internal(ip)), RETURN]));
    let route = || In(vec![Field::OriginalPort], Set::Routes);
    rules.extend(PROTOCOLS.map(|protocol| vec![Plain(E::Protocol(protocol)), route(), RETURN]));
    rules.push(vec![Step::Mark]);
    rules
}

fn forward(bridge: &str) -> Rules {
    let mut rules = vec![vec![from(bridge), Step::Marked, ACCEPT]];
    for protocol in PROTOCOLS {
        // The other node sees this host's address, as it does for the ingress.
        rules.extend(each_ip(|ip| {
            let route = In(vec![Field::Destination(ip), Field::Port], Set::RemoteRoutes(ip));
            vec![from(bridge), Plain(E::Protocol(protocol)), route, ORIGINAL, DROP]
        }));
    }
    let isolated = |field, ip| In(vec![field], Set::Isolated(ip));
    rules.extend(each_ip(|ip| {
        vec![from(bridge), isolated(Field::Source(ip), ip), Jump("outbound")]
    }));
    rules.extend(each_ip(|ip| {
        vec![to(bridge), isolated(Field::Destination(ip), ip), Jump("inbound")]
    }));
    rules
}

fn from_remote_task(chain: &'static str) -> Rules {
    each_ip(|ip| {
        vec![from(mesh::LINK), NotIn(vec![Field::Source(ip)], Set::Hosts(ip)), Jump(chain)]
    })
}

fn outbound(bridge: &str) -> Rules {
    let mut rules = vec![vec![to(bridge), Jump("between_tasks")]];
    rules.extend(each_ip(|ip| {
        let to_task = NotIn(vec![Field::Destination(ip)], Set::Hosts(ip));
        vec![to(mesh::LINK), to_task, Jump("between_tasks")]
    }));
    rules.push(vec![REPLY, ACCEPT]);
    // The main table counts the forwarding probe, and then drops it.
    rules.extend(each_ip(|ip| {
        let probe = ProbeTarget::of(if ip == Key::V4 { Family::V4 } else { Family::V6 });
        let (network, mask) = crate::filter::subnet(probe.address, u8::MAX);
        let (udp, port) = (E::Protocol(Protocol::Udp), E::Port(PROBE_PORT));
        [E::Destination { network, mask }, udp, port, E::Accept].map(Plain).to_vec()
    }));
    rules.extend(each_ip(|ip| vec![In(vec![Field::Source(ip)], Set::Internal(ip)), DROP]));
    rules
}

/// Also repeats the main table's filter, which a flush deletes.
fn inbound(bridge: &str) -> Rules {
    let mut rules = vec![vec![from(bridge), Jump("between_tasks")]];
    rules.extend(from_remote_task("between_tasks"));
    let allowed = [from(mesh::LINK), Plain(E::Established), Plain(E::Redirected)];
    rules.extend(allowed.map(|step| vec![step, ACCEPT]));
    rules.push(vec![DROP]);
    rules
}

fn input(bridge: &str) -> Rules {
    [vec![vec![from(bridge), Jump("to_host")]], from_remote_task("to_host")].concat()
}

/// The host's programs, such as the userland proxy and the ingress, would relay a connection.
fn to_host() -> Rules {
    let to_loopback = Starts(Field::Destination(Key::V4), &[127]);
    let mut rules = vec![
        vec![REPLY, ACCEPT],
        vec![is(Key::V6), ICMP_V6, SOLICITATION, ACCEPT],
        vec![is(Key::V6), ICMP_V6, ADVERTISEMENT, ACCEPT],
        // The DNS server of the agent or its interim process.
        vec![is(Key::V4), Plain(E::Redirected), to_loopback, ACCEPT],
    ];
    let route = || In(vec![Field::Port], Set::Routes);
    rules.extend(PROTOCOLS.map(|protocol| vec![Plain(E::Protocol(protocol)), route(), DROP]));
    rules.extend(each_ip(|ip| vec![In(vec![Field::Source(ip)], Set::Internal(ip)), DROP]));
    rules
}
