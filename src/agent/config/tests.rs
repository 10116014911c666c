//! Tests of resolved values and of error locations.

use std::time::Duration;

use super::*;

fn machine() -> Machine {
    Machine {
        hostname: "box".to_owned(),
        temporary: PathBuf::from("/tmp/x"),
        environment: BTreeMap::new(),
        is_root: true,
        addresses: LazyCell::new(Vec::new),
        knows_servers: |_| false,
    }
}

fn client(text: &str) -> ClientRole {
    settled(text).unwrap().client.unwrap()
}

fn settled(text: &str) -> Result<Config, ConfigError> {
    settle(&[("agent.hcl".to_owned(), text.to_owned())], &Options::default(), &machine())
}

#[test]
fn nothing_said_is_a_server_and_a_client_on_loopback() {
    let config = settle(&[], &Options::default(), &machine()).unwrap();
    assert!(config.server.is_some() && config.client.is_some());
    assert!(config.http_bind[0].is_loopback());
    assert_eq!(config.name, "box");
    assert_eq!(config.data_dir, PathBuf::from("/var/lib/stead"));
    assert!(!config.ephemeral);
}

#[test]
fn others_are_told_an_address_that_leads_here() {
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
    let machine = Machine { addresses: LazyCell::new(addresses), ..machine() };
    let rented = || vec![on("docker0", "172.17.0.1"), on("eth0", "8.8.4.4")];
    let rented = Machine { addresses: LazyCell::new(rented), ..self::machine() };
    let text = "bind_addr = \"0.0.0.0\"\nacl { enabled = true }".to_owned();
    let found = settle(&[("agent.hcl".to_owned(), text)], &Options::default(), &rented).unwrap();
    assert_eq!(found.rpc_advertise, "8.8.4.4:4647", "a container bridge must not be advertised");
    let settled = |text: &str| {
        let text = format!("{text}\nacl {{ enabled = true }}");
        settle(&[("agent.hcl".to_owned(), text)], &Options::default(), &machine)
    };
    let everywhere = settled("bind_addr = \"0.0.0.0\"").unwrap();
    assert!(everywhere.rpc_bind.is_unspecified());
    assert_eq!(everywhere.rpc_advertise, "192.168.1.5:4647");
    let named = settled(r#"bind_addr = "{{ GetInterfaceIP \"wg0\" }}""#).unwrap();
    assert_eq!(named.http_advertise, "10.9.0.1:4646");
    let none = settled(r#"advertise { rpc = "{{ GetInterfaceIP \"eth7\" }}" }"#).unwrap_err();
    assert!(none.to_string().contains("no such address"), "{none}");
}

#[test]
fn dev_keeps_nothing_unless_told_where() {
    let dev = Options { dev: true, ..Options::default() };
    assert!(settle(&[], &dev, &machine()).unwrap().ephemeral);
    let kept = Options { data_dir: Some(PathBuf::from("/data")), ..dev };
    assert!(!settle(&[], &kept, &machine()).unwrap().ephemeral);
}

#[test]
fn later_files_win_setting_by_setting() {
    let files = [
        "client {\n  enabled = true\n  meta { a = \"1\" }\n  servers = [\"x:1\"]\n}\nserver { enabled = true }",
        "{\"client\": {\"node_class\": \"big\", \"meta\": {\"b\": 2}, \"servers\": [\"y:1\"]}}",
    ];
    let files: Vec<_> =
        files.iter().enumerate().map(|(n, text)| (format!("{n}"), (*text).to_owned())).collect();
    let client = settle(&files, &Options::default(), &machine()).unwrap().client.unwrap();
    assert_eq!(client.node.node_class, "big");
    assert_eq!(
        client.node.meta,
        BTreeMap::from([("a".into(), "1".into()), ("b".into(), "2".into())])
    );
    assert_eq!(client.servers, ["x:1", "y:1"]);
}

#[test]
fn blocks_may_stand_in_blocks_on_one_line_as_in_nomads_configurations() {
    let text = "# {\nplugin \"raw_exec\" { config { enabled = true } }\nclient { nope = 1 }";
    let error = settled(text).unwrap_err();
    assert_eq!(error.to_string(), "agent.hcl:3:10: unknown setting `client.nope`");
    assert!(client(text.rsplit_once('\n').unwrap().0).drivers.raw_exec);
}

#[test]
fn an_unknown_setting_is_refused_with_its_place_and_a_suggestion() {
    let error = settled("client {\n  enabled = true\n  node_clas = \"x\"\n}").unwrap_err();
    assert_eq!(
        error.to_string(),
        "agent.hcl:3:3: unknown setting `client.node_clas`; did you mean `node_class`?"
    );
    let json = settled("{\n  \"client\": {\n    \"nope\": 1\n  }\n}").unwrap_err();
    assert_eq!(json.to_string(), "agent.hcl:3:5: unknown setting `client.nope`");
}

#[test]
fn a_value_of_another_kind_is_refused_with_its_place() {
    let error = settled("server { enabled = \"maybe\" }").unwrap_err();
    assert!(
        error.to_string().starts_with("agent.hcl:1:10: `server.enabled` must be true or false"),
        "{error}"
    );
    assert!(settled("ports { http = 70000 }").unwrap_err().to_string().contains("out of range"));
    assert!(settled("client {").unwrap_err().to_string().starts_with("agent.hcl:"));
}

#[test]
fn drivers_obey_the_settings_of_nomads_plugins() {
    let text = "plugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}\n\
                plugin \"docker\" {\n  config {\n    allow_privileged = true\n    volumes {\n      enabled = true\n    }\n\
                gc {\n      image_delay = \"1h\"\n    }\n    auth {\n      config = \"/auth.json\"\n    }\n  }\n}";
    let told = client(text);
    assert!(told.drivers.raw_exec && told.drivers.allow_privileged && told.drivers.volumes);
    assert_eq!(told.node.image_delay, Some(Duration::from_hours(1)));
    assert_eq!(told.registry.docker_config, Some("/auth.json".into()));
    let usual = client("").drivers;
    assert!(!usual.raw_exec && !usual.allow_privileged && !usual.volumes);
    let wrong = settled(&text.replace("1h", "soon")).unwrap_err().to_string();
    assert!(wrong.starts_with("agent.hcl:") && wrong.contains("`soon`"), "{wrong}");
}

#[test]
fn what_is_said_of_the_machine_reaches_the_node() {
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
    for wrong in [
        "reserved { cores = \"3-1\" }",
        "reserved { reserved_ports = \"http\" }",
        "bridge_network_subnet = \"10.1.0.0\"",
    ] {
        let error = settled(&format!("client {{\n  {wrong}\n}}")).unwrap_err().to_string();
        assert!(error.starts_with("agent.hcl:2:"), "{error}");
    }
}

#[test]
fn a_client_alone_needs_servers_and_has_certificates() {
    let alone = "client {\n  enabled = true\n}";
    assert!(settled(alone).unwrap_err().to_string().contains("servers = ["));
    let joins = alone.replace("true", "true\n  servers = [\"a\"]");
    assert!(settled(&joins).unwrap().tls.is_some_and(|files| files.is_own));
    let plain = format!("{joins}\ntls {{\n  rpc = false\n}}");
    assert!(settled(&plain).unwrap_err().to_string().contains("tls {"));
}

#[test]
fn what_has_no_effect_yet_is_named() {
    let config = settled("telemetry {\n  statsd_address = \"a:1\"\n}").unwrap();
    assert_eq!(config.warnings, ["agent.hcl:2:3: `telemetry.statsd_address` has no effect yet"]);
}

#[test]
fn telemetry_says_what_is_told() {
    let text = "telemetry {\n  prefix_filter = [\"+nomad.raft\", \"-nomad\"]\n  publish_node_metrics = false\n  use_node_name = true\n}\nname = \"box\"";
    let config = settled(text).unwrap();
    assert!(config.warnings.is_empty(), "{:?}", config.warnings);
    let named = |prefix: &str, told| (prefix.to_owned(), told);
    let wanted =
        [named("nomad.client.host", false), named("nomad.raft", true), named("nomad", false)];
    assert_eq!(config.telemetry.filters, wanted);
    assert_eq!(config.telemetry.host.as_deref(), Some("box"));
    assert!(config.telemetry.has_prometheus);
    let error = settled("telemetry {\n  prefix_filter = [\"nomad\"]\n}").unwrap_err().to_string();
    assert!(error.contains("agent.hcl:2:3") && error.contains("neither"), "{error}");
}

#[test]
fn settings_may_stand_on_one_line() {
    let config = settled("ports { http = 1, rpc = 2 }\nname = \"a,b\"").unwrap();
    assert_eq!((config.http_port, config.rpc_port, config.name.as_str()), (1, 2, "a,b"));
    let error = settled("ports { http = 1, rcp = 2 }").unwrap_err().to_string();
    assert!(error.contains("agent.hcl:1:19"), "{error}");
}

#[test]
fn a_wide_bind_without_access_control_is_refused_with_what_to_do() {
    let open = "acl { enabled = false }\nbind_addr = \"0.0.0.0\"";
    let error = settled(open).unwrap_err().to_string();
    assert!(error.contains("addresses {"), "{error}");
    assert!(settled(&format!("{open}\naddresses {{ http = \"127.0.0.1\" }}")).is_ok());
    assert!(settled("bind_addr = \"0.0.0.0\"").unwrap().acl.is_some());
}

#[test]
fn access_control_is_on_unless_somebody_says_otherwise_or_only_tries() {
    let is_on = |text: &str, options: &Options| {
        let files = [("agent.hcl".to_owned(), text.to_owned())];
        settle(&files, options, &machine()).unwrap().acl.is_some()
    };
    let usual = Options::default();
    assert!(is_on("", &usual) && !is_on("acl { enabled = false }", &usual));
    let dev = Options { dev: true, ..Options::default() };
    assert!(!is_on("", &dev) && is_on("acl { enabled = true }", &dev));
    assert!(is_on("", &Options { acl_enabled: true, ..dev }));
}

#[test]
fn nomads_own_recording_configuration_is_understood() {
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
    let config = settled(text).unwrap();
    assert_eq!(config.http_advertise, "127.0.0.1:24646");
    assert_eq!(config.rpc_advertise, "127.0.0.1:24647");
}

#[test]
fn a_client_names_its_servers_in_any_of_nomads_ways() {
    let config = settled(
        "client {\n  enabled = true\n  servers = [\"a\"]\n  server_join {\n    retry_join = [\"b:1\"]\n    retry_max = 3\n  }\n}\nserver { enabled = true }",
    );
    assert_eq!(config.unwrap().client.unwrap().servers, ["a:4647", "b:1"]);
    for wrong in ["", "provider=aws tag=x", "http://x"] {
        let error = settled(&format!("client {{\n  servers = [\"{wrong}\"]\n  enabled = true\n}}"));
        let error = error.unwrap_err().to_string();
        assert!(error.starts_with("agent.hcl:2:3: `client.servers`"), "{error}");
    }
}

#[test]
fn tls_between_agents_needs_its_three_files() {
    let text =
        "tls {\n  rpc = true\n  ca_file = \"/a\"\n  cert_file = \"/b\"\n  key_file = \"/c\"\n}";
    let tls = settled(text).unwrap().tls.unwrap();
    assert_eq!((tls.ca, tls.cert, tls.key), ("/a".into(), "/b".into(), "/c".into()));
    let error = settled(&text.replace("  key_file = \"/c\"\n", "")).unwrap_err().to_string();
    assert!(error.contains("agent.hcl:2:3") && error.contains("tls.key_file"), "{error}");
    assert_eq!(settled(&text.replace("rpc = true", "rpc = false")).unwrap().tls, None);
    let alone = settled("server {\n  enabled = true\n}").unwrap();
    assert!(alone.warnings.iter().any(|warning| warning.contains("no client can join")));
}

#[test]
fn a_server_of_several_has_certificates_and_keeps_what_it_agreed_to() {
    let of_three = "server {\n  bootstrap_expect = 3\n  retry_join = [\"a\", \"[fd00::1]\"]\n  enabled = true\n}";
    let error = settled(of_three).unwrap_err().to_string();
    assert!(
        error.contains("server.server_join") && error.contains("tls { rpc = true }"),
        "{error}"
    );
    let tls =
        "tls {\n  rpc = true\n  ca_file = \"/a\"\n  cert_file = \"/b\"\n  key_file = \"/c\"\n}";
    let files = [("agent.hcl".to_owned(), format!("{of_three}\n{tls}"))];
    let server = settle(&files, &Options::default(), &machine()).unwrap().server.unwrap();
    assert_eq!(
        (server.bootstrap_expect, server.join),
        (3, vec!["a:4647".into(), "[fd00::1]:4647".into()])
    );
    let dev = Options { dev: true, ..Options::default() };
    let error = settle(&files, &dev, &machine()).unwrap_err().to_string();
    assert!(error.contains("-dev") && error.contains("-data-dir"), "{error}");
    let kept = Options { data_dir: Some(PathBuf::from("/data")), ..dev };
    assert!(settle(&files, &kept, &machine()).is_ok());

    // Without `bootstrap_expect` the server does not bootstrap.
    let joins = files[0].1.replace("  bootstrap_expect = 3\n", "");
    let settled =
        |text: String| settle(&[("agent.hcl".to_owned(), text)], &Options::default(), &machine());
    assert_eq!(settled(joins.clone()).unwrap().server.unwrap().bootstrap_expect, 0);
    let both = joins.replace("  enabled", "  bootstrap_expect = 1\n  enabled");
    let error = settled(both).unwrap_err().to_string();
    assert!(error.contains("a cluster of its own"), "{error}");
}

#[test]
fn a_misspelt_block_is_refused_also_when_it_is_empty() {
    let error = settled("\nservr {}").unwrap_err().to_string();
    assert!(error.contains("agent.hcl:2:1") && error.contains("`server`"), "{error}");
    let known =
        "ui {}\nplugin \"docker\" {}\nplugin \"exec\" {\n config {}\n}\nclient {\n meta {}\n}";
    settled(known).unwrap();
}
