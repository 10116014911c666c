//! The `operator join-token` command.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;

use stead_model::reason::Refusal;
use stead_sys::clock;
use stead_view::{JoinAddress, JoinToken};

use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::{decode, failed};

const CONTEXT: &str = "Error creating join token";
const RESTART_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Create a token that lets another host join the cluster
///
/// The token identifies the cluster's CA, so the new host can verify the servers and obtain its own
/// certificate without copying any files. Anyone who has the token can join until it expires. A
/// server token also lets another region federate, with `server join -join-token`.
///
/// A server that accepts no other hosts yet opens its RPC port on its private address, and restarts
/// its agent. Tasks keep running.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Allow joining only as a client; a server has access to all of the cluster's secrets
    #[arg(long)]
    client: bool,
    /// Time until the token expires
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    ttl: String,
    /// IP address on which the server starts to accept other hosts [default: its only private one]
    #[arg(long, value_name = "IP")]
    listen: Option<IpAddr>,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let role = if args.client { "client" } else { "server" };
    let query = [("role", role), ("ttl", args.ttl.as_str())];
    let client = connection.client();
    // The server checks the arguments before any port is opened.
    let mut response = client.respond(&v1::create_join_token().query(&query)).await;
    let is_closed = matches!(&response, Err(ClientError::Status { body, .. })
        if Refusal::of(body) == Some(Refusal::RpcDisabled));
    if is_closed || (response.is_ok() && args.listen.is_some()) {
        listen(&client, args.listen).await?;
        response = client.respond(&v1::create_join_token().query(&query)).await;
    }
    let JoinToken { token, expires, address } =
        decode(response.and_then(|it| it.json()).map_err(failed(CONTEXT))?)?;
    output::line(token);
    // `-server` alone would disable the client role, and the new host would run no jobs.
    let roles = if args.client { "-client" } else { "-server -client -grow" };
    output::note(format!(
        "The token expires at {expires}. On the new host, run: stead setup {roles} -join \
         {address} -token <token>"
    ));
    if address.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback()) {
        output::note("warning: other hosts cannot reach this address; hint: pass -listen");
    }
    Ok(0)
}

/// Opens the server's RPC port, and waits for its agent to restart.
async fn listen(client: &Client, chosen: Option<IpAddr>) -> Result<(), Failure> {
    let status = client.call(v1::join_listener(), CONTEXT).await?;
    if status.address.parse().is_ok_and(|it: SocketAddr| Some(it.ip()) == chosen) {
        return Ok(());
    }
    let address = match chosen {
        Some(address) => address.to_string(),
        None => only_private(&status.candidates)?,
    };
    for it in client.find(v1::operations()).await.unwrap_or_default() {
        output::note(format!("warning: the agent's restart interrupts {} {:.8}", it.kind, it.id));
        // A script cannot be asked, and proceeds.
        if !output::confirm("Continue? [y/N]").unwrap_or(true) {
            return Err(Failure::new("Nothing was changed"));
        }
    }
    let request = json!({ "Address": address, "AllowPublic": chosen.is_some() });
    client.call(v1::set_join_listener().body(&request), CONTEXT).await?;
    output::note(format!(
        "Opening TCP port {} on {address}. The agent restarts, and tasks keep running.",
        status.port
    ));
    let started = clock::monotonic();
    while started.elapsed() < RESTART_TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
        let status = client.find(v1::join_listener()).await;
        if status.is_some_and(|it| !it.address.is_empty()) {
            return Ok(());
        }
    }
    Err(Failure::new(format!("{CONTEXT}: the agent has not restarted"))
        .hint("see its log with `journalctl -u stead -e`"))
}

/// Returns the best private address, if only one interface has any.
fn only_private(candidates: &[JoinAddress]) -> Result<String, Failure> {
    let mut private = candidates.iter().filter(|it| !it.is_public);
    if let Some(first) = private.next()
        && private.all(|it| it.interface == first.interface)
    {
        return Ok(first.address.clone());
    }
    let describe = |it: &JoinAddress| {
        let reach = if it.is_public { "public" } else { "private" };
        format!("{} ({}, {reach})", it.address, it.interface)
    };
    let all: Vec<String> = candidates.iter().map(describe).collect();
    let hint = if all.is_empty() {
        "connect the server to a network".to_owned()
    } else {
        format!("pass -listen with the address that the new hosts reach: {}", all.join(", "))
    };
    Err(Failure::new(format!("{CONTEXT}: RPC is not enabled on this server")).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_or_ambiguous_address_is_never_the_default() {
        let all = [
            ("203.0.113.1", "eth0", true),
            ("10.0.0.1", "eth1", false),
            ("100.64.0.1", "vpn", false),
        ];
        let all = all.map(|(address, interface, is_public)| JoinAddress {
            address: address.to_owned(),
            interface: interface.to_owned(),
            is_public,
        });
        assert_eq!(only_private(&all[..2]).unwrap(), "10.0.0.1");
        for candidates in [&all[..1], &all[..]] {
            let hint = only_private(candidates).unwrap_err().hint.unwrap();
            assert!(hint.contains("203.0.113.1 (eth0, public)"), "{hint}");
        }
    }
}
