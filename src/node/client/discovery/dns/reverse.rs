//! Answers PTR queries on Consul's DNS port, for the addresses of nodes and services.

use std::net::IpAddr;

use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{RData, RecordType};
use stead_model::consul::{Query, Response};

use super::question::{Domain, QueryTarget};
use super::server::Responder;
use super::{Transport, answer, project};

/// Maximum number of nodes whose services are searched. Each takes a blocking query.
const MAX_NODES: usize = 64;

impl Responder {
    /// Returns the response if `packet` queries the name of an address in the catalog.
    pub(super) async fn answer_reverse(
        &self,
        packet: &[u8],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let (mut question, _) = project::read(packet)?;
        let network = question.query.name().parse_arpa_name().ok()?;
        if question.query.query_type() != RecordType::PTR
            || network.prefix_len() != network.max_prefix_len()
        {
            return None;
        }
        let target = PTR(answer::host_name(&self.catalog_name(network.addr()).await?)?);
        question.wanted = QueryTarget::Domain;
        let mut response = question.answer(&Domain::consul(), None);
        response.authorities.clear();
        response.add_answer(answer::record(question.query.name().clone(), RData::PTR(target)));
        answer::encode(&response, question.limit(transport))
    }

    /// As in Consul, a node takes precedence over the services at its address.
    async fn catalog_name(&self, address: IpAddr) -> Option<String> {
        let matches = |text: &str| text.parse::<IpAddr>() == Ok(address);
        let nodes = self.lookup.consul(Query::Nodes.into()).await.ok()?;
        let Response::Nodes(nodes) = &*nodes else { return None };
        if let Some(node) = nodes.iter().find(|node| matches(&node.address)) {
            return Some(format!("{}.node.{}.consul", node.node, node.datacenter));
        }
        for node in nodes.iter().take(MAX_NODES) {
            let found = self.lookup.consul(Query::Node(node.node.clone()).into()).await.ok()?;
            if let Response::Node(Some(found)) = &*found
                && let Some(service) = found.services.values().find(|it| matches(&it.address))
            {
                return Some(format!("{}.service.{}.consul", service.service, node.datacenter));
            }
        }
        None
    }
}
