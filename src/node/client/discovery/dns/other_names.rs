//! Resolves the names outside the service domain: from Consul's catalog if it has them, and
//! otherwise through the host's resolvers.

use std::net::IpAddr;

use hickory_proto::op::ResponseCode;
use stead_model::consul::{Query, Request, Response};

use super::consul::{self, ConsulName, Target};
use super::question::{self, Disposition, Domain, QueryTarget, Question};
use super::server::Responder;
use super::{CatalogMiss, Scope, Transport, answer, forward, peer, virtual_name};
use crate::template::external_cache::alloc_of;

/// Response code of a name that does not exist.
const NXDOMAIN: u8 = 3;

impl Responder {
    /// Returns the response to a query that is not in the service domain.
    pub(super) async fn answer_other(
        &self,
        packet: &[u8],
        from: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let forwards = self.scope != Scope::ConsulOnly;
        let mut question = match question::read(packet, &Domain::consul()) {
            Disposition::Noise => return None,
            Disposition::Refused(refusal) => return answer::encode(&refusal, u16::MAX),
            Disposition::Foreign(failure) if forwards => {
                let response = self.forward(packet, from, transport).await;
                return response.or_else(|| answer::encode(&failure, u16::MAX));
            }
            Disposition::Foreign(mut refusal) => {
                if let Some(response) = Box::pin(self.answer_reverse(packet, transport)).await {
                    return Some(response);
                }
                refusal.metadata.response_code = ResponseCode::Refused;
                return answer::encode(&refusal, u16::MAX);
            }
            Disposition::Own(question) => question,
        };
        let miss = match self.targets(&question, from).await {
            Ok(targets) => return self.respond(question, &targets, from, transport).await,
            Err(miss) => miss,
        };
        let response = if forwards {
            // Only the catalog could say that the name does not exist.
            let is_usable = |response: &Vec<u8>| {
                miss == CatalogMiss::Unknown
                    || response.get(3).is_some_and(|it| it & 0xf != NXDOMAIN)
            };
            if let Some(response) = self.forward(packet, from, transport).await.filter(is_usable) {
                return Some(response);
            }
            consul::answer(&mut question, None)
        } else if question.wanted == QueryTarget::Domain {
            question.answer(&Domain::consul(), None)
        } else {
            consul::answer(&mut question, (miss == CatalogMiss::Unknown).then_some(&[]))
        };
        answer::encode(&response, question.limit(transport))
    }

    /// Returns the response if `packet` queries a name that Consul's catalog has.
    pub(super) async fn answer_from_catalog(
        &self,
        packet: &[u8],
        from: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let Disposition::Own(question) = question::read(packet, &Domain::consul()) else {
            return None;
        };
        let targets = self.targets(&question, from).await.ok()?;
        self.respond(question, &targets, from, transport).await
    }

    pub(super) async fn forward(
        &self,
        packet: &[u8],
        from: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let of_host = self.lookup.resolvers_for(from);
        let inside = peer::find(&self.lookup.peers(), from)
            .and_then(|client| Some((client.upstream.clone()?, client.assigned.clone()?)));
        match inside {
            Some((upstream, assigned)) => {
                Box::pin(forward::query_inside(&upstream, &assigned, of_host, packet, transport))
                    .await
            }
            None => forward::query(&of_host, packet, transport).await,
        }
    }

    /// Encodes the response. If the address is a hostname, it has that name's records too.
    async fn respond(
        &self,
        mut question: Question,
        targets: &[Target],
        from: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let mut response = consul::answer(&mut question, Some(targets));
        if let Some(host) = question.host(&Target::instances(targets))
            && let Some(packet) = question.about(&host)
        {
            // The host's resolver may send a name in Consul's domain back here.
            let records =
                if let Disposition::Own(mut next) = question::read(&packet, &Domain::consul()) {
                    let targets = self.targets(&next, from).await.ok();
                    answer::encode(&consul::answer(&mut next, targets.as_deref()), u16::MAX)
                } else {
                    self.forward(&packet, from, transport).await
                };
            question.lead(&mut response, host, records.as_deref());
        }
        answer::encode(&response, question.limit(transport))
    }

    /// Checks the list of names first, so that unknown names start no blocking query.
    async fn targets(&self, question: &Question, from: IpAddr) -> Result<Vec<Target>, CatalogMiss> {
        if let Some((service, address)) = virtual_name::parse(question.query.name())
            && self.scope == Scope::All
        {
            // The address does not depend on the catalog, so it stays valid during an outage.
            let all = Request { query: Query::Services, datacenter: None };
            if let Ok(Response::Services(all)) = self.lookup.consul(all).await.as_deref()
                && !all.keys().any(|known| known.eq_ignore_ascii_case(&service))
            {
                return Err(CatalogMiss::Unknown);
            }
            return Ok(vec![Target::address(address.to_string())]);
        }
        match ConsulName::of(question).ok_or(CatalogMiss::Unknown)? {
            ConsulName::Address(address) => Ok(vec![Target::address(address.to_string())]),
            ConsulName::Node { name, datacenter } => {
                let nodes = self.lookup.consul(Request { query: Query::Nodes, datacenter }).await?;
                let Response::Nodes(nodes) = &*nodes else { return Err(CatalogMiss::Unavailable) };
                let node = nodes.iter().find(|node| node.node.eq_ignore_ascii_case(&name));
                Ok(vec![Target::address(node.ok_or(CatalogMiss::Unknown)?.address.clone())])
            }
            ConsulName::Service { name, tag, datacenter } => {
                let all = Request { query: Query::Services, datacenter: datacenter.clone() };
                let all = self.lookup.consul(all).await?;
                let Response::Services(all) = &*all else { return Err(CatalogMiss::Unavailable) };
                let name = all.keys().find(|known| known.eq_ignore_ascii_case(&name));
                let query = Query::Service(name.ok_or(CatalogMiss::Unknown)?.clone());
                let found = self.lookup.consul(Request { query, datacenter }).await?;
                let Response::Service(found) = &*found else {
                    return Err(CatalogMiss::Unavailable);
                };
                let (mut targets, mut allocs) = (Vec::new(), Vec::new());
                for entry in found {
                    let target = Target::of_service(std::slice::from_ref(entry), tag.as_deref());
                    allocs.extend(alloc_of(&entry.service).filter(|_| !target.is_empty()));
                    targets.extend(target);
                }
                self.lookup.wake(from, allocs).await;
                Ok(targets)
            }
        }
    }
}
