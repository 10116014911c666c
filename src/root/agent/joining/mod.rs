//! Prepares a server for new hosts, without a shell on it.
//!
//! - `listener` opens the RPC port on an address that the operator selects.
//! - `binary` lets a new host download this program.

mod binary;
mod listener;

use std::sync::Arc;

use stead_config::Config;
use stead_feature::{Context, Feature, Route, decode, respond, routes};

use super::reload::Reloader;

pub(super) struct Joining {
    cx: Arc<Context>,
    reloader: Arc<Reloader>,
    /// The advertised RPC address, if other hosts can connect to it.
    address: Option<String>,
    port: u16,
    tickets: binary::Tickets,
}

const ROUTES: &[Route<Joining>] = routes! { |it: Joining, r|
    Get "operator/listener", Management, Leader => respond(&listener::status(it));
    Put "operator/listener", Management, Leader => respond(&listener::open(it, decode(r.body)?).await?);
    Put "operator/join-binary", Management, Leader => respond(&binary::offer(it).await?);
    Get "operator/join-binary/*", Public, Agent => binary::send(it, r.id()).await;
};

impl Feature for Joining {
    fn routes() -> &'static [Route<Self>] {
        ROUTES
    }
}

impl Joining {
    pub(super) fn new(cx: &Arc<Context>, config: &Config, reloader: &Arc<Reloader>) -> Self {
        let bound = super::build::rpc_address(config).filter(|address| !address.is_loopback());
        Self {
            cx: Arc::clone(cx),
            reloader: Arc::clone(reloader),
            address: bound.map(|_| config.rpc_advertise.clone()),
            port: config.rpc_port,
            tickets: binary::Tickets::default(),
        }
    }
}
