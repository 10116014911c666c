//! Tests of the forms and settings that configurations written for Nomad use.

use std::path::PathBuf;
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use stead_model::Nanos;

use super::tests::{host_facts, resolved};
use super::{Options, changed_settings, resolve};

#[test]
fn hcl1_forms_are_read() {
    let text = r#"
log_level = "" bind_addr = "" ports { http = 0X1226 }
client
{
  options { docker.volumes.enabled = true  docker.privileged.enabled = "1" }
  meta = { rack.row = "${a "b"}" "c" = 2 }
  host_volume "a.b" { path = "/srv" read_only = "True" }
  gc_disk_usage_threshold = 90.2
  max_kill_timeout = ""
}
plugin "raw_exec" { config { enabled = "true" } volumes { enabled = true } }
"#;
    let config = resolved(text).unwrap();
    assert_eq!((config.log_level.as_str(), config.http_port), ("info", 4646));
    let warning =
        "`plugin.raw_exec.volumes.enabled` has no effect outside of the plugin's `config`";
    assert_eq!(config.warnings, [format!("agent.hcl:11:59: {warning} block")]);
    let client = config.client.unwrap();
    assert!(client.drivers.volumes && client.drivers.allow_privileged && client.drivers.raw_exec);
    assert_eq!(client.node.meta["rack.row"], r#"${a "b"}"#);
    assert_eq!(client.node.meta["c"], "2");
    assert!(client.node.host_volumes["a.b"].read_only);
    assert_eq!(client.node.gc_disk_usage, 90);
}

#[test]
fn quoted_flags_give_no_privileges_after_an_upgrade() {
    let text = r#"
safe_defaults = false
plugin "raw_exec" { config { enabled = "true" } }
plugin "docker" { config { allow_privileged = "true" } }
"#;
    let drivers = resolved(text).unwrap().client.unwrap().drivers;
    assert!(!drivers.raw_exec && !drivers.allow_privileged);
}

#[test]
fn errors_have_a_location() {
    for (text, expected) in [
        ("client { meta { a.b = 1 } }\n\nname = x", "agent.hcl:3:8: "),
        ("client { meta { a.b = 1 } }\nnme = 1", "agent.hcl:2:1: unknown setting"),
        ("name\nregion = \"a\"", "agent.hcl:"),
        ("\nclient.enabled = true", "agent.hcl:2:1: "),
        ("\nclient { enabled = true }", "agent.hcl:2:10: "),
        ("\nclient { enabled = false }", "agent.hcl:2:10: neither"),
        ("acl { enabled = false }\nbind_addr = \"0.0.0.0\"", "agent.hcl:2:1: refusing"),
        ("server {\nserver_join { retry_join = [\"a\"] }\n}", "agent.hcl:2:15: "),
        ("client {\nhost_volume \"a\" { read_only = true }\n}", "agent.hcl:2:19: "),
    ] {
        let error = resolved(text).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{text}: {error}");
    }
}

#[test]
fn dev_runs_a_client_unless_safe_defaults_is_off() {
    let has_client = |extra: &str| {
        let files = [("a.hcl".to_owned(), format!("client {{ enabled = false }}\n{extra}"))];
        let dev = Options { dev: true, ..Options::default() };
        resolve(&files, &dev, &host_facts()).unwrap().client.is_some()
    };
    assert!(has_client("") && !has_client("safe_defaults = false"));
}

const RESTRICTIONS: &str = r#"
leave_on_terminate = true
tls { tls_min_version = "tls13" }
http_api_response_headers { X-A = "b" }
server { job_tracked_versions = 2 }
client {
  drain_on_shutdown {}
  chroot_env = { "/usr/" = "usr", "/opt/a.b" = "/a" }
}
plugin "exec" { config = { denied_host_uids = "0, 10-15", allow_caps = [] } }
plugin "raw_exec" { config { denied_host_gids = 6 } }
plugin "docker" { config { image_pull_timeout = "2m" } }
"#;

#[test]
fn restrictions_take_effect() {
    let config = resolved(RESTRICTIONS).unwrap();
    assert_eq!(config.warnings, [""; 0]);
    let (process, drivers) = (config.process, config.client.unwrap().drivers);
    assert!(process.requires_tls13 && process.response_headers["x-a"] == "b");
    let drain = process.drain.unwrap();
    assert_eq!((drain.deadline, drain.signals), (Nanos::from_secs(3600), vec!["SIGTERM"]));
    assert_eq!((config.tracked_versions, drivers.pull_timeout), (2, Some(120)));
    let paths = [("/a", "/opt/a.b"), ("/usr", "/usr")].map(|(to, from)| (to.into(), from.into()));
    assert_eq!(drivers.chroot_env, paths.into());
    assert_eq!(drivers.denied_ids["exec"].uids, [0..=0, 10..=15]);
    assert_eq!(drivers.denied_ids["raw_exec"].gids, [6..=6]);
    assert_eq!(drivers.exec_allow_caps.unwrap(), [""]);
}

#[test]
fn restrictions_only_warn_after_an_upgrade() {
    let config = resolved(&format!("safe_defaults = false\n{RESTRICTIONS}")).unwrap();
    let hints = config.warnings.iter().filter(|warning| warning.contains("as in 0.1.0"));
    assert_eq!(hints.count(), 9, "{:#?}", config.warnings);
    let drivers = config.client.unwrap().drivers;
    assert!(drivers.chroot_env.is_empty() && drivers.denied_ids.is_empty());
    assert!(config.process.drain.is_none() && config.tracked_versions == 6);
}

#[test]
fn log_outputs_and_gc_are_read() {
    let text = "log_file = \"/l/\"\nlog_rotate_bytes = \"9\"\nenable_syslog = true\n\
        syslog_facility = \"LOCAL7\"\nclient { gc_interval = \"2m\", gc_parallel_destroys = 2 }";
    let config = resolved(text).unwrap();
    let file = config.process.log_file.unwrap();
    assert_eq!((file.path, file.max_bytes), (PathBuf::from("/l/nomad.log"), 9));
    assert_eq!(config.process.syslog, Some(23));
    let gc = config.client.unwrap().node.gc;
    assert_eq!((gc.interval, gc.parallel_destroys), (Duration::from_mins(2), 2));
}

#[test]
fn invalid_values_that_the_first_release_accepted_are_warnings() {
    for text in [
        "log_file = \"/l\"\nlog_rotate_max_files = -1",
        "enable_syslog = true\nsyslog_facility = \"x\"",
        "tls { tls_min_version = [1] }",
        "http_api_response_headers { Content-Length = \"1\" }",
        "http_api_response_headers { a = \"b\\nc\" }",
        "server { job_tracked_versions = 0 }",
        "client { gc_interval = 0 }",
        "client { drain_on_shutdown { force = true } }",
        "client { chroot_env { \"/a\" = \"/../b\" } }",
        "client { chroot_env { \"/a\" = \"/a\", \"/c\" = \"/a/b\" } }",
        "plugin \"exec\" { config { denied_host_uids = \"0,root\" } }",
    ] {
        let warnings = resolved(text).unwrap().warnings;
        assert!(
            warnings.len() == 1 && warnings[0].starts_with("agent.hcl:"),
            "{text}: {warnings:?}"
        );
    }
}

#[test]
fn only_changed_values_of_effective_settings_count_as_changes() {
    let files = |text: &str| [("a.hcl".to_owned(), text.to_owned())];
    let old = files("name = \"a\"\nregion = \"r\"\nclient { meta { a = 1 } }");
    let new = files("\nregion = \"r\"\ndisable_update_check = true\nclient { meta { a = 2 } }");
    assert_eq!(changed_settings(&old, &new).unwrap(), ["client.meta.a", "name"]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_sequence_of_tokens_panics(
        text in r#"(client|meta|a\.b|ä|"x"|"\$\{|0x|0x1|-1|[={}\[\],\n "\\#]|<<E\n|E\n){0,24}"#,
    ) {
        if let Err(error) = resolved(&text) {
            prop_assert!(error.to_string().starts_with("agent.hcl:"), "{}", error);
        }
    }
}
