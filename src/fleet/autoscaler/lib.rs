//! Scaling policies, strategies and the Hetzner Cloud target.
//!
//! ```text
//! `policy` ─▶ queries ─▶ `metrics`, `prometheus` ─▶ `strategy` ─▶ `decision` ─▶ count of a `target`
//! ```
//!
//! [`feature`] runs the evaluations in the agent. Of the rest, only the clients in `prometheus` and
//! `hetzner` do I/O.

pub mod decision;
pub mod feature;
pub mod hetzner;
pub mod metrics;
pub mod nodes;
pub mod policy;
pub mod prometheus;
pub mod strategy;
pub mod target;

/// The `autoscaler` block of the agent's configuration.
pub mod settings {
    pub use stead_config::autoscaler::{
        AutoscalerConfig as Settings, Plugin, SourceKind, TargetKind,
    };
}

/// Reads `text` as a policy file in JSON and as a response of Prometheus, for the fuzzer.
pub fn fuzz(text: &str) {
    let values = prometheus::values(reqwest::StatusCode::OK, text.as_bytes());
    let reading = decision::Reading::Values(values.unwrap_or_else(|_| vec![f64::MAX]));
    let json = stead_sys::json::from_str(text).unwrap_or_default();
    for policy in policy::from_file("", &json, &settings::Settings::default()).iter().flatten() {
        let count = decision::decide(policy, 1, &vec![reading.clone(); policy.checks.len()]).count;
        assert!((policy.min..=policy.max).contains(&count));
        std::hint::black_box(policy.pause(stead_model::Timestamp(i64::MAX / 4)));
    }
}
