//! The functions of Consul and Vault.

use serde_json::{Value as Json, json};
use stead_model::consul::{self, KvPair, Response};
use stead_model::vault;
use stead_template::{DependencyStatus, ExternalQuery, Rendering, external_calls, render};

use super::fixture::{FakeDataSource, default_settings};

fn instance(node: &str, id: &str, tags: &[&str], status: &str, meta: &Json) -> Json {
    json!({
        "Node": {"Node": node, "Address": format!("{node}.lan")},
        "Service": {"ID": id, "Service": "web", "Tags": tags, "Port": 80, "Meta": meta},
        "Checks": [{"CheckID": "c", "Status": status}],
    })
}

fn data_source() -> FakeDataSource {
    let mut source = FakeDataSource::default();
    source.environment.insert("node.unique.name".to_owned(), "b".to_owned());
    let keys = [("app/db/pw", "hunter2"), ("app/empty", ""), ("app/folder/", ""), ("apple", "1")];
    let pair = |(key, value): (&str, &str)| KvPair {
        key: key.into(),
        value: value.into(),
        ..KvPair::default()
    };
    source.keys = Some(keys.map(pair).to_vec());
    let web = json!([
        instance("b", "1", &["v1", "a.b"], "passing", &json!({"zone": "e u", "rank": "7"})),
        instance("a", "3", &["v2"], "warning", &json!({})),
        instance("a", "2", &["V1"], "passing", &json!({})),
        instance("c", "4", &[], "critical", &json!({})),
    ]);
    let node = json!({
        "Node": {"Node": "b", "Address": "10.0.0.2"},
        "Services": {"1": {"ID": "1", "Service": "web"}, "2": {"ID": "2", "Service": "db"}},
    });
    for (query, response) in [
        (consul::Query::Service("web".into()), json!({"Service": web})),
        (consul::Query::Service("none".into()), json!({"Service": []})),
        (consul::Query::Services, json!({"Services": {"web": ["b", "a"], "db": []}})),
        (consul::Query::Node(String::new()), json!({"Node": node})),
        (consul::Query::Node("gone".into()), json!({"Node": null})),
        (consul::Query::Nodes, json!({"Nodes": [{"Node": "b"}, {"Node": "a"}]})),
        (consul::Query::Datacenters, json!({"Datacenters": ["b", "a"]})),
    ] {
        source.catalog.insert(query, serde_json::from_value::<Response>(response).unwrap());
    }
    let data = json!({"data": {"pw": "hunter2", "port": 5432}, "metadata": {"version": 3}});
    let issued =
        json!({"certificate": "C", "private_key": "K", "issuing_ca": "I", "ca_chain": ["I", "R"]});
    for (path, response) in [
        ("kv/data/app", json!({"Secret": {"data": data}})),
        ("kv/none", json!({"Secret": null})),
        ("kv/metadata", json!({"List": ["app", "sub/"]})),
        ("pki/issue/web", json!({"Secret": {"data": issued}})),
    ] {
        source.secrets.insert(path.to_owned(), serde_json::from_value(response).unwrap());
    }
    source
}

fn rendered(text: &str) -> Rendering {
    render("out", text, &default_settings(), &data_source())
}

fn awaited(text: &str) -> String {
    let rendering = rendered(text);
    let awaited =
        rendering.reads.external().filter(|(_, status)| *status == DependencyStatus::Awaited);
    awaited.map(|(dependency, _)| dependency.name.clone()).collect::<Vec<_>>().join(" ")
}

/// Rows of a template and its output.
const OUTPUTS: &str = r#"
{{range service "web"}}{{.ID}}@{{.Address}}:{{.Port}} {{end}}. => 2@a.lan:80 1@b.lan:80 .
{{range service "v1.web"}}{{.ID}}{{end}} {{range service "a.b.web"}}{{.ID}}{{end}} => 21 1
{{range service "web|any"}}{{.ID}}{{.Status}},{{end}} => 2passing,3warning,1passing,4critical,
{{range service "web" "warning,critical"}}{{.ID}}{{end}} => 34
{{range service "web~_agent"}}{{.ID}}{{end}} {{range nodes "~b"}}{{.Node}}{{end}} => 12 ba
{{range service "web?ns=default"}}{{.Tags | join ","}};{{end}} => V1;a.b,v1;
{{range service "web"}}{{.ServiceMeta.zone}}|{{(index .Checks 0).CheckID}};{{end}} => |c;e u|c;
{{range $k, $v := service "web" | byMeta "zone,rank|int"}}{{$k}}={{len $v}};{{end}} => _no_zone__00000=1;e_u_00007=1;
{{range $k, $v := service "web" | byTag}}{{$k}};{{end}}{{service "web" | byPort | len}} => V1;a.b;v1;1
{{range service "web"}}{{scratch.MapSet "all" .ID .}}{{end}}{{len (scratch.MapValues "all")}} => 2
{{services | toJSON}} => [{"Name":"db","Tags":[]},{"Name":"web","Tags":["a","b"]}]
{{with node}}{{.Node.Address}}{{range .Services}} {{.Service}}{{end}}{{end}} => 10.0.0.2 db web
{{node "gone" | toJSON}} => {"Node":null,"Services":null}
{{index nodes 0}} {{datacenters}} {{datacenters true}} => { a   map[] map[]} [a b] [a b]
{{index nodes 0 | print}} {{index nodes 0 | toJSON}} => &{ a   map[] map[]} {"ID":"","Node":"a","Address":"","Datacenter":"","TaggedAddresses":null,"Meta":null}
{{keyOrDefault "app/empty" "d"}} {{keyExists "app/empty"}} {{keyExists "no"}} => d true false
{{range ls "app"}}{{.Key}};{{end}} {{range ls "/"}}{{.Key}};{{end}} => empty;le; apple;
{{range tree "app/"}}{{.Key}};{{end}} => db/pw;empty;
{{index (tree "app/db") 0 | toJSON}} => {"Path":"app/db/pw","Key":"pw","Value":"hunter2","CreateIndex":0,"ModifyIndex":0,"LockIndex":0,"Flags":0,"Session":""}
{{with secret "/kv/data/app/"}}{{.Data.data.pw}} {{.Data.data.no}} {{.Data.metadata.version}}{{end}} => hunter2 <no value> 3
{{with (secret "kv/data/app").Data.data}}{{printf "%s" .port}} {{eq .port "5432"}} {{toJSON .}}{{end}} => 5432 true {"port":5432,"pw":"hunter2"}
{{(secret "kv/data/app").Data.metadata | toYAML}} => version: 3
{{secret "kv/data/app" | toJSON | regexReplaceAll `"Data":.*}},` ""}} => {"RequestID":"","LeaseID":"","LeaseDuration":0,"Renewable":false,"Warnings":null,"Auth":null,"WrapInfo":null}
{{secrets "kv/metadata/"}} {{(secret "pki/issue/web" "common_name=a").Data.certificate}} => [app sub/] C
{{with pkiCert "pki/issue/web" "ttl=1h"}}{{printf "%q %q %q %q" .Cert .Data.Key .CA .CAChain}}{{end}} => "C\n" "K\n" "I\n" ["I\n" "R\n"]
"#;

/// Rows of a template and the dependencies that it waits for.
const WAITS: &str = r#"
{{service "v1.api?partition=default&ns=default@dc2~n|warning,passing"}} => health.service(v1.api@dc2@partition=default@ns=default~n|passing,warning)
{{(index (service "v9.web") 0).Port}}{{service "none"}} => health.service(v9.web|passing)
{{services "@dc2"}}{{node "n@dc2"}}{{nodes "@dc2"}} => catalog.nodes(@dc2) catalog.node(n@dc2) catalog.services(@dc2)
{{key "/no"}}{{keyExists "no"}}{{safeLs "app/folder"}}{{ls "no"}} => kv.block(no) kv.list(app/folder)
{{(secret "kv/none").Data.a}}{{secret "kv/b?version=2"}}{{secrets "kv/c"}} => vault.read(kv/b.v2) vault.read(kv/none) vault.list(kv/c)
{{secret "transit/a" ""}} => vault.write(transit/a -> da39a3ee)
{{secret "transit/a" (print "p=" (key "app/db/pw"))}} => vault.write(transit/a)
{{pkiCert "pki/issue/a" "ttl=1h"}} => vault.pki(pki/issue/a->out)
{{secret "pki/issue/a" (print "common_name=" (key "no"))}} => kv.block(no)
"#;

fn assert_rows(table: &str, actual: impl Fn(&str) -> String) {
    let rows = table.trim().lines().map(|row| row.split_once(" => ").unwrap());
    let wrong = rows.filter(|(text, expected)| actual(text) != *expected);
    let wrong: Vec<String> =
        wrong.map(|(text, _)| format!("{text}\n    {}", actual(text))).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn results_have_consul_templates_order_and_fields() {
    assert_rows(OUTPUTS, |text| match rendered(text).output {
        Ok(output) => String::from_utf8(output).unwrap() + &awaited(text),
        Err(error) => error.to_string(),
    });
}

#[test]
fn missing_data_is_awaited_under_nomads_names() {
    assert_rows(WAITS, awaited);
}

#[test]
fn invalid_queries_are_errors() {
    for (call, message) in [
        ("service `web|healthy`", "invalid filter"),
        ("service `.web`", "invalid format"),
        ("service `web@`", "invalid format"),
        ("services `web`", "invalid format"),
        ("key `a?x=1`", "invalid option"),
        ("key `a?ns=team`", "unsupported option"),
        ("secret `/`", "the path is empty"),
        ("secret `a` `b`", "expected `key=value`"),
        ("byMeta `zone|int` (service `web`)", "not an integer"),
        ("caLeaf `web`", "Connect is not supported"),
    ] {
        let error = rendered(&format!("{{{{{call}}}}}")).output.unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn errors_omit_keys_and_secrets() {
    for source in
        ["key `app/db/pw`", "(index (ls `app/db`) 0).Value", "(secret `kv/data/app`).Data.data.pw"]
    {
        for call in [
            "file $s",
            "service (print $s `!`)",
            "service `a` $s",
            "key (print $s `?`)",
            "secret `a` $s",
        ] {
            let text = format!("{{{{ $s := {source} }}}}{{{{ {call} }}}}");
            let error = rendered(&text).output.unwrap_err().to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}

#[test]
fn copies_of_large_values_use_fuel() {
    let pair = KvPair { key: "a/b".into(), value: vec![b'x'; 512 << 10], ..KvPair::default() };
    let source = FakeDataSource { keys: Some(vec![pair]), ..FakeDataSource::default() };
    let output = |text: &str| render("out", text, &default_settings(), &source).output;
    assert_eq!(output("{{key `a/b`}}").unwrap().len(), 512 << 10);
    for call in ["key `a/b`", "keyExists `a/b`", "tree `a`"] {
        let error = output(&format!("{{{{range loop 9999}}}}{{{{$_ := {call}}}}}{{{{end}}}}"));
        assert!(error.unwrap_err().message.contains("step limit"), "{call}");
    }
}

#[test]
fn calls_are_listed_without_rendering() {
    let calls = external_calls(
        r#"[[ with "kv/a?version=2" | secret ]][[ range ls "/b" ]][[ end ]][[ else ]][[ nodes ]][[ end ]]
           [[ if true ]][[ secret (printf "db/creds/%s" .) ]][[ end ]][[ service "a b" | len ]]"#,
        ("[[", "]]"),
    );
    let summary: Vec<_> = calls
        .iter()
        .map(|call| (call.function.as_str(), call.path_prefix.as_str(), call.is_conditional))
        .collect();
    let expected = [
        ("secret", "kv/a?version=2", false),
        ("ls", "/b", false),
        ("nodes", "", true),
        ("secret", "db/creds/", true),
        ("service", "a b", false),
    ];
    assert_eq!(summary, expected);
    let parameters = [("version".to_owned(), "2".to_owned())].into();
    let read = vault::Query::Read { path: "kv/a".to_owned(), parameters };
    assert_eq!(calls[0].query, Some(ExternalQuery::Vault(read)));
    assert_eq!(calls[1].query, Some(ExternalQuery::Consul(consul::Query::Tree("b".into()).into())));
    assert!(calls[3].query.is_none() && calls[3].error.is_none() && calls[4].error.is_some());
}
