//! `stead job check`, without an agent and with one.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use stead_testkit::lab::{eventually, job, task, with_agent};

use crate::STEAD;

/// Returns a job that needs most kinds of settings.
fn demanding_job() -> String {
    let config = r#"pid_mode = "host"
        cap_add = ["NET_ADMIN", "chown"]
        volumes = ["/var/run/docker.sock:/var/run/docker.sock:ro", "/etc:/host:ro"]"#;
    let body = r#"kill_timeout = "2m"
        env { CONSUL = "http://localhost:8500 localhost:8600" }
        template {
          destination = "local/a"
          data = "{{ key \"app/color\" | writeToFile \"local/b\" \"\" \"\" \"0644\" }}"
        }"#;
    let group = format!(
        r#"constraint {{
          attribute = "${{meta.rack}}"
          value = "a"
        }}
        volume "photos" {{
          type = "host"
          source = "photos"
        }}
        network {{
          port "a" {{ host_network = "office" }}
          port "b" {{ static = 8080 }}
        }}
        {}"#,
        task("t", "docker", config, body, "true")
    );
    job("proxy", "service", &group).replacen('\n', "\ndatacenters = [\"home\"]\n", 1)
}

/// Runs `job check` where no agent is reachable. Returns its exit code and its report.
fn check(dir: &Path, flags: &[&str]) -> (Option<i32>, Value) {
    let mut command = Command::new(STEAD);
    command.env_clear().env("STEAD_ADDR", format!("unix://{}/none.sock", dir.display()));
    let out = command.args(["job", "check", "-json"]).args(flags).arg(dir).output().unwrap();
    let report = serde_json::from_slice(&out.stdout);
    (out.status.code(), report.unwrap_or_else(|_| panic!("{out:?}")))
}

#[test]
fn a_directory_is_judged_without_an_agent() {
    let dir = tempfile::tempdir().unwrap();
    let simple = |name: &str, driver: &str, body: &str| {
        job(name, "service", &task("t", driver, "", body, "true"))
    };
    let template =
        |data: &str| format!("vault {{}}\ntemplate {{\ndestination = \"a\"\ndata = {data}\n}}");
    let plain = simple("plain", "docker", &template("file(\"page.tpl\")"));
    let with_variable = format!(
        "variable \"dcs\" {{ type = list(string) }}\n{}",
        simple("vars", "docker", "").replacen('\n', "\ndatacenters = var.dcs\n", 1)
    );
    let api_task = json!({ "Name": "t", "Driver": "raw_exec", "Config": { "command": "a" } });
    let api =
        json!({ "Job": { "ID": "api", "TaskGroups": [{ "Name": "g", "Tasks": [api_task] }] } });
    for (name, text) in [
        ("a/plain.nomad.hcl", format!("\u{feff}{}", plain.replace('\n', "\r\n"))),
        ("a/page.tpl", r#"{{ secret "kv/data/a" }}{{ key (printf "b/%s" "c") }}"#.to_owned()),
        ("api.json", api.to_string()),
        ("broken.nomad", "job \"broken\" {\n  type =\n}".to_owned()),
        (
            "dynamic.hcl",
            simple("dynamic", "docker", &template(r#""{{ secret \"database/creds/a\" }}""#)),
        ),
        ("vars.job", with_variable),
        ("vm.NOMAD", simple("vm", "lxc", "")),
        ("agent.hcl", "client {\n  enabled = true\n}".to_owned()),
        ("dashboard.json", r#"{"job": "node"}"#.to_owned()),
        (".git/old.nomad", simple("old", "lxc", "")),
    ] {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let (code, report) = check(dir.path(), &[]);
    let jobs = report["Jobs"].as_array().unwrap();
    let verdicts: Value = jobs.iter().map(|job| json!([job["ID"], job["Status"]])).collect();
    let expected = json!([
        ["plain", "needs-setup"],
        ["api", "needs-setup"],
        ["", "blocked"],
        ["dynamic", "needs-setup"],
        ["vars", "needs-setup"],
        ["vm", "blocked"],
    ]);
    assert_eq!((code, verdicts), (Some(2), expected), "{report:#}");
    let reads = json!([jobs[0]["Keys"], jobs[0]["Secrets"], jobs[0]["Grants"]]);
    assert_eq!(reads, json!([["b/*"], ["kv/data/a"], ["role nomad-workloads"]]));
    for (at, field, text) in [
        (0, "Steps", "only an agent can check its templates"),
        (1, "Settings", "raw_exec"),
        (2, "Blockers", "broken.nomad:2,"),
        (3, "Settings", "vault.address"),
        (4, "Steps", "variables without a value: dcs"),
        (5, "Blockers", "no driver"),
    ] {
        assert!(jobs[at][field].to_string().contains(text), "{:#}", jobs[at]);
    }
    let (_, report) = check(dir.path(), &["-var", "dcs=[\"eu\"]"]);
    assert_eq!(report["Jobs"][4]["Settings"], json!(["datacenter = \"eu\""]));
    assert!(report["AgentConfig"].as_str().unwrap().starts_with("datacenter = \"eu\"\n"));
}

#[test]
fn the_printed_configuration_removes_the_warnings() {
    with_agent(STEAD, "# more\n", |lab| {
        let file = lab.agent.job("proxy.nomad", &demanding_job());
        let warnings = lab.agent.ok(&["job", "validate", &file]);
        assert!(warnings.contains("cannot be placed"), "{warnings}");
        let report = lab.agent.ok(&["job", "check", &file]);
        assert_eq!(report.matches("\n  setting ").count(), 12, "{report}");
        assert_eq!(report.matches("\n  step ").count(), 1, "{report}");
        assert!(report.contains("reads the key \"app/color\", which does not exist"), "{report}");

        let config = lab.agent.ok(&["job", "check", "-offline", "-agent-config", &file]);
        assert!(config.contains("# public_ports = [80, 443, 8080]"), "{config}");
        let config = config.replace("/srv/photos", lab.agent.dir().to_str().unwrap());
        lab.reconfigure("# more\n", &config);
        lab.agent.ok(&["consul", "kv", "put", "app/color", "blue"]);
        // The node reports its new settings when it registers again.
        eventually("the node has its new datacenter", || {
            (lab.agent.api("/v1/nodes")[0]["Datacenter"] == "home").then_some(())
        });
        assert_eq!(lab.agent.ok(&["job", "validate", &file]), "Job validation successful\n");
        let report = lab.agent.ok(&["job", "check", &file]);
        assert!(report.contains("proxy.nomad): runs as it is"), "{report}");
        // The configuration stays complete, so that it can replace the file.
        assert!(report.contains("allow_privileged = true"), "{report}");
    });
}
