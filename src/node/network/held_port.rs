//! Makes the clients of a port wait for its listener. Their SYNs are dropped instead of refused, so
//! TCP retransmits them, by default for two minutes.

use std::io;
use std::path::PathBuf;

use crate::cni::namespace::inside;
use crate::nftables::Nftables;
use crate::rules::{Chain, Expression as E, Hook, Table};
use crate::types::Protocol;

/// Holds the connections from outside `namespace` to `port`, until the result is dropped or this
/// process exits.
pub async fn hold(namespace: PathBuf, port: u16) -> io::Result<impl Send> {
    let from_outside = E::NotFrom("lo".to_owned());
    let rules = vec![vec![from_outside, E::Protocol(Protocol::Tcp), E::Port(port), E::Drop]];
    let chain = Chain { name: "inbound", hook: Hook::Prerouting, priority: 0, nat: false, rules };
    let table = Table { counters: Vec::new(), maps: Vec::new(), chains: vec![chain] };
    inside(namespace, move || {
        let name = format!("held-{port}-stead");
        let mut owner = Nftables::open(name.clone())?;
        owner.replace_owned(&name, &table, &[]).map(|()| owner)
    })
    .await
}
