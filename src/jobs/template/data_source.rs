//! The interface through which templates read external data. Implementations return cached values
//! and never block. Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use stead_model::{ServiceRegistration, Variable, VariableMetadata};

use super::dependency::VariablePath;
use super::external::{ExternalData, ExternalQuery};

/// The current state of a piece of template data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataResult<T> {
    /// The value is available.
    Known(T),
    /// The first response has not arrived yet.
    NotYet,
    /// The query failed with this error.
    Failed(String),
}

/// An address of one of the host's network interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceAddress {
    /// The interface's name.
    pub interface: String,
    /// The address.
    pub address: IpAddr,
    /// Prefix length in bits.
    pub prefix: u8,
    /// Any of `up`, `loopback`, `broadcast`, `multicast` and `pointToPoint`, and the stead
    /// extension `bridge`.
    pub flags: Vec<&'static str>,
    /// Whether the default route uses this interface.
    pub is_default: bool,
}

/// A data source that has no data.
pub(crate) struct EmptyDataSource;

impl DataSource for EmptyDataSource {
    fn environment(&self, _name: &str) -> Option<String> {
        None
    }

    fn addresses(&self) -> DataResult<Vec<InterfaceAddress>> {
        DataResult::NotYet
    }

    fn file(&self, _path: &str) -> DataResult<Vec<u8>> {
        DataResult::NotYet
    }

    fn service(&self, _name: &str, _region: Option<&str>) -> DataResult<Vec<ServiceRegistration>> {
        DataResult::NotYet
    }

    fn services(&self, _region: Option<&str>) -> DataResult<BTreeMap<String, BTreeSet<String>>> {
        DataResult::NotYet
    }

    fn variable(&self, _place: &VariablePath) -> DataResult<Option<Variable>> {
        DataResult::NotYet
    }

    fn variables(&self, _prefix: &VariablePath) -> DataResult<Vec<VariableMetadata>> {
        DataResult::NotYet
    }

    fn external(&self, _query: &ExternalQuery) -> DataResult<Arc<ExternalData>> {
        DataResult::NotYet
    }
}

/// Supplies the data that a template is rendered from.
pub trait DataSource {
    /// Returns a variable of the task's environment.
    fn environment(&self, name: &str) -> Option<String>;

    /// Returns the host's addresses.
    fn addresses(&self) -> DataResult<Vec<InterfaceAddress>>;

    /// Returns the content of a file that the task may read.
    fn file(&self, path: &str) -> DataResult<Vec<u8>>;

    /// Returns the instances of a service. The default region is the task's.
    fn service(&self, name: &str, region: Option<&str>) -> DataResult<Vec<ServiceRegistration>>;

    /// Returns the names of all services, each with the tags of its instances.
    fn services(&self, region: Option<&str>) -> DataResult<BTreeMap<String, BTreeSet<String>>>;

    /// Returns a variable, or `None` if it does not exist.
    fn variable(&self, place: &VariablePath) -> DataResult<Option<Variable>>;

    /// Lists the variables under a path prefix. The namespace `*` matches all namespaces.
    fn variables(&self, prefix: &VariablePath) -> DataResult<Vec<VariableMetadata>>;

    /// Returns data from Consul or Vault. By default, the query fails.
    fn external(&self, _query: &ExternalQuery) -> DataResult<Arc<ExternalData>> {
        DataResult::Failed("Consul and Vault are not configured".to_owned())
    }
}
