//! Obtains and renews the certificate of one service of an allocation. Its key is generated here,
//! and exists only in the memory of the agent and the proxy or native task.

use std::sync::Arc;
use std::time::Duration;

use stead_feature::now;
use stead_model::AllocId;
use stead_sys::backoff::Backoff;
use stead_sys::{clock, error};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::DropGuard;

use super::Node;
use crate::catalog::{FullSignResponse, SignRequest};
use crate::identity;
use crate::proxy::Credentials;

const SIGN_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay after a failure. It doubles with each further one.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// Lower limit of the time until a renewal, for a node whose clock is ahead of the leader's.
const MIN_RENEWAL_SECONDS: i64 = 60;
/// Longest sleep, which bounds the effect of a change of the clock.
const MAX_SLEEP: Duration = Duration::from_hours(1);

/// A certificate that is renewed until this is dropped.
#[derive(Debug)]
pub(super) struct Leaf {
    state: watch::Receiver<State>,
    _renewal: DropGuard,
}

#[derive(Debug, Clone, Default)]
pub(super) struct State {
    /// The last certificate.
    pub(super) credentials: Option<Credentials>,
    /// The same in Consul's form.
    pub(super) for_consul: Option<Credentials>,
    /// Their expiry, in Unix seconds.
    pub(super) not_after: i64,
    /// The cause, if the last request failed.
    pub(super) error: Option<String>,
}

impl Leaf {
    pub(super) fn request(node: &Arc<Node>, alloc: &AllocId, service: &str) -> Self {
        let (out, state) = watch::channel(State::default());
        let stop = node.tasks.stop_token().child_token();
        let renewal = renew(Arc::clone(node), alloc.clone(), service.to_owned(), out);
        let leaf = Self { state, _renewal: stop.clone().drop_guard() };
        node.tasks.spawn("certificate", async move {
            stop.run_until_cancelled(renewal).await;
        });
        leaf
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<State> {
        self.state.clone()
    }

    pub(super) fn state(&self) -> State {
        self.state.borrow().clone()
    }
}

async fn renew(node: Arc<Node>, alloc: AllocId, service: String, out: watch::Sender<State>) {
    let mut delays = RETRY_BACKOFF.start();
    while !out.is_closed() {
        match sign(&node, &alloc, &service).await {
            Ok(state) => {
                // A leader of an earlier release is about to be upgraded.
                let not_after = if state.for_consul.is_some() { state.not_after } else { 0 };
                out.send_replace(state);
                node.signed.notify_one();
                delays.reset();
                let half = not_after.saturating_sub(now()) / 2;
                let due = now().saturating_add(half.max(MIN_RENEWAL_SECONDS));
                // A clock that is behind, or is set back, must not postpone the renewal.
                let signed = clock::monotonic();
                while let Ok(left @ 1..) = u64::try_from(due - now())
                    && signed.elapsed() < identity::LEAF_LIFETIME / 2
                {
                    sleep(Duration::from_secs(left).min(MAX_SLEEP)).await;
                }
            }
            Err(cause) => {
                let error = format!("failed to get a certificate for {service:?}: {cause}");
                out.send_modify(|state| state.error = Some(error));
                node.signed.notify_one();
                delays.sleep().await;
            }
        }
    }
}

/// Returns a new key with its certificates.
async fn sign(node: &Node, alloc: &AllocId, service: &str) -> Result<State, String> {
    let (key, csr) = identity::new_request().map_err(|cause| error::chain(&cause))?;
    let request = SignRequest { alloc_id: alloc.clone(), service: service.to_owned(), csr };
    let signed = node.cx.call_leader("connect/sign", &request, SIGN_TIMEOUT).await;
    let FullSignResponse { base, consul_certificate } = signed.map_err(|cause| cause.text)?;
    let with_key = |certificate| Credentials { certificate, key: key.clone() };
    Ok(State {
        credentials: Some(with_key(base.certificate)),
        for_consul: consul_certificate.map(with_key),
        not_after: base.not_after,
        error: None,
    })
}
