//! The caller of a request, as handlers see it after authorization.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::acl::{Acl, Capability, Permission, Secret};

/// The authenticated caller. The default has no permissions, so an unauthorized request sees
/// nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Principal {
    /// The caller's compiled ACL.
    pub(crate) acl: Acl,
    /// The permission needed to see a row of the response.
    pub(crate) row_filter: RowFilter,
    /// The caller's token. Empty if there is none.
    pub(crate) token: Secret,
}

/// The permission needed to see a row of a response, given the row's namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowFilter {
    /// Any one of these capabilities.
    AnyOf(&'static [Capability]),
    /// Permission to read services.
    Services,
}

impl Default for RowFilter {
    fn default() -> Self {
        Self::AnyOf(&[Capability::ReadJob])
    }
}

impl RowFilter {
    /// Returns the permission needed to see rows in `namespace`.
    pub(crate) fn permission(self, namespace: &str) -> Permission<'_> {
        match self {
            Self::AnyOf(any) => Permission::In(namespace, any),
            Self::Services => Permission::Services(namespace),
        }
    }
}
