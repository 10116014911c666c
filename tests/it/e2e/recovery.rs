//! Agent restarts and reboots: tasks keep running, and exits during the downtime are recovered.

use std::path::Path;

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

const LONG: &str = r#"
job "long" {
  type = "batch"
  group "app" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts = 0
    }
    task "stays" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $$ > ${NOMAD_ALLOC_DIR}/pid; trap 'exit 0' INT; while :; do sleep 0.1; done"]
      }
    }
  }
  group "short" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts = 0
    }
    task "ends" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "touch ${NOMAD_ALLOC_DIR}/ready; until [ -e ${NOMAD_ALLOC_DIR}/go ]; do sleep 0.05; done; exit 7"]
      }
    }
  }
}
"#;

#[test]
fn tasks_outlive_a_killed_agent_and_are_adopted() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    let file = agent.job("long.hcl", LONG);
    agent.ok(&["job", "run", "-detach", &file]);
    let find = |agent: &Agent, group: &str| {
        eventually(&format!("{group} runs"), || {
            agent
                .allocs("long")
                .into_iter()
                .find(|a| a["TaskGroup"] == group && a["ClientStatus"] == "running")
        })["ID"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let (stays, ends) = (find(&agent, "app"), find(&agent, "short"));
    let dir = |alloc: &str| agent.dir().join("data/alloc").join(alloc).join("alloc");
    let pid_file = dir(&stays).join("pid");
    let pid = eventually("the task wrote its pid", || {
        std::fs::read_to_string(&pid_file).ok().filter(|text| text.ends_with('\n'))
    });
    eventually("the second task is ready", || dir(&ends).join("ready").exists().then_some(()));
    let go = dir(&ends).join("go");
    agent.kill();
    std::fs::write(go, "").unwrap();
    let proc = format!("/proc/{}", pid.trim());
    assert!(Path::new(&proc).exists(), "the task keeps running without its agent");
    agent.launch();
    let failed = agent.alloc_with("long", "failed");
    assert_eq!(failed, ends);
    let state = &agent.api(&format!("/v1/allocation/{ends}"))["TaskStates"]["ends"];
    let events = state["Events"].as_array().unwrap();
    assert!(events.iter().any(|event| event["ExitCode"] == 7), "{events:?}");
    assert_eq!(find(&agent, "app"), stays, "the same allocation is still running");
    assert!(Path::new(&proc).exists(), "the same process is still running");
}

const FIFTY_TASKS: &str = r#"
job "many" {
  group "app" {
    count = 50
    ephemeral_disk {
      size = 10
    }
    task "main" {
      driver = "raw_exec"
      logs {
        max_files     = 1
        max_file_size = 1
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $$ >> ${NOMAD_ALLOC_DIR}/pids; trap 'exit 0' INT; while :; do sleep 1; done"]
      }
      resources {
        cpu    = 1
        memory = 10
      }
    }
  }
}
"#;

/// Every task is started exactly once, however often the agent is killed.
#[test]
fn fifty_tasks_outlive_fifty_restarts() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    let file = agent.job("many.hcl", FIFTY_TASKS);
    agent.ok(&["job", "run", "-detach", &file]);
    let running = |agent: &Agent| {
        eventually("all fifty allocations are running", || {
            let allocs = agent.allocs("many");
            let run = allocs.iter().filter(|alloc| alloc["ClientStatus"] == "running").count();
            (run == 50 && allocs.len() == 50).then_some(allocs)
        })
    };
    let started = running(&agent);
    let dir = agent.dir().join("data/alloc");
    let pids = |allocs: &[serde_json::Value]| -> Vec<String> {
        let read = |alloc: &serde_json::Value| {
            let file = dir.join(alloc["ID"].as_str().unwrap()).join("alloc/pids");
            eventually("a task has written its PID", || {
                std::fs::read_to_string(&file).ok().filter(|text| text.ends_with('\n'))
            })
        };
        allocs.iter().map(read).collect()
    };
    let before = pids(&started);
    let clock = std::time::Instant::now();
    for turn in 0..50 {
        agent.kill();
        // Kill the agent when it is ready on every fifth turn, and otherwise during start-up.
        if turn % 5 == 4 {
            agent.launch();
            running(&agent);
            continue;
        }
        let logged = agent.log().len();
        agent.spawn();
        eventually("the agent has started logging", || (agent.log().len() > logged).then_some(()));
    }
    println!("50 restarts took {:?}", clock.elapsed());
    agent.kill();
    agent.launch();
    let after = pids(&running(&agent));
    let sorted = |mut pids: Vec<String>| {
        pids.sort();
        pids
    };
    assert_eq!(sorted(before), sorted(after), "each task was started once");
}

#[test]
fn host_shutdown_stops_tasks_gracefully_and_they_restart_in_place() {
    let mut agent = Agent::start(STEAD);
    let script = "echo $$ >> ${NOMAD_TASK_DIR}/runs; trap 'echo ended > ${NOMAD_TASK_DIR}/end; exit 0' INT; while :; do sleep 0.1; done";
    let job = format!(
        "job \"kept\" {{\n type = \"batch\"\n group \"g\" {{\n task \"t\" {{\n driver = \"raw_exec\"\n config {{\n command = \"/bin/sh\"\n args = [\"-c\", \"{script}\"]\n }}\n }}\n }}\n}}"
    );
    agent.ok(&["job", "run", "-detach", &agent.job("kept.hcl", &job)]);
    let alloc = agent.alloc_with("kept", "running");
    let local = agent.dir().join("data/alloc").join(&alloc).join("t/local");
    let runs = || std::fs::read_to_string(local.join("runs")).unwrap_or_default().lines().count();
    eventually("the task has started", || (runs() == 1).then_some(()));
    agent.terminate_for_host_shutdown();
    assert_eq!(std::fs::read_to_string(local.join("end")).unwrap(), "ended\n");
    agent.launch();
    eventually("the task has started again", || (runs() == 2).then_some(()));
    assert_eq!(agent.alloc_with("kept", "running"), alloc);
    let state = &agent.api(&format!("/v1/allocation/{alloc}"))["TaskStates"]["t"];
    assert_eq!((&state["Restarts"], &state["Failed"]), (&0.into(), &false.into()), "{state}");
}

const ALLOC_COUNT: usize = 12;

const BRIDGED: &str = r#"
job "bridged" {
  group "app" {
    count = 12
    ephemeral_disk {
      size = 10
    }
    network {
      mode = "bridge"
    }
    task "main" {
      driver = "raw_exec"
      logs {
        max_files     = 1
        max_file_size = 1
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "readlink /proc/self/ns/net >> ${NOMAD_ALLOC_DIR}/networks; exec sleep 1000"]
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
"#;

#[test]
fn after_a_reboot_tasks_run_again_in_their_own_networks() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    agent.ok(&["job", "run", "-detach", &agent.job("bridged.hcl", BRIDGED)]);
    let data = agent.dir().join("data");
    let networks = || {
        let dirs = std::fs::read_dir(data.join("alloc")).into_iter().flatten();
        let texts = dirs.map(|dir| dir.unwrap().path().join("alloc/networks"));
        let texts = texts.filter_map(|file| std::fs::read_to_string(file).ok());
        texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>()).collect()
    };
    let all = |times| move |all: &Vec<String>| all.len() == ALLOC_COUNT * times;
    eventually("all tasks have started", || Some(networks()).filter(all(1)));

    agent.kill();
    simulate_reboot(&data.join("client/tasks"), &agent.runtime_dir());
    agent.launch();
    let networks = eventually("all tasks have started again", || Some(networks()).filter(all(2)));
    let host = std::fs::read_link("/proc/thread-self/ns/net").unwrap();
    assert!(!networks.contains(&host.to_str().unwrap().to_owned()), "{networks:?}");
}

/// Simulates a reboot: kills the processes, removes the network namespaces and changes the recorded
/// boot ID.
fn simulate_reboot(tasks: &Path, runtime: &Path) {
    for dir in std::fs::read_dir(tasks).unwrap() {
        let run = dir.unwrap().path().join("main/run.json");
        let mut record: serde_json::Value =
            serde_json::from_slice(&std::fs::read(&run).unwrap()).unwrap();
        for process in ["shim", "task"] {
            let pid = i32::try_from(record[process]["pid"].as_i64().unwrap()).unwrap();
            kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
        }
        record["boot_id"] = "another".into();
        std::fs::write(&run, record.to_string()).unwrap();
    }
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    let places = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    for place in places.filter(|place| Path::new(place).starts_with(runtime)) {
        umount2(place, MntFlags::MNT_DETACH).unwrap();
    }
    std::fs::remove_dir_all(runtime).unwrap();
}
