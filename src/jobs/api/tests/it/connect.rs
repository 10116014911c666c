//! Admission of sidecars and ingress gateways.

use serde_json::{Value, json};
use stead_api::admission::{AdmissionContext, admit};
use stead_api::job::Job;
use stead_model::TaskGroup;
use stead_model::connect::proxies;

/// Returns the stored group and stead's warnings. The stored job must be admitted unchanged.
fn admitted(group: &Value) -> Result<(TaskGroup, String), String> {
    let run = |job: Value| admit(Job::decode(job).unwrap().0, &[], &AdmissionContext::default());
    let job = json!({"ID": "j", "Name": "j", "TaskGroups": [group]});
    let (job, warnings) = run(job).map_err(|error| error.to_string())?;
    let group = job.task_groups[0].clone();
    let again = run(json!(job)).unwrap().0;
    let summary = |it: &TaskGroup| json!([it.networks, it.tasks.len(), it.services[0].checks]);
    assert_eq!(summary(&again.task_groups[0]), summary(&group));
    assert_eq!(proxies(&again.task_groups[0])[0].expose, proxies(&group)[0].expose);
    Ok((group, warnings.ours.list().join("\n")))
}

fn sidecar(proxy: &Value) -> Value {
    json!({
        "Name": "g",
        "Networks": [{"Mode": "bridge", "DynamicPorts": [{"Label": "http", "To": 80}]}],
        "Services": [{"Name": "s", "PortLabel": "http", "Connect": {"SidecarService": {"Proxy": proxy}}}],
        "Tasks": [{"Name": "t", "Driver": "exec", "Config": {"command": "x"}}],
    })
}

fn gateway(listeners: &Value) -> Value {
    let connect = json!({"Gateway": {"Ingress": {"Listeners": listeners}}});
    json!({"Name": "g", "Services": [{"Name": "edge", "Connect": connect}]})
}

#[test]
fn an_exposed_check_gets_a_port_and_no_warning() {
    let mut group = sidecar(&json!({"Upstreams": [{"DestinationName": "db", "LocalBindPort": 1}]}));
    group["Services"][0]["Checks"] = json!([{
        "Type": "http", "Path": "/up", "Expose": true,
        "Interval": 5_000_000_000_i64, "Timeout": 1_000_000_000,
    }]);
    let (group, warnings) = admitted(&group).unwrap();
    assert_eq!(warnings, "");
    let (proxy, label) = (&proxies(&group)[0], &group.services[0].checks[0].port_label);
    assert_eq!((proxy.local_port, proxy.expose[0].local_path_port), (80, 80));
    assert_eq!(proxy.expose[0].listener_port, *label);
    assert!(group.networks[0].ports().any(|port| port.label == *label));
}

#[test]
fn an_undeclared_listener_port_gets_a_warning() {
    let group = sidecar(&json!({"Expose": {"Paths": [{"ListenerPort": "x"}]}}));
    let (_, warnings) = admitted(&group).unwrap();
    assert!(warnings.contains("listener_port \"x\" is not declared"), "{warnings}");
}

#[test]
fn each_setting_for_envoy_gets_a_warning() {
    let upstream = json!({
        "DestinationName": "db", "LocalBindPort": 1, "Datacenter": "far", "Config": {"a": 1},
    });
    let mut group = sidecar(&json!({"Config": {"protocol": "http"}, "Upstreams": [upstream]}));
    group["Services"][0]["Connect"]["SidecarTask"] = json!({"Config": {"image": "envoy"}});
    let (_, warnings) = admitted(&group).unwrap();
    for option in ["`sidecar_task`", "proxy's `config`", "upstream's `config`", "`datacenter`"] {
        assert!(warnings.contains(&format!("{option} has no effect")), "{option}: {warnings}");
    }
    assert_eq!(warnings.lines().count(), 4, "{warnings}");
}

#[test]
fn a_gateway_in_the_host_network_moves_to_the_bridge() {
    let services = json!([{"Name": "a"}, {"Name": "*"}, {"Name": "b"}]);
    let listeners = json!([{"Port": 19_100, "Protocol": "http", "Services": services}]);
    let (group, warnings) = admitted(&gateway(&listeners)).unwrap();
    assert_eq!(
        (group.network_mode(), group.networks[0].reserved_ports[0].value),
        ("bridge", 19_100)
    );
    assert!(group.tasks[0].is_built_in() && group.tasks[0].lifecycle.is_none());
    let upstreams = proxies(&group).remove(0).upstreams;
    let ports: Vec<u16> = upstreams.iter().map(|upstream| upstream.local_bind_port).collect();
    assert_eq!(ports, [19_101, 19_102]);
    assert!(warnings.contains("service `*` has no effect") && warnings.lines().count() == 1);
}

#[test]
fn settings_that_no_node_could_apply_are_rejected() {
    let upstream = |port: i64| json!({"DestinationName": "db", "LocalBindPort": port});
    let upstreams = |list: Vec<Value>| sidecar(&json!({ "Upstreams": list }));
    let listener = |protocol: &str, services: Value| {
        gateway(&json!([{"Port": 80, "Protocol": protocol, "Services": services}]))
    };
    let header = json!([{"Name": "a", "RequestHeaders": {"Set": {"X": "a\r\nb"}}}]);
    for (group, expected) in [
        (upstreams(vec![upstream(65_536)]), "invalid local_bind_port"),
        (upstreams(vec![upstream(1), upstream(1)]), "another upstream"),
        (upstreams(vec![json!({"LocalBindPort": 1})]), "set `destination_name`"),
        (upstreams((1..=129).map(upstream).collect()), "more than 128"),
        (gateway(&json!([])), "has no listener"),
        (listener("udp", json!([{"Name": "a"}])), "invalid protocol"),
        (listener("tcp", json!([{"Name": "*"}])), "exactly one named service"),
        (listener("http", json!([{"Name": "a", "Hosts": ["a b"]}])), "invalid hosts"),
        (listener("http", header), "invalid header"),
    ] {
        let error = admitted(&group).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
