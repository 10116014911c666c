//! `setup -join ssh://…`: fetches the RPC address and a join token from a server.

use std::net::{IpAddr, SocketAddr};

use stead_api_client::v1;
use stead_model::reason::Refusal;
use stead_remote::destination::SCHEME;
use stead_remote::host::{operator, query};
use stead_remote::{Destination, RemoteError};
use stead_view::JoinToken;

use super::{Login, confirm, failed, prompts};
use crate::exit::Failure;
use crate::output;
use crate::setup::Args;

/// Returns the server to log in to, if `-join` names one. Any other address needs a token.
pub(crate) fn server(args: &Args) -> Result<Option<Destination>, Failure> {
    match args.join.as_deref() {
        Some(address) if address.starts_with(SCHEME) => address
            .parse::<Destination>()
            .map(Some)
            .map_err(|cause| Failure::new(format!("invalid -join address `{address}`: {cause}"))),
        Some(_) if args.token.is_none() => Err(Failure::new("-join requires -token").hint(
            "run `stead operator join-token` on a server, or pass `-join ssh://root@SERVER`",
        )),
        Some(_) | None => Ok(None),
    }
}

/// Sets `-join` and `-token` in `args` to the server's RPC address and a token. Returns false if a
/// dry run cannot continue, because the server accepts no other hosts yet. `check_host` checks the
/// new host before the server is changed.
pub(crate) fn resolve(
    Login { host, shell }: &mut Login,
    args: &mut Args,
    listen: Option<IpAddr>,
    check_host: impl FnOnce() -> Result<(), Failure>,
) -> Result<bool, Failure> {
    let role = if args.server { "server" } else { "client" };
    let path = v1::create_join_token().with("role", role).with("ttl", "1h").target();
    let create = ["api", "-X", "PUT", path.as_str()];
    let mut created = query::<JoinToken>(shell, &create);
    let ip = |it: &JoinToken| it.address.parse::<SocketAddr>().ok().map(|address| address.ip());
    let is_closed = match &created {
        Ok(token) => listen.is_some() && ip(token) != listen,
        Err(RemoteError::Command { output, .. }) => output.contains(Refusal::RpcDisabled.text()),
        Err(_) => false,
    };
    if is_closed {
        let address = listen.map_or_else(|| "its private address".to_owned(), |it| it.to_string());
        output::line(format!("- on {host}, open the RPC port on {address}, and restart the agent"));
        if args.dry_run {
            output::line("- install stead on the new host, and join that server");
            return Ok(false);
        }
        check_host()?;
        if prompts(args.yes) {
            confirm()?;
        }
        let mut open = vec!["join-token", "-client", "-ttl", "1m"];
        if listen.is_some() {
            open.extend(["-listen", address.as_str()]);
        }
        operator(shell, &open).map_err(failed(host))?;
        created = query(shell, &create);
    }
    let created = created.map_err(|error| {
        failed(host)(error).hint("-join must name a host on which a stead server is running")
    })?;
    if ip(&created).is_some_and(|it| it.is_loopback()) {
        return Err(Failure::new(format!("{host} accepts agents only on {}", created.address))
            .hint("pass -listen with the address at which the new host reaches it"));
    }
    args.join = Some(created.address);
    args.token = Some(created.token);
    Ok(true)
}
