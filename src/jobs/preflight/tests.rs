use serde_json::json;
use stead_api::admission::{self, AdmissionContext};
use stead_client::config::DnsConfig;
use stead_client::discovery::dns::Domain;
use stead_client::{ClientConfig, fingerprint, restrictions};
use stead_driver::Settings;
use stead_jobspec::{Inputs, LocalHost, Source};

use super::*;

/// Returns a node with the default configuration, changed by `change`.
fn node(change: impl FnOnce(&mut ClientConfig, &mut Settings)) -> Arc<Node> {
    let mut config = ClientConfig::new("/".into(), "/".into());
    config.dns = Some(DnsConfig { domain: Domain::parse("stead").unwrap(), port: 0 });
    let mut drivers = Settings::default();
    change(&mut config, &mut drivers);
    let mut node: Node = serde_json::from_value(json!({
        "Datacenter": "dc1",
        "NodePool": "default",
        "HostVolumes": {"data": {}, "media": {"ReadOnly": true}},
        "NodeResources": {"NodeNetworks": [{"Addresses": [{"Alias": "lan"}]}]},
    }))
    .unwrap();
    node.attributes = fingerprint::detect(&config).attributes;
    node.attributes.extend(restrictions::attributes(&config));
    node.attributes.extend(drivers.attributes());
    node.attributes.extend(["docker", "exec"].map(|name| (format!("driver.{name}"), "1".into())));
    Arc::new(node)
}

fn default_node() -> Arc<Node> {
    node(|_, _| {})
}

fn permissive_node() -> Arc<Node> {
    node(|config, drivers| {
        *drivers = Settings::permissive();
        config.denied_functions.clear();
        config.max_kill_timeout = stead_model::Nanos::from_secs(600);
        config.dns = Some(DnsConfig { domain: Domain::parse("consul").unwrap(), port: 0 });
    })
}

/// Builds a job with one container. `place` is the block that gets `text`, in which `;;` separates
/// lines. A `template` gets it as its data, and `driver` as the name of the driver.
fn job_text(place: &str, text: &str) -> String {
    let text = text.replace(";;", "\n");
    let at = |wanted: &str| if place == wanted { text.as_str() } else { "" };
    let driver = if place == "driver" { text.as_str() } else { "docker" };
    let program = if driver == "docker" { "image" } else { "command" };
    let (job, group, task, config, data) =
        (at("job"), at("group"), at("task"), at("config"), at("template"));
    format!(
        "job \"j\" {{\n{job}\ngroup \"g\" {{\n{group}\ntask \"t\" {{\ndriver = \"{driver}\"\n\
         shutdown_delay = \"1s\"\n{task}\nconfig {{\n{program} = \"x\"\n{config}\n}}\n\
         template {{\ndestination = \"local/app.conf\"\ndata = <<END\n{data}.\nEND\n}}\n}}\n}}\n}}\n"
    )
}

/// Returns stead's warnings for a job, or its errors. All host checks count as failed.
fn warnings(text: &str, nodes: &[Arc<Node>]) -> Vec<String> {
    let source = Source::new("job.hcl", text);
    let parsed = stead_jobspec::parse(&source, &Inputs::default(), &LocalHost);
    let (job, dropped) = stead_api::job::Job::decode(parsed.expect(text)).unwrap();
    let (job, admitted) = match admission::admit(job, &dropped, &AdmissionContext::default()) {
        Ok(admitted) => admitted,
        Err(error) => return error.list(),
    };
    let cluster = Cluster {
        nodes: nodes.iter().collect(),
        has_key: &|key| key == "exists",
        has_service: &|_| false,
    };
    let found = check_in(&job, &cluster);
    let of_hosts = found.host_checks.into_iter().map(|check| check.warning);
    admitted.ours.list().iter().cloned().chain(found.warnings).chain(of_hosts).collect()
}

/// Checks that each row of place, text and expectation gets a warning that contains the latter.
fn assert_warned(table: &str, nodes: &[Arc<Node>]) {
    let mut failures = Vec::new();
    for row in table.trim().lines() {
        let [place, text, expected] = row.split(" | ").map(str::trim).collect::<Vec<_>>()[..]
        else {
            panic!("{row}")
        };
        let found = warnings(&job_text(place, text), nodes);
        if !found.iter().any(|warning| warning.contains(expected)) {
            failures.push(format!("{row}\n    {found:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Checks that no row of place and text gets a warning.
fn assert_silent(table: &str, nodes: &[Arc<Node>]) {
    let mut failures = Vec::new();
    for row in table.trim().lines() {
        let columns: Vec<&str> = row.split(" | ").map(str::trim).collect();
        let found = warnings(&job_text(columns[0], columns[1]), nodes);
        if !found.is_empty() {
            failures.push(format!("{row}\n    {found:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The features of real homelab jobs that no configuration of a node provides.
const UNAVAILABLE: &str = r#"
    template | {{ range connect "a" }}{{ end }} | requires Consul Connect
    template | {{ key "a" }} | reads the key "a", which does not exist
    template | {{ service "a b" }} | cannot call `service`: health.service: invalid format
    template | {{ key "exists?ns=team" }} | unsupported option
    task     | env { A = "db.query.consul" } | no prepared queries
    template | {{ sprig_genPrivateKey "rsa" }} | generating keys
    driver   | nerdctl | no driver "nerdctl"
    driver   | exec2 | no driver "exec2"
    group    | network { mode = "bridge" };;service {;;name = "s";;port = "80";;connect {;;native = true;;};;} | supports Connect native
    task     | csi_plugin {;;id = "p";;type = "node";;} | csi_plugin
    config   | dns_servers = ["172.17.0.1"] | Docker's bridge address
    group    | network {;;dns { servers = ["${attr.driver.docker.bridge_ip}"] };;} | bridge_ip}" is set on no node
    config   | volumes = ["pgdata:/data"] | inside the allocation directory
    config   | mount {;;type = "volume";;source = "/v";;target = "/v";;} | invalid volume name
    config   | volume_driver = "rexray" | invalid volume driver
    group    | network { mode = "cni/macvlan" } | CNI network "macvlan" is on no node
    config   | network_mode = "macvlan";;args = ["${NOMAD_PORT_a}"] | stead has no network "macvlan"
    config   | network_mode = "container:db" | not a task of its group
    config   | network_mode = "ns:/run/netns/a" | invalid value "ns:/run/netns/a"
    config   | network_mode = "host";;ipv4_address = "172.26.64.9" | it needs the bridge
    config   | network_mode = "host";;network_aliases = ["a"] | `network_aliases` has no effect
    group    | task "h" {;;driver = "exec";;config { command = "x" };;} | `safe_defaults = true`
    group    | ephemeral_disk { sticky = true };;update { canary = 1 } | sticky ephemeral_disk for canaries
    config   | volumes = ["${meta.a}:/a", "/mnt:/mnt:rshare"] | invalid mount option
    config   | runtime = "runsc";;args = ["${NOMAD_PORT_a}"] | runtime `runsc`
    config   | runtime = "nvidia" | device "nvidia/gpu" of task
    task     | resources {;;device "nvidia/gpu" {};;} | is on no node that it may use; hint: install its driver
    job      | constraint {;;attribute = "${attr.platform.aws.instance-type}";;value = "dc1";;} | no node has this attribute
    task     | env { A = "${attr.platform.aws.instance-type}" } | is not replaced
    config   | prots = ["http"] | unknown config key `prots`; did you mean `ports`?
    job      | datacenters = ["home"] | one of the datacenters ["home"]
    task     | kill_signal = "SIGNOPE" | `kill_signal`
    driver   | raw_exec | enabled = true
    group    | network {;;port "p" { host_network = "tailnet" };;} | host network "tailnet" of port "p"
    group    | volume "v" {;;type = "host";;source = "docker-sock-ro";;} | docker_api
    group    | volume "v" {;;type = "host";;source = "photos";;} | host volume "photos" is on no node
    group    | volume "v" {;;type = "host";;source = "media";;} | host volume "media" is read-only
    config   | mount {;;type = "bind";;source = "/srv/a";;target = "/a";;} | will not start: bind source "/srv/a"
    config   | volumes = ["/srv/app.yml:/app.yml"] | will get an empty directory
    config   | volumes = ["/srv/media:/media:ro"] | will get an empty directory
    config   | volumes = ["local/ap.conf:/app.conf"] | is not in the task directory
    config   | devices = [{ host_path = "/dev/ttyUSB0" }] | device "/dev/ttyUSB0"
"#;

/// The features that depend on a node's configuration.
const RESTRICTED: &str = r#"
    config   | volumes = ["/srv/data:/data"] | `volumes { enabled = true }`
    config   | privileged = true | `allow_privileged`
    config   | pid_mode = "host" | `allow_privileged`
    config   | network_mode = "host";;sysctl = { "net.core.somaxconn" = "9" } | `allow_privileged`
    config   | cap_add = ["net_admin"] | `allow_caps`
    task     | kill_timeout = "2m" | at most 30s
    template | {{ writeToFile "local/a" "" "" "" "x" }} | function_denylist
    template | {{ define "a" }}{{ end }}{{ executeTemplate "a" }} | function_denylist
    job      | constraint {;;attribute = "${attr.driver.docker.privileged.enabled}";;value = "true";;} | `allow_privileged = true`
"#;

/// The features that need a setting which stands in for Consul, Vault or Docker.
const STAND_INS: &str = r#"
    config   | args = ["--providers.consulcatalog=true"] | builtin_api
    template | [providers.consulCatalog] | builtin_api
    template | consul_sd_configs: | builtin_api
    template | address: consul.service.consul:8500 | builtin_api
    config   | args = ["fabiolb/fabio"] | builtin_api
    task     | env { CONSUL_HTTP_ADDR = "${attr.unique.network.ip-address}:8500" } | builtin_api
    template | server=/consul/127.0.0.1#8600 | builtin_dns
    config   | dns_servers = ["192.0.2.53"];;args = ["db.service.consul"] | builtin_dns
    config   | volumes = ["/var/run/docker.sock:/var/run/docker.sock:ro"] | docker_api
    config   | labels { a = "b" } | docker_api
    task     | env { A = "http://active.vault.service.consul:8200" } | no Vault API
    task     | vault {};;env { T = "${VAULT_TOKEN}" } | no Vault API
"#;

fn with_attributes(attributes: &[(&str, &str)]) -> Arc<Node> {
    let mut node = Node::clone(&default_node());
    node.attributes
        .extend(attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())));
    Arc::new(node)
}

#[test]
fn missing_stand_in_gets_a_warning_that_names_its_setting() {
    assert_warned(STAND_INS, &[default_node()]);
    assert_warned(STAND_INS, &[permissive_node()]);
    let shared = [
        (stead_model::docker_socket::NODE_ATTRIBUTE, "true"),
        (stead_model::vault::BACKEND_ATTRIBUTE, "external"),
    ];
    let built_in = [(stead_model::consul::API_PORT_ATTRIBUTE, "8500"), ("consul.dns.port", "8600")];
    let real = [(restrictions::CONSUL_BACKEND, "external")];
    for consul in [&built_in[..], &real[..]] {
        assert_silent(
            STAND_INS,
            &[default_node(), with_attributes(&[&shared[..], consul].concat())],
        );
    }
    assert_silent(r#"template | {{ key "a" }} db.query.consul"#, &[with_attributes(&real)]);
}

#[test]
fn name_of_the_agents_gets_a_warning_if_their_api_is_on_loopback() {
    let listening_on = |address: &str| {
        [Arc::new(Node { http_addr: address.to_owned(), ..Node::clone(&default_node()) })]
    };
    let row = r#"task | env { A = "http://nomad.service.consul:4646" } | api.sock"#;
    assert_warned(row, &listening_on("127.0.0.1:4646"));
    assert_silent(row, &listening_on("10.0.0.1:4646"));
}

#[test]
fn unavailable_features_get_a_warning() {
    assert_warned(UNAVAILABLE, &[permissive_node()]);
}

#[test]
fn restrictions_get_a_warning_only_if_they_apply_on_every_node() {
    assert_warned(RESTRICTED, &[default_node(), default_node()]);
    assert_silent(RESTRICTED, &[default_node(), permissive_node()]);
    assert_silent(RESTRICTED, &[]);
}

#[test]
fn node_that_publishes_no_restrictions_is_assumed_to_have_none() {
    let mut old = Node::clone(&default_node());
    old.attributes.retain(|name, _| !name.starts_with("stead."));
    let (without_constraint, _) = RESTRICTED.trim().rsplit_once('\n').unwrap();
    assert_silent(without_constraint, &[Arc::new(old)]);
}

#[test]
fn constraints_select_the_nodes_that_are_checked() {
    let mut strict = Node::clone(&default_node());
    strict.meta.insert("role".to_owned(), "edge".to_owned());
    let row = r#"task | kill_timeout = "2m";;constraint {;;attribute = "${meta.role}";;value = "edge";;} | at most 30s"#;
    assert_warned(row, &[Arc::new(strict), permissive_node()]);
}

#[test]
fn exec_task_of_a_denied_user_gets_a_warning() {
    let text =
        job_text("driver", "exec").replace("shutdown_delay", "user = \"root\"\nshutdown_delay");
    assert!(warnings(&text, &[default_node()]).concat().contains("`user.denylist`"));
    assert_eq!(warnings(&text, &[permissive_node()]), [""; 0]);
}

#[test]
fn options_without_effect_get_a_warning() {
    let table = r#"
        job    | type = "sysbatch";;spread { attribute = "${node.datacenter}" } | `spread` has no effect
        group  | volume "v" {;;type = "host";;source = "data";;access_mode = "single-node-writer";;} | `access_mode` has no effect
        group  | network {;;mode = "bridge";;cni { args = { a = "b" } };;} | `cni` block has no effect
        group  | network { ip = "192.0.2.1" } | `ip` has no effect
        group  | service {;;provider = "nomad";;meta { a = "b" };;} | `meta` has no effect
        group  | service { enable_tag_override = true } | `enable_tag_override` has no effect
        group  | service {;;port = "80";;check {;;type = "tcp";;path = "/";;interval = "5s";;timeout = "1s";;};;} | `path` has no effect
        task   | dispatch_payload { file = "a" } | `dispatch_payload` has no effect
        task   | identity { name = "a" } | `identity` has no effect
        task   | template {;;destination = "local/b";;data = "b";;change_signal = "SIGHUP";;} | `change_signal` has no effect
        config | labels { a = "b" } | `labels` has no effect
        config | logging { type = "journald" } | logging
        config | healthchecks { disable = true } | `healthchecks` has no effect
        config | container_exists_attempts = 3 | `container_exists_attempts` has no effect
        config | runtime = "runc" | `runtime` has no effect
        config | cpu_cfs_period = 1000 | `cpu_cfs_period` has no effect
        config | volumes = ["local:/l:ro,Z"] | `Z` has no effect
    "#;
    assert_warned(table, &[default_node()]);
    let mapped = job_text("driver", "exec")
        .replace("task \"t\"", "network {\nport \"p\" { to = 80 }\n}\ntask \"t\"");
    assert!(warnings(&mapped, &[default_node()]).concat().contains("`to` has no effect"));
}

#[test]
fn jobs_that_work_get_no_warning() {
    let table = r#"
        driver   | exec
        job      | datacenters = ["other", "dc*"]
        job      | constraint {;;attribute = "${attr.kernel.name}";;value = "linux";;}
        group    | count = 0;;volume "v" {;;type = "host";;source = "later";;}
        group    | volume "v" {;;type = "host";;source = "media";;read_only = true;;}
        group    | network {;;mode = "bridge";;port "p" {;;to = 80;;host_network = "lan";;};;}
        group    | service {;;provider = "nomad";;tags = ["traefik.http.routers.a.rule=Host(`a.service.consul`)"];;}
        task     | kill_timeout = "30s"
        task     | env { A = "${attr.kernel.name} 172.17.0.10 172.17.0.1/16 localhost:8500" }
        task     | env { CONSUL_HTTP_ADDR = "consul.example.com:8500" }
        config   | volumes = ["/srv/new:/data", "local/app.conf:/etc/app.conf", "local/cache:/cache"]
        config   | mount {;;type = "bind";;source = "local";;target = "/l";;}
        config   | work_dir = "${NOMAD_TASK_DIR}";;cap_add = ["chown"]
        config   | cpu_hard_limit = true;;cpu_cfs_period = 1000
        template | {{ range nomadService "key" }}{{ .Address }}{{ end }} key secret service
        template | {{ if env "USE_CONSUL" }}{{ key "a" }}{{ end }}
        template | {{ key "/exists" }}{{ keyOrDefault "a" "b" }}{{ ls "a" }}{{ service "a" }}{{ node }}
        template | {{ with keyExists "a" }}{{ key "a" }}{{ end }}{{ key (env "A") }}
        task     | env { A = "master.db.service.dc1.consul box.node.consul nomad.service.consul" }
        config   | dns_servers = ["192.0.2.53"];;args = ["--providers.consulcatalog=false"]
        group    | consul {};;service {;;meta { a = "b" };;weights { passing = 2 };;}
        template | # consul_sd_configs: db.service.consul
    "#;
    assert_silent(table, &[node(|_, drivers| drivers.volumes = true)]);
}

#[test]
fn source_that_an_earlier_task_may_create_is_not_checked() {
    let prestart = "task \"init\" {\ndriver = \"docker\"\nlifecycle { hook = \"prestart\" }\n\
                    config {\nimage = \"x\"\nvolumes = [\"/srv:/srv\"]\n}\n}\ntask \"t\"";
    let text = job_text("config", r#"volumes = ["/srv/app.yml:/app.yml"]"#);
    assert_eq!(warnings(&text.replace("task \"t\"", prestart), &[permissive_node()]), [""; 0]);
}

#[test]
fn system_job_may_have_groups_for_other_kinds_of_node() {
    let other = "group \"other\" {\nconstraint {\nattribute = \"${meta.gpu}\"\nvalue = \"yes\"\n}\n\
                 task \"t\" {\ndriver = \"exec\"\nconfig { command = \"x\" }\n}\n}";
    let count = |kind: &str| {
        let text = job_text("job", &format!("type = \"{kind}\"\n{other}"));
        warnings(&text, &[default_node()]).len()
    };
    assert_eq!((count("system"), count("service")), (0, 1));
}

#[test]
fn invalid_image_reference_gets_a_warning_unless_it_is_interpolated() {
    let found = |image: &str| {
        let text = job_text("config", "").replace("image = \"x\"", &format!("image = {image:?}"));
        warnings(&text, &[]).concat()
    };
    assert!(found("BB:1 ").contains("will not start: image reference `BB:1 `"));
    assert_eq!(found("${NOMAD_META_IMAGE}"), "");
}
