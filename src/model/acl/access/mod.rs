//! ◆ The decision: who asks, what for, and yes or why not.
//!
//! A name may be spoken of by several rules. The rule that names it wins; without one, the pattern that leaves least to
//! its `*`. What rules of the same pattern say is added up, and a `deny` among them outweighs the rest.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::AclPolicy;
use super::rules::{
    Capability, HostVolumeCapability, Level, LevelRule, NamespaceRule, NodePoolCapability,
    OperatorCapability, Rule, Rules, VariableCapability,
};
use crate::VariableKey;

/// What somebody may do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Everything.
    Everything,
    /// What these policies allow, and what is a task's own.
    Limited {
        /// The policies.
        policies: Vec<Arc<AclPolicy>>,
        /// Set when a task asks.
        own: Option<Arc<Own>>,
    },
}

/// What a task may read without any policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Own {
    /// Its namespace, of which it may see the services.
    pub namespace: String,
    /// The variables that bear its names.
    pub paths: Vec<String>,
}

/// What somebody wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right<'a> {
    /// What no policy allows.
    Management,
    /// Any one of these in a namespace.
    In(&'a str, &'a [Capability]),
    /// Any one of these in some namespace.
    Somewhere(&'a [Capability]),
    /// Anything at all in a namespace.
    Anything(&'a str),
    /// To see the services of a namespace.
    Services(&'a str),
    /// Something with a variable.
    Variable(&'a VariableKey, VariableCapability),
    /// Anything with any variable.
    SomeVariable,
    /// Something with a node pool.
    NodePool(&'a str, NodePoolCapability),
    /// Something with a volume of a host.
    HostVolume(&'a str, HostVolumeCapability),
    /// To read or change nodes.
    Node(Level),
    /// To read or change agents.
    Agent(Level),
    /// To read or change settings of the servers.
    Operator(Level),
    /// Something with the servers.
    Servers(OperatorCapability),
    /// To read or change quotas.
    Quota(Level),
    /// To list, read or change CSI plugins.
    Plugin(Level),
}

/// Why somebody may not. For those who look after the cluster: who asked is told no more than that it is so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Denied(pub String);

impl fmt::Display for Right<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let any = |of: &[Capability]| {
            of.iter().map(|one| format!("`{}`", one.word())).collect::<Vec<_>>().join(" or ")
        };
        match self {
            Self::Management => f.write_str("a management token"),
            Self::In(namespace, of) => write!(f, "{} in namespace `{namespace}`", any(of)),
            Self::Somewhere(of) => write!(f, "{} in a namespace", any(of)),
            Self::Anything(namespace) => write!(f, "a capability in namespace `{namespace}`"),
            Self::Services(namespace) => write!(f, "`read-job` in namespace `{namespace}`"),
            Self::Variable(key, what) => write!(f, "`{}` of variable `{key}`", what.word()),
            Self::SomeVariable => write!(f, "a capability for variables"),
            Self::NodePool(name, what) => write!(f, "`{}` of node pool `{name}`", what.word()),
            Self::HostVolume(name, what) => write!(f, "`{}` of host volume `{name}`", what.word()),
            Self::Node(level) => write!(f, "`{}` of `node`", level.word()),
            Self::Agent(level) => write!(f, "`{}` of `agent`", level.word()),
            Self::Operator(level) => write!(f, "`{}` of `operator`", level.word()),
            Self::Servers(what) => write!(f, "`{}` of `operator`", what.word()),
            Self::Quota(level) => write!(f, "`{}` of `quota`", level.word()),
            Self::Plugin(level) => write!(f, "`{}` of `plugin`", level.word()),
        }
    }
}

impl Default for Access {
    fn default() -> Self {
        Self::nothing()
    }
}

impl Access {
    /// Nothing at all.
    pub const fn nothing() -> Self {
        Self::Limited { policies: Vec::new(), own: None }
    }

    /// Whether it is allowed, or what is missing.
    pub fn check(&self, right: Right<'_>) -> Result<(), Denied> {
        if self.allows(right) {
            return Ok(());
        }
        Err(Denied(format!("it needs {right}")))
    }

    /// Whether it is allowed.
    pub fn allows(&self, right: Right<'_>) -> bool {
        let Self::Limited { own, .. } = self else { return true };
        match right {
            Right::Management => false,
            Right::In(namespace, of) => self.has_any(namespace, of),
            Right::Somewhere(of) => {
                let names = self.rules().flat_map(|rules| &rules.namespaces).map(|rule| &rule.name);
                // A pattern is a name that only rules of the same pattern and wider ones fit.
                names.into_iter().any(|name| self.has_any(name, of))
            }
            Right::Anything(namespace) => {
                let found = self.in_namespace(namespace);
                !found.is_empty() && !found.contains(&Capability::Deny)
            }
            Right::Services(namespace) => {
                own.as_ref().is_some_and(|own| own.namespace == namespace)
                    || self.has_any(namespace, &[Capability::ReadJob])
            }
            Right::Variable(key, wanted) => self.has_variable(key, wanted, own.as_deref()),
            Right::SomeVariable => {
                let rules = self.rules().flat_map(|rules| &rules.namespaces);
                let mut paths =
                    rules.filter_map(|rule| rule.variables.as_ref()).flat_map(|of| &of.paths);
                own.is_some()
                    || paths.any(|path| !path.capabilities.contains(&VariableCapability::Deny))
            }
            Right::NodePool(name, wanted) => {
                let rules = self.rules().flat_map(|rules| &rules.node_pools);
                has_named(rules, name, [NodePoolCapability::Deny, wanted])
            }
            Right::HostVolume(name, wanted) => {
                let rules = self.rules().flat_map(|rules| &rules.host_volumes);
                has_named(rules, name, [HostVolumeCapability::Deny, wanted])
            }
            Right::Node(level) => self.reaches(level, |rules| rules.node.as_ref()),
            Right::Agent(level) => self.reaches(level, |rules| rules.agent.as_ref()),
            Right::Quota(level) => self.reaches(level, |rules| rules.quota.as_ref()),
            Right::Plugin(level) => self.reaches(level, |rules| rules.plugin.as_ref()),
            Right::Operator(level) => {
                let said = self.rules().filter_map(|rules| rules.operator.as_ref());
                is_reached(level, said.filter_map(|rule| Level::named(&rule.policy)))
            }
            Right::Servers(wanted) => {
                let said = self.rules().filter_map(|rules| rules.operator.as_ref());
                let all: Vec<_> = said.flat_map(|rule| rule.capabilities.clone()).collect();
                !all.contains(&OperatorCapability::Deny) && all.contains(&wanted)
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

    /// A rule that names the variable's path comes first, so that a policy can take from a task what is its own.
    fn has_variable(
        &self,
        key: &VariableKey,
        wanted: VariableCapability,
        own: Option<&Own>,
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
        let is_named = paths.iter().any(|(pattern, _)| *pattern == name);
        let is_own = own.is_some_and(|own| {
            own.namespace == namespace && own.paths.iter().any(|one| one == path)
        });
        let is_read = matches!(wanted, VariableCapability::Read | VariableCapability::List);
        if is_own && is_read && !is_named {
            return true;
        }
        let found = closest(paths.iter().map(|(pattern, said)| (pattern.as_str(), *said)), &name);
        let has = |one| found.iter().any(|said| said.contains(&one));
        // Who may read may know that there is something to read.
        let is_listed = wanted == VariableCapability::List && has(VariableCapability::Read);
        !has(VariableCapability::Deny) && (has(wanted) || is_listed)
    }
}

/// Whether the rules that count for `name` hold what is wanted, and not what denies.
fn has_named<'a, C: PartialEq + 'a>(
    rules: impl Iterator<Item = &'a Rule<C>>,
    name: &str,
    [deny, wanted]: [C; 2],
) -> bool {
    let found = closest(rules.map(|rule| (rule.name.as_str(), rule)), name);
    let has = |one: &C| found.iter().any(|rule| rule.capabilities.contains(one));
    !has(&deny) && has(&wanted)
}

/// Whether something reaches `level`, and nothing denies it.
fn is_reached(level: Level, said: impl Iterator<Item = Level>) -> bool {
    let said: Vec<Level> = said.collect();
    !said.contains(&Level::Deny) && said.into_iter().max() >= Some(level)
}

/// What is said of `name`: by those that name it, or else by the pattern that is nearest.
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

/// How much of `name` is left to the `*` of a pattern that fits: nothing when they are the same.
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
