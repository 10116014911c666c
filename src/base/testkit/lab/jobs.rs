//! Job files for tests.

use serde_json::Value;

/// A job whose task prints one line to each stream and then sleeps.
pub const SLEEPER: &str = r#"
job "sleeper" {
  group "app" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $$ > ${NOMAD_ALLOC_DIR}/pid; echo out; echo err >&2; trap 'exit 0' INT; while :; do sleep 0.1; done"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;

/// Returns a `task` block that runs a shell script. `config` and `body` are added to its `config`
/// and to the task. A container's image is `web:1`, unless `config` sets one.
pub fn task(name: &str, driver: &str, config: &str, body: &str, script: &str) -> String {
    let needs_image = matches!(driver, "docker" | "podman") && !config.contains("image");
    let image = if needs_image { "image = \"web:1\"" } else { "" };
    format!(
        "task {name:?} {{\ndriver = {driver:?}\nkill_signal = \"SIGKILL\"\n{body}\n\
         config {{\n{image}\ncommand = \"/bin/busybox\"\nargs = [\"sh\", \"-c\", {script:?}]\n\
         {config}\n}}\nresources {{\ncpu = 10\nmemory = 32\n}}\n}}\n"
    )
}

/// Returns a script that serves `text` over HTTP at `address`, which may be only a port.
pub fn web_server(text: &str, address: &str) -> String {
    format!("cd $NOMAD_TASK_DIR; echo {text} >index.html; exec /bin/busybox httpd -f -p {address}")
}

/// Returns a job with one group, whose failed allocations are not replaced.
pub fn job(name: &str, kind: &str, group: &str) -> String {
    format!(
        "job {name:?} {{\ntype = {kind:?}\ngroup \"g\" {{\nrestart {{\nattempts = 0\n}}\n\
         reschedule {{\nattempts = 0\nunlimited = false\n}}\n{group}\n}}\n}}\n"
    )
}

/// Returns the `ID` of an allocation or another object of the API.
pub fn id(alloc: &Value) -> String {
    alloc["ID"].as_str().unwrap().to_owned()
}
