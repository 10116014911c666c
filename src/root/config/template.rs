//! Resolves the `client.template` block. Pure: no I/O, clock or randomness.

use stead_client::ClientConfig;
use stead_client::template::config::{RetryPolicy, TemplateConfig};
use stead_model::Nanos;
use stead_model::task::WaitConfig;

use super::lenient::{self, Lenient};

pub(super) fn resolve(node: &mut ClientConfig, s: &mut Lenient<'_>) {
    let sandbox = "client.template.disable_file_sandbox";
    let is_open = s.read(sandbox, "true or false", lenient::flag).filter(|is_open| *is_open);
    node.template = TemplateConfig {
        wait: Some(wait(s, "wait")).filter(|wait| wait.min.is_some()),
        wait_bounds: wait(s, "wait_bounds"),
        // An upgrade must not give jobs the host's files.
        reads_host_files: s.if_safe_defaults(sandbox, is_open).is_some(),
        consul_retry: retry(s, "consul_retry"),
        vault_retry: retry(s, "vault_retry"),
        nomad_retry: retry(s, "nomad_retry"),
    };
    let (wait, max_stale) = (positive(s, "block_query_wait"), positive(s, "max_stale"));
    if let Some(consul) = &mut node.consul.connection {
        consul.wait = wait.map(Nanos::to_std);
        consul.max_stale = max_stale.map(Nanos::to_std);
    }
}

fn duration(s: &mut Lenient<'_>, name: &str) -> Option<Nanos> {
    s.read(&format!("client.template.{name}"), "a duration such as 5s", lenient::duration)
}

/// Reads a duration for which 0 means that it is not set.
fn positive(s: &mut Lenient<'_>, name: &str) -> Option<Nanos> {
    duration(s, name).filter(|time| *time > Nanos::ZERO)
}

fn wait(s: &mut Lenient<'_>, block: &str) -> WaitConfig {
    let (min, max) = (positive(s, &format!("{block}.min")), positive(s, &format!("{block}.max")));
    if min.zip(max).is_some_and(|(min, max)| min > max) {
        let path = format!("client.template.{block}.min");
        s.warn(&path, "expected at most `max`; the block is ignored");
        return WaitConfig::default();
    }
    WaitConfig { min, max }
}

fn retry(s: &mut Lenient<'_>, block: &str) -> RetryPolicy {
    let path = format!("client.template.{block}.attempts");
    let attempts = s.read(&path, "a number", lenient::number::<usize>).filter(|count| *count > 0);
    RetryPolicy {
        attempts: s.if_safe_defaults(&path, attempts).unwrap_or(0),
        backoff: duration(s, &format!("{block}.backoff")),
        max_backoff: duration(s, &format!("{block}.max_backoff")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::tests::resolved;
    use super::*;

    const BLOCK: &str = r#"
consul { address = "127.0.0.1:8500" }
client {
  template {
    disable_file_sandbox = true
    max_stale            = "10s"
    block_query_wait     = "1m"
    wait { min = "2s" }
    wait_bounds { max = "1m" }
    vault_retry {
      attempts = 3
      backoff  = "1s"
    }
  }
}
"#;

    #[test]
    fn settings_reach_the_client() {
        let config = resolved(&format!("safe_defaults = true{BLOCK}")).unwrap();
        assert_eq!(config.warnings, [""; 0]);
        let node = config.client.unwrap().node;
        let seconds = |count| Some(Nanos::from_secs(count));
        let expected = TemplateConfig {
            wait: Some(WaitConfig { min: seconds(2), max: None }),
            wait_bounds: WaitConfig { min: None, max: seconds(60) },
            reads_host_files: true,
            vault_retry: RetryPolicy { attempts: 3, backoff: seconds(1), max_backoff: None },
            ..TemplateConfig::default()
        };
        assert_eq!(node.template, expected);
        let consul = node.consul.connection.unwrap();
        assert_eq!(consul.wait, Some(Duration::from_mins(1)));
        assert_eq!(consul.max_stale, Some(Duration::from_secs(10)));
    }

    #[test]
    fn an_upgraded_node_keeps_its_sandbox_and_retries() {
        let config = resolved(&format!("safe_defaults = false{BLOCK}")).unwrap();
        assert!(config.warnings.concat().contains("disable_file_sandbox"));
        let template = config.client.unwrap().node.template;
        assert!(!template.reads_host_files && template.vault_retry.attempts == 0);
    }

    #[test]
    fn invalid_values_are_warnings() {
        let text =
            "client { template {\nmax_stale = \"long\"\nwait {\nmin = \"9s\"\nmax = \"1s\"\n}\n} }";
        let config = resolved(text).unwrap();
        assert_eq!(config.warnings.len(), 2, "{:?}", config.warnings);
        assert_eq!(config.client.unwrap().node.template, TemplateConfig::default());
    }
}
