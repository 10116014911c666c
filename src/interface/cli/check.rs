//! The `check` command.

use stead_api::duration;
use stead_api_client::v1;
use stead_view::AgentSelf;

use super::connection::Connection;
use super::exit::Outcome;
use super::output;

/// The exit code for a failed check, as Nagios defines it.
const CRITICAL: u8 = 2;

/// Check the agent's health, for a monitoring system
///
/// Exits with 0 if the agent is healthy, and otherwise prints the reason and exits with 2. A server
/// must have enough peers. An agent that is only a client must know enough servers, and its last
/// heartbeat must not have expired. For a thorough check, run `stead doctor`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Minimum number of other voters that a server must have
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    min_peers: usize,
    /// Minimum number of servers that a client must know
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    min_servers: usize,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let agent = connection.client().call(v1::agent(), "unable to query agent info").await;
    let verdict = agent.map_err(|failure| failure.text).and_then(|agent| judge(&agent, &args));
    let Err(reason) = verdict else { return Ok(0) };
    // Monitoring systems read stdout.
    output::line(reason);
    Ok(CRITICAL)
}

fn judge(agent: &AgentSelf, args: &Args) -> Result<(), String> {
    let stat = |section: &str, name: &str| {
        let value = agent.stats.get(section).and_then(|values| values.get(name)?.as_str());
        value.ok_or_else(|| format!("the agent does not report {section}.{name}"))
    };
    let at_least = |what: &str, known: usize, min: usize| {
        let text =
            || format!("known {what}: {known}, is less than expected number of {what}: {min}");
        if known < min { Err(text()) } else { Ok(()) }
    };
    if agent.stats.contains_key("nomad") {
        let peers = stat("raft", "num_peers")?.parse().unwrap_or(0);
        return at_least("peers", peers, args.min_peers);
    }
    let (age, ttl) = (stat("client", "last_heartbeat")?, stat("client", "heartbeat_ttl")?);
    let is_fresh =
        matches!((duration::parse(age), duration::parse(ttl)), (Ok(age), Ok(ttl)) if age < ttl);
    if !is_fresh {
        return Err(format!("last heartbeat was {age} ago, but the heartbeat TTL is {ttl}"));
    }
    let servers = stat("client", "known_servers")?.split(',').filter(|server| !server.is_empty());
    at_least("servers", servers.count(), args.min_servers)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::decode;

    #[test]
    fn a_client_needs_servers_and_a_fresh_heartbeat() {
        let check = |servers: &str, age: &str| {
            let client =
                json!({ "known_servers": servers, "last_heartbeat": age, "heartbeat_ttl": "10s" });
            let agent = decode(json!({ "stats": { "client": client } })).unwrap();
            judge(&agent, &Args { min_peers: 0, min_servers: 2 })
        };
        assert_eq!(check("a:4647,b:4647", "900ms"), Ok(()));
        assert!(check("a:4647", "900ms").unwrap_err().starts_with("known servers: 1,"));
        assert!(check("a:4647,b:4647", "1m0s").unwrap_err().starts_with("last heartbeat was 1m0s"));
    }
}
