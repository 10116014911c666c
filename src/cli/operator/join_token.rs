//! The `operator join-token` command.

use http::Method;
use stead_view::JoinToken;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output;
use crate::request::send;

/// Create a token that lets another host join the cluster
///
/// The token identifies the cluster's CA, so the new host can verify the servers and obtain its own
/// certificate without copying any files. Anyone who has the token can join until it expires. A
/// server token also lets another region federate, with `server join -join-token`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Allow joining only as a client; a server has access to all of the cluster's secrets
    #[arg(long)]
    client: bool,
    /// Time until the token expires
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    ttl: String,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let role = if args.client { "client" } else { "server" };
    let query = [("role", role), ("ttl", args.ttl.as_str())];
    let client = connection.client();
    let path = "/v1/operator/join-token";
    let JoinToken { token, expires, address } =
        send(&client, Method::PUT, path, &query, "Error creating join token").await?;
    output::line(token);
    // `-server` alone would disable the client role, and the new host would run no jobs.
    let roles = if args.client { "-client" } else { "-server -client" };
    output::note(format!(
        "The token expires at {expires}. On the new host, run: stead setup {roles} -join \
         {address} -token <token>"
    ));
    Ok(0)
}
