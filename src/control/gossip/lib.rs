//! The decisions behind federated regions. `cluster::federation` in the agent does the I/O.
//!
//! - [`directory`]: the other regions, with their CAs and servers.
//! - [`swim`]: discovery and failure detection of servers, with the SWIM library `foca`.
//! - [`replication`]: the steps that bring a region's copies in line with the authoritative region.

pub mod directory;
pub mod replication;
pub mod swim;

/// Processes `bytes` as each kind of message from another region.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    let known = [directory::Region { name: "a".to_owned(), ..directory::Region::default() }];
    let server = directory::RegionServer::default();
    let mut pool =
        swim::Gossip::new(swim::Peer { generation: 1, region: "b".to_owned(), server }, 0);
    drop(pool.receive(&["a".to_owned()], bytes, std::time::Duration::ZERO));
    if let Ok(received) = serde_json::from_slice(bytes) {
        let changed = directory::merge(&directory::Region::default(), &known, "a", received);
        assert!(changed.iter().all(|region| region.validate().is_ok()));
    }
    if let Ok(objects) = serde_json::from_slice::<Vec<replication::Object>>(bytes) {
        replication::plan(&objects, &replication::Replica::default(), stead_model::Timestamp(1));
    }
}
