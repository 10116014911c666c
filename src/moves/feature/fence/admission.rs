//! Refuses automatic failover while a server would grant no lease as the leader.

use stead_client::fence::NODE_ATTRIBUTE;
use stead_model::standby::is_automatic;
use stead_model::{Job, Node};
use stead_server::Server;

/// Returns the reason why `job` cannot turn on automatic failover. A job that has it can still change.
pub(crate) fn refusal(server: &Server, job: &Job) -> Option<String> {
    let state = server.state();
    if !is_automatic(job) || state.job(&job.key()).is_some_and(|it| is_automatic(it)) {
        return None;
    }
    let members = server.raft().members();
    let peers = members.iter().filter(|it| it.id != server.raft().id());
    let older = peers.map(|it| &it.member).find(|member| {
        let named = state.nodes().filter(|node| node.name == member.name);
        let nodes: Vec<&Node> = named.map(|node| &**node).collect();
        !grants_leases(&member.version, env!("CARGO_PKG_VERSION"), &nodes)
    })?;
    Some(format!(
        "automatic failover would stop the job whenever server {} is the leader, because its \
         version {} grants no fencing leases; hint: upgrade all servers first, or use manual failover",
        older.name, older.version
    ))
}

/// `nodes` have the server's name. Only their attributes distinguish builds of one version.
fn grants_leases(version: &str, own: &str, nodes: &[&Node]) -> bool {
    let is_newer = !matches!(version, "" | "0.1.0" | "0.2.0");
    let may_fence =
        nodes.is_empty() || nodes.iter().any(|it| it.attributes.contains_key(NODE_ATTRIBUTE));
    is_newer || (version == own && may_fence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_without_fencing_grant_no_leases() {
        let (old, mut new) = (Node::default(), Node::default());
        new.attributes.insert(NODE_ATTRIBUTE.to_owned(), "1".to_owned());
        assert!(!grants_leases("0.2.0", "0.3.0", &[]) && !grants_leases("0.1.0", "0.2.0", &[]));
        assert!(!grants_leases("0.2.0", "0.2.0", &[&old]));
        assert!(grants_leases("0.2.0", "0.2.0", &[&old, &new]));
        assert!(grants_leases("0.3.0", "0.4.0", &[&old]));
    }
}
