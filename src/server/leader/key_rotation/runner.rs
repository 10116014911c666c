//! The root key rotation loop.
//!
//! All pending work is derived from the state, and each step is a single command, so a new leader
//! resumes where the previous one stopped.

use stead_model::Nanos;
use stead_model::root_key::Rotation;
use stead_state::Intent;
use stead_state::command::SealedAgain;
use stead_sys::tasks::Stop;
use tokio::sync::mpsc;

use super::{Step, next, retired};
use crate::error::ServerError;
use crate::leader::event_loop::sleep_until;
use crate::{Server, now};

/// Approximate number of bytes re-encrypted per command. Bounds the delay for other writes.
const AT_ONCE: usize = 256 * 1024;
/// Delay after a failed step.
const AGAIN: Nanos = Nanos::from_secs(60);

pub(crate) async fn run(server: Server, mut hints: mpsc::Receiver<()>, stop: Stop) {
    while !stop.is_cancelled() {
        let every = server.inner.config.rotate_every;
        let deadline = match next(&server.state(), every, now()) {
            Step::Sleep(until) => until,
            step => match perform(&server, step).await {
                Ok(()) => continue,
                Err(error) => {
                    tracing::warn!(%error, "root key rotation failed");
                    Some(now().plus(AGAIN))
                }
            },
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe: the next iteration reads the latest state.
            hint = hints.recv() => if hint.is_none() { return },
            () = sleep_until(deadline) => {}
        }
    }
}

async fn perform(server: &Server, step: Step) -> Result<(), ServerError> {
    let intent = match step {
        Step::MakeFirst => return server.active_root_key().await.map(drop),
        Step::Prepublish(at) => {
            return server.rotate_root_key(Rotation::Prepublish(at)).await.map(drop);
        }
        Step::Activate(id) => Intent::ActivateRootKey(id),
        Step::SealAgain => Intent::SealAgain(sealed_again(server).await?),
        Step::Sleep(_) => return Ok(()),
    };
    server.propose(intent).await.map(drop)
}

/// Re-encrypts a batch of variables with the active key. A variable that cannot be decrypted does
/// not block the others.
async fn sealed_again(server: &Server) -> Result<Vec<SealedAgain>, ServerError> {
    let active = server.active_root_key().await?;
    let state = server.state();
    let (mut done, mut bytes, mut failed) = (Vec::new(), 0, None);
    for variable in retired(&state) {
        let key = &variable.metadata.key;
        let opened = server.open_variable(&state, variable);
        let keyring = &server.inner.config.keyring;
        let sealed = opened.and_then(|opened| {
            keyring.seal(&active, key, &opened.items).map_err(ServerError::Keyring)
        });
        match sealed {
            Ok(sealed) => {
                bytes += sealed.data.len();
                let modify_index = variable.metadata.modify_index;
                done.push(SealedAgain { key: key.clone(), modify_index, sealed });
            }
            Err(error) => failed = Some(error),
        }
        if bytes > AT_ONCE {
            break;
        }
    }
    match failed {
        Some(error) if done.is_empty() => Err(error),
        _ => Ok(done),
    }
}
