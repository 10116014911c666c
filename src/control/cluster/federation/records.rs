//! The federation's records in the replicated state: other regions, and the marks of copies. They
//! hold no secret, so every server can read them without its keys.

use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_gossip::directory::{MAX_REGIONS, MAX_SERVERS, Region, RegionServer};
use stead_gossip::replication::Key;
use stead_model::Index;
use stead_state::records::{RECORD_TABLE, RECORD_TOPIC, Record};
use stead_state::watch::WatchGuard;
use stead_sys::error::ErrorKind;

use super::Federation;
use crate::RpcError;
use crate::pki::region_trust::PeerChain;

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct RegionRecord(Region);

impl Record for RegionRecord {
    const PREFIX: &'static str = "regions/";
}

/// Marks an object as a copy. A snapshot replaces the records below `acl/` together with the
/// policies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Mark {
    pub object: Key,
    /// The region that the copy is from.
    pub region: String,
    /// ID of that region's cluster.
    pub cluster: String,
}

impl Record for Mark {
    const PREFIX: &'static str = "acl/copies/";
}

impl Mark {
    /// Returns the record key of an object's mark.
    pub(super) fn key(object: &Key) -> String {
        format!("{}/{}", object.kind.as_str(), object.id)
    }
}

/// The records of all regions at one moment, including removed ones.
pub(super) struct Records(Vec<(Region, Index)>);

impl Records {
    pub(super) fn regions(&self) -> Vec<Region> {
        self.0.iter().map(|(region, _)| region.clone()).collect()
    }

    /// Returns a region, unless it was removed.
    pub(super) fn active(&self, name: &str) -> Option<&Region> {
        self.0.iter().map(|(region, _)| region).find(|it| it.name == name && !it.is_removed)
    }
}

impl Federation {
    /// Returns a guard that reports changes of any record. Create it before reading.
    pub(super) fn record_changes(&self) -> WatchGuard {
        self.home.server.watch().wait_for(&[RECORD_TOPIC])
    }

    pub(super) fn records(&self) -> Records {
        let state = self.home.server.state();
        let all = state.records::<RegionRecord>("").map(|it| (it.value.0, it.modify_index));
        // This cluster may have taken the name of a region that it knew.
        Records(all.filter(|(region, _)| !region.is_named(&self.home.region)).collect())
    }

    /// Returns the other regions, sorted by name.
    pub(super) fn regions(&self) -> Vec<Region> {
        let all = self.records().0.into_iter().map(|(region, _)| region);
        all.filter(|region| !region.is_removed).collect()
    }

    pub(super) fn region(&self, name: &str) -> Option<Region> {
        self.records().active(name).cloned()
    }

    /// Describes this cluster to other regions, with this server first.
    pub(super) fn own_region(&self) -> Region {
        let own = &self.home.identity;
        let members = self.home.server.raft().members().into_iter();
        let others = members.filter(|it| it.id != own.id).map(|it| RegionServer {
            id: it.id,
            name: it.member.name,
            address: it.member.address,
            datacenter: own.datacenter.clone(),
            version: it.member.version,
        });
        Region {
            name: self.home.region.clone(),
            authorities: self.home.tls.authorities(),
            servers: std::iter::once(own.clone()).chain(others).take(MAX_SERVERS).collect(),
            is_removed: false,
        }
    }

    /// Returns whether the peer is a server of the region in `record`.
    pub(super) fn certifies(&self, record: &Region, peer: &PeerChain) -> bool {
        if record.authorities.is_empty() {
            return peer.is_server_of(&record.name, &self.home.tls.authorities());
        }
        peer.is_server_of(&record.name, &record.authorities)
    }

    /// Returns the trusted regions that the peer is a server of, which may include this one.
    pub(super) fn regions_of(&self, peer: &PeerChain) -> Vec<String> {
        let own = Region { name: self.home.region.clone(), ..Region::default() };
        let all = self.regions().into_iter().chain([own]);
        all.filter(|region| self.certifies(region, peer)).map(|region| region.name).collect()
    }

    /// Writes a record, unless it has changed since `read`. Leader only.
    pub(super) async fn put_region(&self, read: &Records, region: &Region) -> Result<(), RpcError> {
        let old = read.0.iter().find(|(old, _)| old.name == region.name);
        if old.is_none() && read.0.len() >= MAX_REGIONS {
            let text =
                format!("too many regions; the limit is {MAX_REGIONS}, including removed ones");
            return Err(RpcError::new(ErrorKind::Invalid, text));
        }
        let (key, index) =
            (RegionRecord::row_key(&region.name), old.map_or(0, |(_, index)| *index));
        let written = self.home.server.put_row(RECORD_TABLE, &key, json!(region), Some(index));
        Ok(written.await.map(drop)?)
    }

    pub(super) fn marks(&self) -> Vec<Mark> {
        self.home.server.state().records::<Mark>("").map(|it| it.value).collect()
    }

    pub(super) async fn put_mark(&self, mark: &Mark) -> Result<(), RpcError> {
        let key = Mark::row_key(&Mark::key(&mark.object));
        let written = self.home.server.put_row(RECORD_TABLE, &key, json!(mark), None);
        Ok(written.await.map(drop)?)
    }

    pub(super) async fn delete_mark(&self, object: &Key) -> Result<(), RpcError> {
        let key = Mark::row_key(&Mark::key(object));
        Ok(self.home.server.delete_row(RECORD_TABLE, &key).await.map(drop)?)
    }
}
