//! Commands as a newcomer types them: by name, with another verb, or with a mistake.

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

fn run_job(agent: &Agent, name: &str, tasks: &[&str]) {
    let groups = tasks.iter().map(|task| {
        format!(
            r#"
  group "of-{task}" {{
    task "{task}" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "echo from {task}; exec sleep 1000"]
      }}
    }}
  }}"#
        )
    });
    let text = format!("job \"{name}\" {{{}\n}}\n", groups.collect::<Vec<_>>().concat());
    agent.ok(&["job", "run", "-detach", &agent.job("job.hcl", &text)]);
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn error_of(agent: &Agent, line: &str) -> String {
    let output = agent.cli(&words(line));
    assert!(!output.status.success(), "{line}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn logs_and_exec_take_the_name_of_a_job() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    // This name is also a valid prefix of an allocation ID.
    run_job(&agent, "db", &["only"]);
    run_job(&agent, "pair", &["front", "back"]);
    let by_id = format!("logs {}", agent.alloc_with("db", "running"));
    for (line, expected) in [
        ("logs db", "from only\n"),
        (by_id.as_str(), "from only\n"),
        ("logs pair front", "from front\n"),
        ("logs -task back pair", "from back\n"),
        ("exec db printenv NOMAD_TASK_NAME", "only\n"),
        ("exec pair back printenv NOMAD_TASK_NAME", "back\n"),
        ("exec -task front pair printenv NOMAD_TASK_NAME", "front\n"),
    ] {
        eventually(line, || (agent.cli(&words(line)).stdout == expected.as_bytes()).then_some(()));
    }
    assert!(error_of(&agent, "exec pair true").contains("stead exec -task back pair true"));
    assert!(error_of(&agent, "exec back ls /").contains("stead exec -task back pair ls"));
    for line in ["logs front", "logs pair-front-1"] {
        assert!(error_of(&agent, line).contains("stead logs -task front pair"));
    }
    assert!(error_of(&agent, "logs pair side").contains("stead logs -task front pair"));
}

#[test]
fn synonyms_work_and_mistakes_name_their_fix() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    for line in ["job list", "node ls", "volume list", "var put a b=c", "var ls", "var rm a"] {
        agent.ok(&words(line));
    }
    for (line, fix) in [
        ("var get a", "`stead var list`"),
        ("var put foo", "password=secret"),
        ("job scale blog two", "in digits"),
        ("logs missing", "`stead job status"),
        ("node status garage", "`stead node status`"),
        ("namespace status nope", "`stead namespace list`"),
        ("volume status nope", "`stead volume status`"),
        ("logs --tail=5 shop", "-n 5"),
        ("logs shop --tail 5", "-n 5"),
        ("project show shop", "`stead project list`"),
        ("project env set shop A=b", "omit the verb"),
        ("project apply c.yaml", "NAME FILE"),
        ("git deploy shop", "`stead git list`"),
        ("user delete -y nobody", "Error removing the user"),
        ("git pull", "`stead git deploy NAME`"),
        ("update", "`stead job upgrade NAME`"),
        ("job run -detatch a.hcl", "'-detach'"),
        ("job run compose.yaml", "`stead compose"),
        ("job run missing.hcl", "`stead job init`"),
    ] {
        let error = error_of(&agent, line);
        assert!(error.contains(fix) && !error.contains("--"), "{line}: {error}");
    }
}
