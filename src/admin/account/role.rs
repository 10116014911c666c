//! The roles of users, as ACL tokens and policies.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::acl::user::{OPERATOR_POLICY, VIEWER_POLICY};
use stead_model::acl::{AclToken, TokenType};

const VIEWER_RULES: &str = r#"namespace "*" {
  policy = "read"
}

node_pool "*" {
  policy = "read"
}

node {
  policy = "read"
}

operator {
  policy = "read"
}

plugin {
  policy = "read"
}
"#;

const OPERATOR_RULES: &str = r#"namespace "*" {
  policy       = "write"
  capabilities = ["host-volume-delete"]

  variables {
    path "*" {
      capabilities = ["list", "read", "write", "destroy"]
    }
  }
}
"#;

stead_sys::text_enum! {
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub(crate) enum Role {
        #[default]
        Viewer = "viewer",
        Operator = "operator",
        Admin = "admin",
    }
    pub(crate) fn word;
}

impl Role {
    pub(crate) fn named(word: &str) -> Option<Self> {
        [Self::Viewer, Self::Operator, Self::Admin]
            .into_iter()
            .find(|it| it.word().eq_ignore_ascii_case(word))
    }

    /// Returns `None` for a token whose policies were replaced by hand.
    pub(crate) fn of(token: &AclToken) -> Option<Self> {
        let has = |name: &str| token.policies.iter().any(|policy| policy == name);
        match token.kind {
            TokenType::Management => Some(Self::Admin),
            TokenType::Client if has(OPERATOR_POLICY) => Some(Self::Operator),
            TokenType::Client => has(VIEWER_POLICY).then_some(Self::Viewer),
        }
    }

    /// Returns the names and the default rules of the role's policies.
    pub(crate) fn policies(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Viewer => &[(VIEWER_POLICY, VIEWER_RULES)],
            Self::Operator => &[(VIEWER_POLICY, VIEWER_RULES), (OPERATOR_POLICY, OPERATOR_RULES)],
            Self::Admin => &[],
        }
    }

    /// Gives a token exactly this role, so that a demotion leaves no permission behind.
    pub(crate) fn apply(self, token: AclToken) -> AclToken {
        let kind = if self == Self::Admin { TokenType::Management } else { TokenType::Client };
        let policies = self.policies().iter().map(|(name, _)| (*name).to_owned()).collect();
        AclToken { kind, policies, roles: Vec::new(), hash: None, ..token }
    }
}
