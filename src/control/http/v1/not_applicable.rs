//! Responses for the routes of Nomad that have no meaning in stead. Each is a 501 with the reason,
//! after the route's permission check. `docs/reference/nomad-compatibility.md` lists them.

use crate::error::HttpError;
use crate::response::HandlerResult;

fn because(reason: &str, hint: &str) -> HandlerResult {
    Err(HttpError::not_implemented(format!("{reason}; hint: {hint}")))
}

pub(crate) fn go_profile() -> HandlerResult {
    because(
        "stead is not written in Go, so it has no Go profiles",
        "`stead operator debug` collects logs, metrics and state",
    )
}

pub(crate) fn gossip_keyring() -> HandlerResult {
    because(
        "stead's agents do not gossip outside mutual TLS, so there are no gossip keys",
        "all traffic between agents uses mutual TLS",
    )
}

pub(crate) fn node_identity() -> HandlerResult {
    because(
        "stead's nodes authenticate with certificates, so they have no identity tokens",
        "`stead tls cert info` shows a certificate",
    )
}

pub(crate) fn introduction_token() -> HandlerResult {
    because(
        "stead's nodes join with a join token, so there are no introduction tokens",
        "create one with `stead operator join-token`",
    )
}

pub(crate) fn worker_pool_change() -> HandlerResult {
    because(
        "stead's scheduler workers are tasks that cost nothing while idle, so their number is fixed",
        "set `server.num_schedulers` and restart, or pause scheduling with `stead operator \
         scheduler set-config -pause-eval-broker`",
    )
}

pub(crate) fn vault_upgrade_check() -> HandlerResult {
    because(
        "stead never had Nomad's legacy Vault tokens, so there is nothing to upgrade",
        "`stead job check` reports the needs of job files",
    )
}
