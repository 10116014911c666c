//! Tests of resolved values and of error locations.

use std::time::Duration;

use super::*;

pub(super) fn host_facts() -> HostFacts {
    HostFacts {
        hostname: "box".to_owned(),
        temporary: PathBuf::from("/tmp/x"),
        environment: BTreeMap::new(),
        is_root: true,
        addresses: LazyCell::new(Vec::new),
        knows_servers: |_| false,
    }
}

fn client(text: &str) -> ClientRole {
    resolved(text).unwrap().client.unwrap()
}

pub(super) fn resolved(text: &str) -> Result<Config, ConfigError> {
    resolve(&[("agent.hcl".to_owned(), text.to_owned())], &Options::default(), &host_facts())
}

#[test]
fn default_is_server_and_client_on_loopback() {
    let config = resolve(&[], &Options::default(), &host_facts()).unwrap();
    assert!(config.server.is_some() && config.client.is_some());
    assert!(config.http_bind[0].is_loopback());
    assert_eq!(config.name, "box");
    assert_eq!(config.data_dir, PathBuf::from("/var/lib/stead"));
    assert!(!config.ephemeral);
}

#[test]
fn advertises_a_routable_address() {
    fn on(interface: &str, address: &str) -> InterfaceAddress {
        InterfaceAddress {
            interface: interface.to_owned(),
            address: address.parse().unwrap(),
            prefix: 24,
            flags: if interface == "docker0" { vec!["up", "bridge"] } else { vec!["up"] },
            is_default: interface == "eth0",
        }
    }
    let addresses = || vec![on("wg0", "10.9.0.1"), on("eth0", "192.168.1.5")];
    let host_facts = HostFacts { addresses: LazyCell::new(addresses), ..host_facts() };
    let public_host = || vec![on("docker0", "172.17.0.1"), on("eth0", "8.8.4.4")];
    let public_host = HostFacts { addresses: LazyCell::new(public_host), ..self::host_facts() };
    let text = "bind_addr = \"0.0.0.0\"\nacl { enabled = true }".to_owned();
    let found =
        resolve(&[("agent.hcl".to_owned(), text)], &Options::default(), &public_host).unwrap();
    assert_eq!(found.rpc_advertise, "8.8.4.4:4647", "a container bridge must not be advertised");
    let resolved = |text: &str| {
        let text = format!("{text}\nacl {{ enabled = true }}");
        resolve(&[("agent.hcl".to_owned(), text)], &Options::default(), &host_facts)
    };
    let everywhere = resolved("bind_addr = \"0.0.0.0\"").unwrap();
    assert!(everywhere.rpc_bind.is_unspecified());
    assert_eq!(everywhere.rpc_advertise, "192.168.1.5:4647");
    let named = resolved(r#"bind_addr = "{{ GetInterfaceIP \"wg0\" }}""#).unwrap();
    assert_eq!(named.http_advertise, "10.9.0.1:4646");
    let none = resolved(r#"advertise { rpc = "{{ GetInterfaceIP \"eth7\" }}" }"#).unwrap_err();
    assert!(none.to_string().contains("no such address"), "{none}");
}

#[test]
fn dev_is_ephemeral_without_data_dir() {
    let dev = Options { dev: true, ..Options::default() };
    assert!(resolve(&[], &dev, &host_facts()).unwrap().ephemeral);
    let persistent = Options { data_dir: Some(PathBuf::from("/data")), ..dev };
    assert!(!resolve(&[], &persistent, &host_facts()).unwrap().ephemeral);
}

#[test]
fn later_files_override_setting_by_setting() {
    let files = [
        "client {\n  enabled = true\n  meta { a = \"1\" }\n  servers = [\"x:1\"]\n}\nserver { enabled = true }",
        "{\"client\": {\"node_class\": \"big\", \"meta\": {\"b\": 2}, \"servers\": [\"y:1\"]}}",
    ];
    let files: Vec<_> =
        files.iter().enumerate().map(|(n, text)| (format!("{n}"), (*text).to_owned())).collect();
    let client = resolve(&files, &Options::default(), &host_facts()).unwrap().client.unwrap();
    assert_eq!(client.node.node_class, "big");
    assert_eq!(
        client.node.meta,
        BTreeMap::from([("a".into(), "1".into()), ("b".into(), "2".into())])
    );
    assert_eq!(client.servers, ["x:1", "y:1"]);
}

#[test]
fn nested_blocks_on_one_line_are_accepted() {
    let text = "# {\nplugin \"raw_exec\" { config { enabled = true } }\nclient { nope = 1 }";
    let error = resolved(text).unwrap_err();
    assert_eq!(error.to_string(), "agent.hcl:3:10: unknown setting `client.nope`");
    assert!(client(text.rsplit_once('\n').unwrap().0).drivers.raw_exec);
}

#[test]
fn unknown_setting_has_location_and_suggestion() {
    let error = resolved("client {\n  enabled = true\n  node_clas = \"x\"\n}").unwrap_err();
    assert_eq!(
        error.to_string(),
        "agent.hcl:3:3: unknown setting `client.node_clas`; did you mean `node_class`?"
    );
    let json = resolved("{\n  \"client\": {\n    \"nope\": 1\n  }\n}").unwrap_err();
    assert_eq!(json.to_string(), "agent.hcl:3:5: unknown setting `client.nope`");
}

#[test]
fn wrong_type_has_location() {
    let error = resolved("server { enabled = \"maybe\" }").unwrap_err();
    assert!(
        error.to_string().starts_with("agent.hcl:1:10: `server.enabled` must be true or false"),
        "{error}"
    );
    assert!(resolved("ports { http = 70000 }").unwrap_err().to_string().contains("out of range"));
    assert!(resolved("client {").unwrap_err().to_string().starts_with("agent.hcl:"));
}

#[test]
fn plugin_blocks_configure_drivers() {
    let text = "plugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}\n\
                plugin \"docker\" {\n  config {\n    allow_privileged = true\n    volumes {\n      enabled = true\n    }\n\
                gc {\n      image_delay = \"1h\"\n    }\n    auth {\n      config = \"/auth.json\"\n    }\n  }\n}";
    let configured = client(text);
    assert!(
        configured.drivers.raw_exec
            && configured.drivers.allow_privileged
            && configured.drivers.volumes
    );
    assert_eq!(configured.node.image_delay, Some(Duration::from_hours(1)));
    assert_eq!(configured.registry.docker_config, Some("/auth.json".into()));
    let default = client("").drivers;
    assert!(!default.raw_exec && !default.allow_privileged && !default.volumes);
    let invalid = resolved(&text.replace("1h", "soon")).unwrap_err().to_string();
    assert!(invalid.starts_with("agent.hcl:") && invalid.contains("`soon`"), "{invalid}");
}

#[test]
fn host_overrides_reach_the_client() {
    let node = client(
        "client {\n  disk_free_mb = 7\n  reserved {\n    cores = \"0-1,3\"\n    reserved_ports = \"22, 80-90\"\n  }\n\
         bridge_network_subnet = \"10.1.0.0/16\"\n  bridge_network_subnet_ipv6 = \"fd01::/64\"\n  enabled = true\n}\n\
         server { enabled = true }",
    )
    .node;
    assert_eq!((node.overrides.disk_free_mb, node.reserved.cores), (7, vec![0, 1, 3]));
    let subnets = node.network.unwrap().settings;
    assert_eq!(subnets.subnet_v4, "10.1.0.0/16".parse().unwrap());
    assert_eq!(subnets.subnet_v6, Some("fd01::/64".parse().unwrap()));
    for invalid in [
        "reserved { cores = \"3-1\" }",
        "reserved { reserved_ports = \"http\" }",
        "bridge_network_subnet = \"10.1.0.0\"",
    ] {
        let error = resolved(&format!("client {{\n  {invalid}\n}}")).unwrap_err().to_string();
        assert!(error.starts_with("agent.hcl:2:"), "{error}");
    }
}

#[test]
fn client_only_agent_needs_servers_and_tls() {
    let alone = "client {\n  enabled = true\n}";
    assert!(resolved(alone).unwrap_err().to_string().contains("servers = ["));
    let joins = alone.replace("true", "true\n  servers = [\"a\"]");
    assert!(resolved(&joins).unwrap().tls.is_some_and(|files| files.is_own));
    let plain = format!("{joins}\ntls {{\n  rpc = false\n}}");
    assert!(resolved(&plain).unwrap_err().to_string().contains("tls {"));
}

#[test]
fn unimplemented_setting_warns() {
    let config = resolved("telemetry {\n  statsd_address = \"a:1\"\n}").unwrap();
    assert_eq!(config.warnings, ["agent.hcl:2:3: `telemetry.statsd_address` has no effect yet"]);
}

#[test]
fn telemetry_block_selects_metrics() {
    let text = "telemetry {\n  prefix_filter = [\"+nomad.raft\", \"-nomad\"]\n  publish_node_metrics = false\n  use_node_name = true\n}\nname = \"box\"";
    let config = resolved(text).unwrap();
    assert!(config.warnings.is_empty(), "{:?}", config.warnings);
    let named = |prefix: &str, configured| (prefix.to_owned(), configured);
    let expected =
        [named("nomad.client.host", false), named("nomad.raft", true), named("nomad", false)];
    assert_eq!(config.telemetry.filters, expected);
    assert_eq!(config.telemetry.host.as_deref(), Some("box"));
    assert!(config.telemetry.has_prometheus);
    let error = resolved("telemetry {\n  prefix_filter = [\"nomad\"]\n}").unwrap_err().to_string();
    assert!(error.contains("agent.hcl:2:3") && error.contains("neither"), "{error}");
}

#[test]
fn comma_separated_settings_are_accepted() {
    let config = resolved("ports { http = 1, rpc = 2 }\nname = \"a,b\"").unwrap();
    assert_eq!((config.http_port, config.rpc_port, config.name.as_str()), (1, 2, "a,b"));
    let error = resolved("ports { http = 1, rcp = 2 }").unwrap_err().to_string();
    assert!(error.contains("agent.hcl:1:19"), "{error}");
}

#[test]
fn public_bind_without_acls_is_rejected_with_hint() {
    let open = "acl { enabled = false }\nbind_addr = \"0.0.0.0\"";
    let error = resolved(open).unwrap_err().to_string();
    assert!(error.contains("addresses {"), "{error}");
    assert!(resolved(&format!("{open}\naddresses {{ http = \"127.0.0.1\" }}")).is_ok());
    assert!(resolved("bind_addr = \"0.0.0.0\"").unwrap().acl.is_some());
}

#[test]
fn acls_are_enabled_by_default_except_in_dev() {
    let is_on = |text: &str, options: &Options| {
        let files = [("agent.hcl".to_owned(), text.to_owned())];
        resolve(&files, options, &host_facts()).unwrap().acl.is_some()
    };
    let default = Options::default();
    assert!(is_on("", &default) && !is_on("acl { enabled = false }", &default));
    let dev = Options { dev: true, ..Options::default() };
    assert!(!is_on("", &dev) && is_on("acl { enabled = true }", &dev));
    assert!(is_on("", &Options { acl_enabled: true, ..dev }));
}

#[test]
fn conformance_recording_config_is_accepted() {
    let text = r#"
name                 = "conformance-1"
bind_addr            = "127.0.0.1"
data_dir             = "/var/lib/conformance"
disable_update_check = true
ports { 
  http = 24646
  rpc  = 24647
  serf = 24648
}
advertise { 
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
server { 
  enabled          = true
  bootstrap_expect = 1
}
client { 
  enabled           = true
  network_interface = "lo"
}
plugin "raw_exec" { 
  config {
    enabled = true
  }
}
telemetry { 
  prometheus_metrics = true
}
"#;
    let config = resolved(text).unwrap();
    assert_eq!(config.http_advertise, "127.0.0.1:24646");
    assert_eq!(config.rpc_advertise, "127.0.0.1:24647");
}

#[test]
fn client_servers_and_server_join_are_merged() {
    let config = resolved(
        "client {\n  enabled = true\n  servers = [\"a\"]\n  server_join {\n    retry_join = [\"b:1\"]\n    retry_max = 3\n  }\n}\nserver { enabled = true }",
    );
    assert_eq!(config.unwrap().client.unwrap().servers, ["a:4647", "b:1"]);
    for invalid in ["", "provider=aws tag=x", "http://x"] {
        let error =
            resolved(&format!("client {{\n  servers = [\"{invalid}\"]\n  enabled = true\n}}"));
        let error = error.unwrap_err().to_string();
        assert!(error.starts_with("agent.hcl:2:3: `client.servers`"), "{error}");
    }
}

#[test]
fn tls_between_agents_needs_its_three_files() {
    let text =
        "tls {\n  rpc = true\n  ca_file = \"/a\"\n  cert_file = \"/b\"\n  key_file = \"/c\"\n}";
    let tls = resolved(text).unwrap().tls.unwrap();
    assert_eq!((tls.ca, tls.cert, tls.key), ("/a".into(), "/b".into(), "/c".into()));
    let error = resolved(&text.replace("  key_file = \"/c\"\n", "")).unwrap_err().to_string();
    assert!(error.contains("agent.hcl:2:3") && error.contains("tls.key_file"), "{error}");
    assert_eq!(resolved(&text.replace("rpc = true", "rpc = false")).unwrap().tls, None);
    let alone = resolved("server {\n  enabled = true\n}").unwrap();
    assert!(alone.warnings.iter().any(|warning| warning.contains("no client can join")));
}

#[test]
fn clustered_server_needs_tls_and_data_dir() {
    let of_three = "server {\n  bootstrap_expect = 3\n  retry_join = [\"a\", \"[fd00::1]\"]\n  enabled = true\n}";
    let error = resolved(of_three).unwrap_err().to_string();
    assert!(error.starts_with("agent.hcl:3:3") && error.contains("tls { rpc = true }"), "{error}");
    let tls =
        "tls {\n  rpc = true\n  ca_file = \"/a\"\n  cert_file = \"/b\"\n  key_file = \"/c\"\n}";
    let files = [("agent.hcl".to_owned(), format!("{of_three}\n{tls}"))];
    let server = resolve(&files, &Options::default(), &host_facts()).unwrap().server.unwrap();
    assert_eq!(
        (server.bootstrap_expect, server.join),
        (3, vec!["a:4647".into(), "[fd00::1]:4647".into()])
    );
    let dev = Options { dev: true, ..Options::default() };
    let error = resolve(&files, &dev, &host_facts()).unwrap_err().to_string();
    assert!(error.contains("-dev") && error.contains("-data-dir"), "{error}");
    let persistent = Options { data_dir: Some(PathBuf::from("/data")), ..dev };
    assert!(resolve(&files, &persistent, &host_facts()).is_ok());

    // Without `bootstrap_expect` the server does not bootstrap.
    let joins = files[0].1.replace("  bootstrap_expect = 3\n", "");
    let resolved = |text: String| {
        resolve(&[("agent.hcl".to_owned(), text)], &Options::default(), &host_facts())
    };
    assert_eq!(resolved(joins.clone()).unwrap().server.unwrap().bootstrap_expect, 0);
    let both = joins.replace("  enabled", "  bootstrap_expect = 1\n  enabled");
    let alone = resolved(both.clone()).unwrap();
    assert!(alone.warnings.iter().any(|warning| warning.contains("a cluster of its own")));
    assert!(alone.server.unwrap().join.is_empty());
    let join = Options { join: vec!["b".to_owned()], ..Options::default() };
    let error = resolve(&[("agent.hcl".to_owned(), both)], &join, &host_facts()).unwrap_err();
    assert!(error.to_string().starts_with("agent.hcl:3:3"), "{error}");
}

#[test]
fn unknown_empty_block_is_rejected() {
    let error = resolved("\nservr {}").unwrap_err().to_string();
    assert!(error.contains("agent.hcl:2:1") && error.contains("`server`"), "{error}");
    let known =
        "ui {}\nplugin \"docker\" {}\nplugin \"exec\" {\n config {}\n}\nclient {\n meta {}\n}";
    resolved(known).unwrap();
}

#[test]
fn an_invalid_raft_multiplier_is_ignored_with_a_warning() {
    for (value, is_ignored) in [("10", false), ("11", true), ("1.5", true)] {
        let text = format!("server {{\nenabled = true\nraft_multiplier = {value}\n}}");
        let warnings = resolved(&text).unwrap().warnings;
        assert_eq!(warnings.concat().contains("raft_multiplier"), is_ignored, "{value}");
    }
}
