//! Ends the connections of a client whose certificate a new table no longer accepts. A WebSocket, a
//! streamed response or a TCP route would otherwise never be checked again.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::{Policies, Policy};
use crate::server::worker::Worker;
use crate::stream::Stream;

/// The certificate of one connection.
pub(crate) struct Revocation {
    chain: Vec<CertificateDer<'static>>,
    /// A certificate that has expired since can still be revoked.
    opened: UnixTime,
    policies: Policies,
}

impl Revocation {
    /// Returns `None` if the client sent no certificate.
    pub(crate) fn of(stream: &Stream, policies: &Policies) -> Option<Box<Self>> {
        let Stream::Tls(tls) = stream else { return None };
        let chain = tls.get_ref().1.peer_certificates()?.to_vec();
        Some(Box::new(Self { chain, opened: UnixTime::now(), policies: policies.clone() }))
    }

    /// Returns once a policy that accepted the certificate refuses it, or is gone.
    pub(crate) async fn wait(&mut self, worker: &Worker) {
        while !self.is_refused_by(&worker.view().router.policies) {
            worker.updated().await;
        }
    }

    fn is_refused_by(&mut self, next: &Policies) -> bool {
        let previous = std::mem::replace(&mut self.policies, next.clone());
        let times = [self.opened, UnixTime::now()];
        let accepts = |it: &Policy| times.iter().any(|at| it.verify(&self.chain, *at).is_ok());
        previous.iter().any(|(name, old)| {
            !next.get(name).is_some_and(|new| Arc::ptr_eq(old, new) || accepts(new)) && accepts(old)
        })
    }
}
