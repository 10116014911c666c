//! The chain of a plain route, when a proxy in front has terminated the client's TLS.

use std::sync::Arc;

use stead_routes::middleware::Middleware;

use super::{Chain, Step};

impl Chain {
    /// Whether no request over plain HTTP passes the chain.
    pub(crate) fn requires_https(&self) -> bool {
        self.steps.iter().any(|step| {
            matches!(&step.config, Middleware::RedirectScheme { scheme, .. } if scheme == "https")
        })
    }

    /// Whether the chain sends some or all requests from HTTP to HTTPS.
    pub(crate) fn redirects_to_https(&self) -> bool {
        let is_upgrade = |step: &Arc<Step>| match &step.config {
            Middleware::RedirectRegex { regex, replacement, .. } => {
                regex.as_str().contains("http:") && replacement.starts_with("https:")
            }
            _ => false,
        };
        self.requires_https() || self.steps.iter().any(is_upgrade)
    }

    /// Returns this chain after the restrictions that only `plain` has, or `None` without any.
    pub(crate) fn behind(&self, plain: &Self) -> Option<Self> {
        let is_added = |step: &&Arc<Step>| {
            let restricts =
                step.config.checks_client() || matches!(step.config, Middleware::RateLimit(_));
            restricts && self.steps.iter().all(|own| own.config != step.config)
        };
        let mut added = plain.steps.iter().filter(is_added).peekable();
        added.peek()?;
        Some(Self { steps: added.chain(&self.steps).map(Arc::clone).collect() })
    }
}
