//! Cluster membership routes: `/v1/operator/raft/…`, join tokens, and the agent's join and
//! force-leave.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::IntoResponse as _;
use futures::StreamExt as _;
use serde_json::json;
use stead_api::duration;
use stead_model::{Nanos, Timestamp};
use stead_server::{ServerError, ServerHealth};
use stead_sys::error::{ErrorKind, multierror};
use stead_sys::{address, clock};

use super::regions;
use crate::context::Context;
use crate::error::HttpError;
use crate::forwarder::ResizeProgress;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Error for membership operations on an agent without RPC.
pub(super) const RPC_DISABLED: &str = "RPC is not enabled on this agent: set `tls { rpc = true }`, which generates certificates \
 unless files are configured, and a `bind_addr` that other agents can reach";

/// `PUT /v1/operator/raft/voters?count=&keep=` (not in Nomad). Streams one JSON line per pending
/// step, then `Done` or `Error`. The leader keeps its vote; `keep` is the ID that it must have.
pub(crate) fn set_voters(cx: &Context, query: &Query) -> HandlerResult {
    let count = query.number("count")?.and_then(|count| usize::try_from(count).ok());
    let count = count.ok_or_else(|| HttpError::bad_request("must specify count"))?;
    let forwarder =
        cx.others.as_ref().ok_or_else(|| HttpError::standard(ErrorKind::Invalid, RPC_DISABLED))?;
    let own_id = cx.server()?.raft().id().to_string();
    if query.non_empty("keep").is_some_and(|keep| keep != own_id) {
        let text = "the server to keep is not the leader; hint: run the command again";
        return Err(HttpError::standard(ErrorKind::Conflict, text));
    }
    let lines = forwarder.grow(count).map(|progress| {
        let frame = match progress {
            Ok(ResizeProgress::Waits(text)) => json!({ "Waiting": text }),
            Ok(ResizeProgress::Done(text)) => json!({ "Done": text }),
            Err(error) => json!({ "Error": error.text }),
        };
        Ok::<_, std::convert::Infallible>(Bytes::from(format!("{frame}\n")))
    });
    let kind = [(header::CONTENT_TYPE, "application/x-ndjson")];
    Ok((kind, Body::from_stream(lines)).into_response())
}

/// A server counts as alive if its last contact is more recent than this.
const ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of addresses in one join.
const MAX_ADDRESSES: usize = 64;

const MAX_JOIN_TOKEN_TTL: Nanos = Nanos::from_secs(7 * 24 * 3600);

/// `PUT /v1/operator/join-token?role=&ttl=` (not in Nomad).
pub(crate) fn join_token(cx: &Context, query: &Query) -> HandlerResult {
    let is_server = match query.text("role") {
        "" | "server" => true,
        "client" => false,
        _ => return Err(HttpError::bad_request("role must be server or client")),
    };
    let ttl = duration::parse(query.non_empty("ttl").unwrap_or("1h"));
    let ttl = ttl.map_err(|error| HttpError::bad_request(format!("invalid ttl: {error}")))?;
    if ttl.0 <= 0 || ttl > MAX_JOIN_TOKEN_TTL {
        return Err(HttpError::bad_request(
            "invalid ttl: expected a positive duration of at most one week",
        ));
    }
    let forwarder =
        cx.others.as_ref().ok_or_else(|| HttpError::standard(ErrorKind::Invalid, RPC_DISABLED))?;
    let until = Timestamp(clock::unix_nanos()).plus(ttl);
    let (join_token, address) = forwarder.token(is_server, until)?;
    response::plain(
        query,
        &json!({ "Token": join_token, "Address": address, "Expires": until.rfc3339() }),
    )
}

/// `PUT /v1/operator/raft/recover` (not in Nomad). Applies to the server that receives the request.
pub(crate) fn recover(cx: &Context) -> HandlerResult {
    let forwarder =
        cx.others.as_ref().ok_or_else(|| HttpError::standard(ErrorKind::Invalid, RPC_DISABLED))?;
    forwarder.recover()?;
    Ok(Body::empty().into_response())
}

/// `GET /v1/operator/raft/info` (not in Nomad). Describes the Raft log of the server that receives
/// the request.
pub(crate) fn info(cx: &Context, query: &Query) -> HandlerResult {
    let server = cx.server()?;
    let stats = server.raft().stats();
    let info = json!({
        "Path": server.directory().join("raft.db"),
        "FirstIndex": stats.purged_index + 1,
        "LastIndex": stats.last_log_index,
        "AppliedIndex": stats.applied_index,
        "SnapshotIndex": stats.snapshot_index,
        "Term": stats.term,
    });
    response::plain(query, &info)
}

/// `GET /v1/operator/raft/configuration`.
pub(crate) fn configuration(cx: &Context, query: &Query) -> HandlerResult {
    response::plain(query, &cx.facts.raft_configuration())
}

/// Maps a failed membership change. A refusal is a 409; other errors have Nomad's status.
fn membership_error(error: ServerError) -> HttpError {
    match error {
        ServerError::Conflict(text) => HttpError::standard(ErrorKind::Conflict, text),
        error => HttpError::from(error),
    }
}

async fn remove_server(cx: &Context, query: &Query, id: &str) -> Result<(), HttpError> {
    let server = cx.server()?;
    let removed = if query.flag("leave_volumes", false)? {
        server.remove_server(id).await
    } else {
        server.remove_empty_server(id).await
    };
    removed.map_err(membership_error)
}

/// `DELETE /v1/operator/raft/peer?id=`.
pub(crate) async fn remove_peer(cx: &Context, query: &Query) -> HandlerResult {
    match (query.non_empty("id"), query.non_empty("address")) {
        (Some(id), None) => {
            remove_server(cx, query, id).await?;
            Ok(Body::empty().into_response())
        }
        (None, Some(_)) => {
            let text =
                "Removing a peer by address is not supported in the current raft protocol version";
            Err(HttpError::bad_request(text))
        }
        _ => Err(HttpError::bad_request("Must specify the peer's ID to remove")),
    }
}

/// `PUT /v1/operator/raft/transfer-leadership?id=|address=`. With `replace=true`, the target may be
/// a non-voter that replaces the only voter.
pub(crate) async fn transfer_leadership(cx: &Context, query: &Query) -> HandlerResult {
    let server = cx.server()?;
    let id = match (query.non_empty("id"), query.non_empty("address")) {
        (None, None) => return Err(HttpError::bad_request("must specify id or address")),
        (Some(_), Some(_)) => {
            return Err(HttpError::bad_request("must specify either id or address"));
        }
        (Some(id), None) => id.to_owned(),
        (None, Some(address)) => {
            let found = server.servers_health().into_iter().find(|peer| peer.address == address);
            let text = || format!("address \"{address}\" was not found in the Raft configuration");
            found.ok_or_else(|| HttpError::bad_request(text()))?.id
        }
    };
    if query.flag("replace", false)? {
        server.promote_successor(&id).await.map_err(membership_error)?;
    }
    match server.hand_over(&id).await {
        Ok(()) => Ok(Body::empty().into_response()),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(HttpError::bad_request(error.to_string()))
        }
        Err(error) => Err(membership_error(error)),
    }
}

/// `PUT /v1/agent/join?address=`, repeatable. As in Nomad, failures are reported in the body of
/// a 200. A member of a working cluster federates with the region at the address, unless one of its
/// own peers responds there.
pub(crate) async fn join(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let addresses = addresses(query);
    if addresses.is_empty() {
        return Err(HttpError::bad_request("missing address to join"));
    }
    if addresses.len() > MAX_ADDRESSES {
        let text = format!("too many addresses; the limit is {MAX_ADDRESSES}");
        return Err(HttpError::bad_request(text));
    }
    // A server without a working cluster keeps trying the addresses, which may not be up yet.
    let mut is_retried = false;
    let (joined, errors) = match (regions::join_token(query, body)?, &cx.others) {
        (_, None) => (0, vec![RPC_DISABLED.to_owned()]),
        (Some(token), Some(_)) => regions::federate(cx, &addresses, Some(&token)).await,
        (None, Some(forwarder)) => match forwarder.join(addresses.clone()) {
            Ok(()) => {
                is_retried = true;
                forwarder.reconnect(&addresses).await
            }
            Err(error) if forwarder.is_settled() => {
                let (mut joined, mut errors) = (0, Vec::new());
                if cx.server()?.raft().members().len() > 1 {
                    (joined, errors) = forwarder.reconnect(&addresses).await;
                }
                if joined == 0 {
                    (joined, errors) = regions::federate(cx, &addresses, None).await;
                }
                if joined == 0 {
                    errors.insert(0, error.text);
                }
                (joined, errors)
            }
            Err(error) => (0, vec![error.text]),
        },
    };
    let text = if errors.is_empty() { String::new() } else { multierror(&errors) };
    let (error, warning) = if joined == 0 && !is_retried { (&*text, "") } else { ("", &*text) };
    response::plain(query, &json!({ "num_joined": joined, "error": error, "warning": warning }))
}

/// `PUT /v1/agent/servers?address=`, repeatable. Replaces the server list of a client whose servers
/// have all moved.
pub(crate) fn set_servers(cx: &Context, query: &Query) -> HandlerResult {
    let addresses = addresses(query);
    if addresses.is_empty() {
        return Err(HttpError::bad_request("missing server address"));
    }
    let forwarder =
        cx.others.as_ref().ok_or_else(|| HttpError::standard(ErrorKind::Invalid, RPC_DISABLED))?;
    forwarder.turn_to(addresses)?;
    Ok(Body::empty().into_response())
}

/// Returns the `address` parameters, with the default RPC port added where it is missing.
fn addresses(query: &Query) -> Vec<String> {
    query
        .all("address")
        .filter(|address| !address.is_empty())
        .map(address::server_rpc_addr)
        .collect()
}

/// `PUT /v1/agent/force-leave?node=`. As in Nomad, an unknown name succeeds.
pub(crate) async fn force_leave(cx: &Context, query: &Query) -> HandlerResult {
    let missing = || HttpError::bad_request("missing node to force leave");
    let name = query.non_empty("node").ok_or_else(missing)?;
    let server = cx.server()?;
    if let Some(regions) = cx.regions()
        && regions.force_leave(name).await?
    {
        return Ok(Body::empty().into_response());
    }
    let region = format!(".{}", cx.facts.region());
    let name = name.strip_suffix(&region).unwrap_or(name);
    let known = server.servers_health().into_iter().filter(|peer| peer.name == name);
    let is_alive =
        |peer: &ServerHealth| peer.silence.is_some_and(|silence| silence < ALIVE_TIMEOUT);
    let (alive, dead): (Vec<_>, Vec<_>) = known.partition(is_alive);
    if !alive.is_empty() && server.raft().members().len() == 1 {
        let text = format!("server `{name}` is the only server and cannot be removed");
        return Err(HttpError::standard(ErrorKind::Conflict, text));
    }
    if alive.iter().any(|peer| peer.is_voter) && dead.is_empty() {
        let text = format!(
            "server `{name}` is alive and a voter: stop it first, or reduce the cluster to \
             one voter with `stead operator shrink -to 1`"
        );
        return Err(HttpError::standard(ErrorKind::Conflict, text));
    }
    if let Some(peer) = alive.first().filter(|_| dead.is_empty()) {
        let text = format!(
            "server `{name}` is alive and would be removed permanently: stop it first, or \
             remove it with `stead operator raft remove-peer -peer-id {}`",
            peer.id
        );
        return Err(HttpError::standard(ErrorKind::Conflict, text));
    }
    // A server that lost its disk rejoins with a new ID and may reuse its name. Remove only the
    // dead entries.
    for peer in dead {
        remove_server(cx, query, &peer.id).await?;
    }
    Ok(Body::empty().into_response())
}
