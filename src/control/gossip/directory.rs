//! A cluster's records of the other regions, and the rules for updating them.
//!
//! A region describes itself, and may introduce regions that the recipient does not know. It can
//! never change the record of a third region.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// Maximum number of other regions, including removed ones.
pub const MAX_REGIONS: usize = 32;
/// Maximum number of servers per region.
pub const MAX_SERVERS: usize = 16;
const MAX_AUTHORITIES: usize = 8;
const MAX_AUTHORITY_BYTES: usize = 8 * 1024;
const MAX_NAME_BYTES: usize = 63;
const MAX_FIELD_BYTES: usize = 300;

/// A server of any region.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RegionServer {
    /// Raft ID.
    pub id: u64,
    /// Agent name.
    pub name: String,
    /// RPC address, as `host:port`.
    pub address: String,
    /// Datacenter.
    pub datacenter: String,
    /// Version of stead.
    pub version: String,
}

impl RegionServer {
    /// Returns whether all fields are within their limits and printable.
    pub fn is_valid(&self) -> bool {
        [&self.name, &self.address, &self.datacenter, &self.version]
            .iter()
            .all(|text| text.len() <= MAX_FIELD_BYTES && !text.contains(char::is_control))
    }
}

/// A federated region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Region {
    /// Name, as in `server.<name>.nomad`.
    pub name: String,
    /// CA certificates in Base64 DER, trusted for this region only. In a stored record, an empty
    /// list selects the cluster's own CA.
    pub authorities: Vec<String>,
    /// Last known servers, at which gossip starts.
    pub servers: Vec<RegionServer>,
    /// Whether the operator removed the region. The record stays, so that other regions cannot
    /// introduce it again.
    pub is_removed: bool,
}

/// A description of a region that exceeds the limits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRegion {
    /// The name is not valid.
    #[error("invalid region name: expected 1 to {MAX_NAME_BYTES} letters, digits, `-`, `_` or `.`")]
    Name,
    /// There are too many CA certificates, or one is too large.
    #[error(
        "invalid CA file: expected at most {MAX_AUTHORITIES} certificates of at most 6 KiB each"
    )]
    Authorities,
    /// There are too many servers, or one is not valid.
    #[error(
        "invalid servers: expected at most {MAX_SERVERS}, with printable names, addresses and \
         datacenters of at most {MAX_FIELD_BYTES} bytes"
    )]
    Servers,
}

/// Returns whether a federated region can have this name.
pub fn is_region_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_allowed)
}

impl Region {
    /// Checks a description that another region sent.
    pub fn validate(&self) -> Result<(), InvalidRegion> {
        if !is_region_name(&self.name) {
            return Err(InvalidRegion::Name);
        }
        let is_large = |authority: &String| authority.len() > MAX_AUTHORITY_BYTES;
        if self.authorities.len() > MAX_AUTHORITIES || self.authorities.iter().any(is_large) {
            return Err(InvalidRegion::Authorities);
        }
        if self.servers.len() > MAX_SERVERS || !self.servers.iter().all(RegionServer::is_valid) {
            return Err(InvalidRegion::Servers);
        }
        Ok(())
    }

    /// Returns whether the region has this name. Certificates compare names without case.
    pub fn is_named(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// Converts a description to the record that the cluster `own` stores.
    #[must_use]
    pub fn into_record(mut self, own: &Self) -> Self {
        if self.shares_authority(own) {
            self.authorities.clear();
        }
        Self { is_removed: false, ..self }
    }

    /// Converts a record of the cluster `own` to a description for other regions.
    #[must_use]
    pub fn into_description(mut self, own: &Self) -> Self {
        if self.authorities.is_empty() {
            self.authorities.clone_from(&own.authorities);
        }
        self
    }

    fn shares_authority(&self, other: &Self) -> bool {
        self.authorities.iter().any(|authority| other.authorities.contains(authority))
    }
}

/// A region's description of itself and of the regions that it is federated with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Directory {
    /// The region that sends the directory.
    pub own: Region,
    /// The other regions.
    pub others: Vec<Region>,
}

/// Returns the records that change when the cluster `own`, which stores `known`, receives a
/// directory from the authenticated region `sender`.
pub fn merge(own: &Region, known: &[Region], sender: &str, received: Directory) -> Vec<Region> {
    let Some(record) = known.iter().find(|it| it.name == sender && !it.is_removed) else {
        return Vec::new();
    };
    let mut changed = Vec::new();
    let described = received.own;
    if described.name == sender && described.validate().is_ok() && !described.servers.is_empty() {
        let mut updated = described.into_record(own);
        // A region may rotate a CA of its own, but may not leave the one that it shares.
        if record.authorities.is_empty() {
            updated.authorities.clear();
        }
        changed.extend((updated != *record).then_some(updated));
    }
    let mut count = known.len();
    for offered in received.others {
        let is_usable = offered.validate().is_ok() && !offered.authorities.is_empty();
        let is_new = |record: &Region| !record.is_named(&offered.name);
        if !is_usable || offered.is_removed || !is_new(own) || !changed.iter().all(is_new) {
            continue;
        }
        let is_accepted = if let Some(old) = known.iter().find(|record| !is_new(record)) {
            // A new cluster may take the name of a removed one.
            old.is_removed
                && old.name == offered.name
                && !old.clone().into_description(own).shares_authority(&offered)
        } else {
            count += 1;
            count <= MAX_REGIONS
        };
        changed.extend(is_accepted.then(|| offered.into_record(own)));
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(name: &str, authority: &str, id: u64) -> Region {
        Region {
            name: name.to_owned(),
            authorities: [authority]
                .iter()
                .filter(|it| !it.is_empty())
                .map(|it| (*it).to_owned())
                .collect(),
            servers: vec![RegionServer { id, ..RegionServer::default() }],
            is_removed: false,
        }
    }

    fn merged(known: &[Region], own: Region, others: Vec<Region>) -> Vec<Region> {
        merge(&region("home", "h", 1), known, "eu", Directory { own, others })
    }

    #[test]
    fn a_region_updates_only_its_own_record() {
        let known = [region("eu", "e", 2), region("us", "u", 3)];
        let others = vec![region("us", "x", 9), region("US", "x", 9), region("Home", "x", 9)];
        assert_eq!(merged(&known, region("eu", "e", 2), others), []);
        assert_eq!(merged(&known, region("us", "e", 9), Vec::new()), []);
        assert_eq!(merged(&known, region("eu", "new", 4), Vec::new()), [region("eu", "new", 4)]);
        assert_eq!(merged(&[region("eu", "", 2)], region("eu", "x", 2), Vec::new()), []);
    }

    #[test]
    fn unknown_regions_are_introduced_once_and_within_the_limit() {
        let known = [region("eu", "e", 2)];
        let others = vec![region("us", "u", 3), region("us", "x", 4), region("lab", "h", 5)];
        let expected = [region("us", "u", 3), region("lab", "", 5)];
        assert_eq!(merged(&known, known[0].clone(), others), expected);
        let many = (0..100).map(|id| region(&format!("r{id}"), "x", id)).collect();
        assert_eq!(merged(&known, known[0].clone(), many).len(), MAX_REGIONS - 1);
        let invalid = vec![region("a/b", "x", 3), region("", "x", 3), region("bare", "", 3)];
        assert_eq!(merged(&known, known[0].clone(), invalid), []);
    }

    #[test]
    fn a_removed_region_stays_removed() {
        let removed = |region| Region { is_removed: true, ..region };
        let known =
            [region("eu", "e", 2), removed(region("us", "u", 3)), removed(region("lab", "", 4))];
        let others = vec![region("us", "u", 3), region("lab", "h", 4)];
        assert_eq!(merged(&known, known[0].clone(), others), []);
        let rebuilt = vec![region("us", "new", 5)];
        assert_eq!(merged(&known, known[0].clone(), rebuilt.clone()), rebuilt);
        assert_eq!(merged(&[removed(region("eu", "e", 2))], region("eu", "e", 7), rebuilt), []);
    }
}
