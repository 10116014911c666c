//! Files as editors save them, control characters in output, failed output, and secrets on their
//! way into a task's environment.

use std::fs::File;
use std::process::{Command, Stdio};

use serde_json::json;
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn stderr(agent: &Agent, args: &[&str]) -> String {
    let out = agent.cli(args);
    assert!(!out.status.success(), "{args:?}");
    String::from_utf8(out.stderr).unwrap()
}

/// Returns a batch job that prints `$PW` from an env template.
fn env_job(id: &str, template: &str) -> String {
    format!(
        r#"# A comment
job "{id}" {{
  type = "batch"
  group "g" {{
    restart {{ attempts = 0 }}
    reschedule {{ attempts = 0 }}
    task "t" {{
      driver = "raw_exec"
      template {{
        destination = "secrets/env"
        env         = true
        data        = <<-END
          {{{{ with nomadVar "nomad/jobs/{id}" }}}}{template}{{{{ end }}}}
        END
      }}
      template {{
        destination = "local/run"
        perms       = "755"
        data        = <<-END
          #!/bin/sh
          printf %s "$PW"
        END
      }}
      config {{ command = "local/run" }}
    }}
  }}
}}
"#
    )
}

#[test]
fn a_secret_reaches_the_task_unchanged_or_the_task_fails_without_showing_it() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let jobs = [
        ("json.example.org", "a&b<c>\"'\\ #\n\u{1b}é", "PW={{ .pw | toJSON }}", None),
        ("hash", "hunter2#x", "PW={{ .pw }}", None),
        ("quotes", "hunter2'x'", "PW={{ .pw }}", Some("toJSON")),
        ("nul", "hunter2\0", "PW={{ .pw | toJSON }}", Some("NUL")),
        ("file", "hunter2", "PW={{ file .pw.Value }}", Some("<redacted>")),
    ];
    for (id, secret, template, _) in jobs {
        let spec = json!({"Path": format!("nomad/jobs/{id}"), "Items": {"pw": secret}});
        agent.ok(&["var", "put", &format!("@{}", agent.job("v.json", &spec.to_string()))]);
        std::fs::write(agent.dir().join("JOB.HCL"), utf16(&env_job(id, template))).unwrap();
        agent.ok(&["job", "run", "-detach", "JOB.HCL"]);
    }
    for (id, secret, _, cause) in jobs {
        let Some(cause) = cause else {
            let alloc = agent.alloc_with(id, "complete");
            let output = || Some(agent.ok(&["alloc", "logs", "-stdout", &alloc]));
            let found = eventually("the log is written", || output().filter(|it| !it.is_empty()));
            assert_eq!(found, secret);
            continue;
        };
        let status = agent.ok(&["alloc", "status", &agent.alloc_with(id, "failed")]);
        assert!(status.contains(cause) && !status.contains("hunter2"), "{status}");
    }
    assert!(!agent.log().contains("hunter2"));
}

#[test]
fn commands_read_windows_files_and_print_no_control_characters() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, "client {\n  meta {\n    unset = null\n  }\n}\n");
    let write = |name: &str, text: &str| std::fs::write(agent.dir().join(name), utf16(text));
    let evil = "a\u{1b}]0;t\u{7}\u{9b}\r\nPath = b";
    let quoted = json!(evil);
    write("V.HCL", &format!("# c\npath = \"a\"\nitems = {{\n  {quoted} = {quoted}\n}}\n")).unwrap();
    agent.ok(&["var", "put", "@V.HCL"]);
    write("ns.hcl", &format!("name = \"n\"\nmeta = {{\n  {quoted} = {quoted}\n}}\n")).unwrap();
    agent.ok(&["namespace", "apply", "ns.hcl"]);
    let task = json!({"Name": "t", "Driver": "mock_driver", "Env": {evil: evil}});
    let job =
        json!({"ID": "j", "Meta": {evil: evil}, "TaskGroups": [{"Name": "g", "Tasks": [task]}]});
    write("j.json", &job.to_string()).unwrap();
    for args in [
        &["var", "get", "-out", "table", "a"][..],
        &["var", "get", "-out", "hcl", "a"],
        &["namespace", "status", "n"],
        &["job", "plan", "-verbose", "-json", "j.json"],
        &["job", "status", evil],
    ] {
        let out = agent.cli(args);
        let text = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
        assert!(text.contains("]0;t"), "{args:?}: {text}");
        assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{args:?}: {text:?}");
    }
    assert_eq!(agent.ok(&["var", "get", "-item", evil, "a"]), evil);
    let template = "{{range .Items}}{{.}}{{end}}";
    let printed = agent.ok(&["var", "get", "-out", "go-template", "-template", template, "a"]);
    assert_eq!(printed, format!("{evil}\n"));
    let printed: serde_json::Value = serde_json::from_str(&agent.ok(&["var", "get", "a"])).unwrap();
    assert_eq!(printed["Items"][evil], evil);

    let again = stderr(&agent, &["var", "put", "a", "k=v"]);
    assert!(again.contains("already exists") && !again.contains("check-index"), "{again}");
    assert!(stderr(&agent, &["var", "put", "a.b", "k=v"]).contains("letters, digits"));
    assert!(agent.api("/v1/client/metadata")["Meta"].get("unset").is_none());
    let large = json!({"Meta": {"k": "v".repeat(1 << 20)}}).to_string();
    let body = format!("@{}", agent.job("meta.json", &large));
    assert!(
        stderr(&agent, &["operator", "api", "/v1/client/metadata", &body]).contains("too large")
    );

    let broken = agent.job("broken.hcl", &env_job("broken", "{{ if }}"));
    let error = stderr(&agent, &["job", "validate", &broken]);
    assert!(
        error.contains(r#"task "t", template 1: invalid `data` for secrets/env:1:"#),
        "{error}"
    );

    // A stream that is followed ends too. The CR is that of a shell script with CRLF line endings.
    for args in [&["var", "get", "a"][..], &["operator", "api", "/v1/jobs"], &["monitor"]] {
        let mut command = Command::new(STEAD);
        command.args(args).env("STEAD_ADDR", format!("{}\r", agent.address())).stdin(Stdio::null());
        let out = command.stdout(File::create("/dev/full").unwrap()).output().unwrap();
        assert_eq!(out.status.code(), Some(1), "{args:?}");
        assert!(String::from_utf8_lossy(&out.stderr).contains("No space left"), "{args:?}");
    }
}

#[test]
fn a_configuration_directory_may_hold_windows_files() {
    let dir = tempfile::tempdir().unwrap();
    let validate = |json: &str| {
        std::fs::write(dir.path().join("CLIENT.JSON"), utf16(json)).unwrap();
        let mut command = Command::new(STEAD);
        let out = command.args(["config", "validate"]).arg(dir.path()).output().unwrap();
        (out.status.success(), String::from_utf8(out.stderr).unwrap())
    };
    let (is_valid, warning) =
        validate(r#"{"data_dir": "\/nonexistent\/stead", "client": {"enabled": true}}"#);
    assert!(is_valid && warning.contains("will not start without -servers"), "{warning}");
    let (is_valid, error) = validate("{\n\"nmae\": \"a\"\n}");
    assert!(!is_valid && error.contains("CLIENT.JSON:2:1"), "{error}");
}

#[test]
fn a_closed_pipe_is_not_an_error() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(STEAD);
    let out = command.arg("version").stdout(writer).output().unwrap();
    assert!(out.status.success() && out.stderr.is_empty(), "{out:?}");
}
