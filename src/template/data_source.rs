//! ◆ What a template is told of the world. Whoever renders it answers from what is at hand and never waits.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use stead_model::{ServiceRegistration, Variable, VariableMetadata};

use super::dependency::Place;

/// What is known of something that a template reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer<T> {
    /// This.
    Known(T),
    /// Nobody has answered yet.
    NotYet,
    /// It could not be learned, and why.
    Failed(String),
}

/// An address of one of the machine's network interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceAddress {
    /// The interface's name.
    pub interface: String,
    /// The address.
    pub address: IpAddr,
    /// How many of its bits name the network.
    pub prefix: u8,
    /// `up`, `loopback`, `broadcast`, `multicast`, `pointToPoint`, and `bridge`, which Nomad does not know.
    pub flags: Vec<&'static str>,
    /// Whether the default route leads through the interface.
    pub is_default: bool,
}

/// A world of which nothing is known yet.
pub(crate) struct Nothing;

impl Known for Nothing {
    fn environment(&self, _name: &str) -> Option<String> {
        None
    }

    fn addresses(&self) -> Answer<Vec<InterfaceAddress>> {
        Answer::NotYet
    }

    fn file(&self, _path: &str) -> Answer<Vec<u8>> {
        Answer::NotYet
    }

    fn service(&self, _name: &str, _region: Option<&str>) -> Answer<Vec<ServiceRegistration>> {
        Answer::NotYet
    }

    fn services(&self, _region: Option<&str>) -> Answer<BTreeMap<String, BTreeSet<String>>> {
        Answer::NotYet
    }

    fn variable(&self, _place: &Place) -> Answer<Option<Variable>> {
        Answer::NotYet
    }

    fn variables(&self, _prefix: &Place) -> Answer<Vec<VariableMetadata>> {
        Answer::NotYet
    }
}

/// The answers that a template is rendered from.
pub trait Known {
    /// A variable of the task's environment.
    fn environment(&self, name: &str) -> Option<String>;

    /// The addresses of the machine.
    fn addresses(&self) -> Answer<Vec<InterfaceAddress>>;

    /// The content of a file that the task may read.
    fn file(&self, path: &str) -> Answer<Vec<u8>>;

    /// The instances of a service. Without a region, in the task's own.
    fn service(&self, name: &str, region: Option<&str>) -> Answer<Vec<ServiceRegistration>>;

    /// The names of all services, each with the tags of its instances.
    fn services(&self, region: Option<&str>) -> Answer<BTreeMap<String, BTreeSet<String>>>;

    /// A variable; nothing if there is none.
    fn variable(&self, place: &Place) -> Answer<Option<Variable>>;

    /// The variables whose paths start so. The namespace `*` means all.
    fn variables(&self, prefix: &Place) -> Answer<Vec<VariableMetadata>>;
}
