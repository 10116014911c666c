//! Authorization: checks a permission against a caller's policies.
//!
//! Several rules may match a name. An exact match wins; otherwise the pattern whose wildcards cover
//! the fewest characters does. Rules that match equally closely are merged, and a `deny` among them
//! overrides the rest.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::AclPolicy;
use super::rules::{
    Capability, HostVolumeCapability, Level, LevelRule, NamespaceRule, NodePoolCapability,
    OperatorCapability, Rule, Rules, VariableCapability,
};
use crate::VariableKey;

/// The permissions of a caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Acl {
    /// Unrestricted access.
    Everything,
    /// Access limited to policies and a workload's implicit permissions.
    Limited {
        /// The policies.
        policies: Vec<Arc<AclPolicy>>,
        /// Set if the caller is a workload.
        own: Option<Arc<WorkloadScope>>,
    },
}

/// The implicit read permissions of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadScope {
    /// The workload's namespace, whose services it may read.
    pub namespace: String,
    /// The variable paths named after its job, group and task.
    pub paths: Vec<String>,
}

/// A permission that an operation requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission<'a> {
    /// A management token. No policy grants this.
    Management,
    /// Any of these capabilities in the given namespace.
    In(&'a str, &'a [Capability]),
    /// Any of these capabilities in at least one namespace.
    Somewhere(&'a [Capability]),
    /// Any capability in the given namespace.
    Anything(&'a str),
    /// Reading the services of a namespace.
    Services(&'a str),
    /// A capability on a variable.
    Variable(&'a VariableKey, VariableCapability),
    /// Any capability on any variable.
    SomeVariable,
    /// A capability on a node pool.
    NodePool(&'a str, NodePoolCapability),
    /// A capability on a host volume.
    HostVolume(&'a str, HostVolumeCapability),
    /// An access level for nodes.
    Node(Level),
    /// An access level for agents.
    Agent(Level),
    /// An access level for cluster settings.
    Operator(Level),
    /// An operator capability.
    Servers(OperatorCapability),
    /// An access level for quotas.
    Quota(Level),
    /// An access level for CSI plugins.
    Plugin(Level),
}

/// The reason for a denial, for the operator's log. The caller only receives "Permission denied".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Denied(pub String);

impl fmt::Display for Permission<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let any = |of: &[Capability]| {
            of.iter().map(|one| format!("`{}`", one.word())).collect::<Vec<_>>().join(" or ")
        };
        match self {
            Self::Management => f.write_str("a management token"),
            Self::In(namespace, of) => write!(f, "{} in namespace `{namespace}`", any(of)),
            Self::Somewhere(of) => write!(f, "{} in at least one namespace", any(of)),
            Self::Anything(namespace) => write!(f, "any capability in namespace `{namespace}`"),
            Self::Services(namespace) => write!(f, "`read-job` in namespace `{namespace}`"),
            Self::Variable(key, capability) => {
                write!(f, "`{}` on variable `{key}`", capability.word())
            }
            Self::SomeVariable => write!(f, "any variable capability"),
            Self::NodePool(name, capability) => {
                write!(f, "`{}` on node pool `{name}`", capability.word())
            }
            Self::HostVolume(name, capability) => {
                write!(f, "`{}` on host volume `{name}`", capability.word())
            }
            Self::Node(level) => write!(f, "`{}` on `node`", level.word()),
            Self::Agent(level) => write!(f, "`{}` on `agent`", level.word()),
            Self::Operator(level) => write!(f, "`{}` on `operator`", level.word()),
            Self::Servers(capability) => write!(f, "`{}` on `operator`", capability.word()),
            Self::Quota(level) => write!(f, "`{}` on `quota`", level.word()),
            Self::Plugin(level) => write!(f, "`{}` on `plugin`", level.word()),
        }
    }
}

impl Default for Acl {
    fn default() -> Self {
        Self::nothing()
    }
}

impl Acl {
    /// Returns an ACL that denies everything.
    pub const fn nothing() -> Self {
        Self::Limited { policies: Vec::new(), own: None }
    }

    /// Checks a permission. The error names the missing permission.
    pub fn check(&self, permission: Permission<'_>) -> Result<(), Denied> {
        if self.allows(permission) {
            return Ok(());
        }
        Err(Denied(format!("requires {permission}")))
    }

    /// Whether the permission is granted.
    pub fn allows(&self, permission: Permission<'_>) -> bool {
        if matches!(permission, Permission::Variable(key, _) if super::is_reserved_namespace(&key.namespace))
        {
            return false;
        }
        let Self::Limited { own, .. } = self else { return true };
        match permission {
            Permission::Management => false,
            Permission::In(namespace, of) => self.has_any(namespace, of),
            Permission::Somewhere(of) => {
                let names = self.rules().flat_map(|rules| &rules.namespaces).map(|rule| &rule.name);
                // Treat each pattern as a name: it is matched only by the same pattern and by wider
                // ones.
                names.into_iter().any(|name| self.has_any(name, of))
            }
            Permission::Anything(namespace) => {
                let found = self.in_namespace(namespace);
                !found.is_empty() && !found.contains(&Capability::Deny)
            }
            Permission::Services(namespace) => {
                own.as_ref().is_some_and(|own| own.namespace == namespace)
                    || self.has_any(namespace, &[Capability::ReadJob])
            }
            Permission::Variable(key, required) => self.has_variable(key, required, own.as_deref()),
            Permission::SomeVariable => {
                let rules = self.rules().flat_map(|rules| &rules.namespaces);
                let mut paths =
                    rules.filter_map(|rule| rule.variables.as_ref()).flat_map(|of| &of.paths);
                own.is_some()
                    || paths.any(|path| !path.capabilities.contains(&VariableCapability::Deny))
            }
            Permission::NodePool(name, required) => {
                let rules = self.rules().flat_map(|rules| &rules.node_pools);
                has_named(rules, name, [NodePoolCapability::Deny, required])
            }
            Permission::HostVolume(name, required) => {
                let rules = self.rules().flat_map(|rules| &rules.host_volumes);
                has_named(rules, name, [HostVolumeCapability::Deny, required])
            }
            Permission::Node(level) => self.reaches(level, |rules| rules.node.as_ref()),
            Permission::Agent(level) => self.reaches(level, |rules| rules.agent.as_ref()),
            Permission::Quota(level) => self.reaches(level, |rules| rules.quota.as_ref()),
            Permission::Plugin(level) => self.reaches(level, |rules| rules.plugin.as_ref()),
            Permission::Operator(level) => {
                let granted = self.rules().filter_map(|rules| rules.operator.as_ref());
                is_reached(level, granted.filter_map(|rule| Level::named(&rule.policy)))
            }
            Permission::Servers(required) => {
                let granted = self.rules().filter_map(|rules| rules.operator.as_ref());
                let all: Vec<_> = granted.flat_map(|rule| rule.capabilities.clone()).collect();
                !all.contains(&OperatorCapability::Deny) && all.contains(&required)
            }
        }
    }

    fn policies(&self) -> &[Arc<AclPolicy>] {
        match self {
            Self::Everything => &[],
            Self::Limited { policies, .. } => policies,
        }
    }

    fn rules(&self) -> impl Iterator<Item = &Rules> {
        self.policies().iter().map(|policy| &policy.rules)
    }

    fn reaches<'a>(
        &'a self,
        level: Level,
        of: impl Fn(&'a Rules) -> Option<&'a LevelRule>,
    ) -> bool {
        is_reached(level, self.rules().filter_map(of).map(|rule| rule.policy))
    }

    fn in_namespace(&self, namespace: &str) -> Vec<Capability> {
        let rules = self.rules().flat_map(|rules| &rules.namespaces);
        let found = closest(rules.map(|rule| (rule.name.as_str(), rule)), namespace);
        found.into_iter().flat_map(|rule| rule.capabilities.iter().copied()).collect()
    }

    fn has_any(&self, namespace: &str, of: &[Capability]) -> bool {
        let found = self.in_namespace(namespace);
        !found.contains(&Capability::Deny) && of.iter().any(|one| found.contains(one))
    }

    /// A rule with the exact path takes precedence, so that a policy can revoke a workload's
    /// implicit access.
    fn has_variable(
        &self,
        key: &VariableKey,
        required: VariableCapability,
        own: Option<&WorkloadScope>,
    ) -> bool {
        let (namespace, path) = (&*key.namespace, &*key.path);
        let is_denied = self.in_namespace(namespace).contains(&Capability::Deny);
        let rules = self.rules().flat_map(|rules| &rules.namespaces).filter(|_| !is_denied);
        let paths = rules.flat_map(|rule: &NamespaceRule| {
            let paths = rule.variables.iter().flat_map(|variables| &variables.paths);
            paths.map(|path| (format!("{}\0{}", rule.name, path.path_spec), &path.capabilities))
        });
        let paths: Vec<_> = paths.collect();
        let name = format!("{namespace}\0{path}");
        let is_exact_match = paths.iter().any(|(pattern, _)| *pattern == name);
        let is_own = own.is_some_and(|own| {
            own.namespace == namespace && own.paths.iter().any(|one| one == path)
        });
        let is_read = matches!(required, VariableCapability::Read | VariableCapability::List);
        if is_own && is_read && !is_exact_match {
            return true;
        }
        let found =
            closest(paths.iter().map(|(pattern, granted)| (pattern.as_str(), *granted)), &name);
        let has = |one| found.iter().any(|granted| granted.contains(&one));
        // `read` implies `list`.
        let is_listed = required == VariableCapability::List && has(VariableCapability::Read);
        !has(VariableCapability::Deny) && (has(required) || is_listed)
    }
}

/// Whether the closest rules for `name` grant the capability and do not deny it.
fn has_named<'a, C: PartialEq + 'a>(
    rules: impl Iterator<Item = &'a Rule<C>>,
    name: &str,
    [deny, required]: [C; 2],
) -> bool {
    let found = closest(rules.map(|rule| (rule.name.as_str(), rule)), name);
    let has = |one: &C| found.iter().any(|rule| rule.capabilities.contains(one));
    !has(&deny) && has(&required)
}

/// Whether any granted level reaches `level` and none is `deny`.
fn is_reached(level: Level, granted: impl Iterator<Item = Level>) -> bool {
    let granted: Vec<Level> = granted.collect();
    !granted.contains(&Level::Deny) && granted.into_iter().max() >= Some(level)
}

/// Returns the rules that match `name` exactly, or else those with the closest pattern.
fn closest<'a, R>(rules: impl Iterator<Item = (&'a str, R)>, name: &str) -> Vec<R> {
    let (mut found, mut nearest) = (Vec::new(), usize::MAX);
    for (pattern, rule) in rules {
        let Some(distance) = distance(pattern, name) else { continue };
        if distance < nearest {
            found.clear();
            nearest = distance;
        }
        if distance == nearest {
            found.push(rule);
        }
    }
    found
}

/// Returns 0 for an exact match, one more than the number of characters covered by wildcards for a
/// pattern match, and `None` for no match.
fn distance(pattern: &str, name: &str) -> Option<usize> {
    if pattern == name {
        return Some(0);
    }
    let (first, rest) = pattern.split_once('*')?;
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name.strip_prefix(first)?;
    let mut inner = inner.strip_suffix(last)?;
    for part in middle.split('*') {
        let at = inner.find(part)?;
        inner = &inner[at + part.len()..];
    }
    let fixed = pattern.len() - pattern.matches('*').count();
    Some(name.len() - fixed + 1)
}

#[cfg(test)]
mod tests;
