//! The usage history of real tasks, across a crash of the agent.

use serde_json::Value;
use stead_testkit::lab::{
    Agent, Isolated, LAN, await_page, eventually, task, web_server, with_agent,
};

use crate::STEAD;

const CONFIG: &str = "client {\nusage_history {\nenabled = true\ninterval = \"1s\"\n}\n}";
/// Holds 4 MB, and keeps writing to the disk and using some CPU.
const BUSY: &str = "held=$(/bin/busybox yes | /bin/busybox head -c 4000000); cd $NOMAD_TASK_DIR; \
                    while :; do /bin/busybox dd if=/dev/zero of=data bs=4k count=16 conv=fsync \
                    2>/dev/null; /bin/busybox sleep 0.1; done";

/// Returns the series of a task, or of the group's network if `task` is empty.
fn series(history: &Value, task: &str) -> Value {
    let mut all = history["Series"].as_array().unwrap().iter();
    all.find(|series| series["Task"] == task).cloned().unwrap_or_default()
}

fn latest(series: &Value, metric: &str) -> f64 {
    series["Latest"][metric].as_f64().unwrap_or(0.0)
}

/// Waits until every task is seen to be busy, and returns the allocation's history.
fn await_activity(node: &Isolated, alloc: &str) -> Value {
    let path = format!("/v1/client/allocation/{alloc}/stats/history?range=2m&points=120");
    eventually("the history shows busy tasks and traffic", || {
        await_page(&node.neighbour, &format!("{LAN}:8080"), "hello");
        let history = node.agent.api(&path);
        let is_busy = ["docker", "exec", "raw_exec"].into_iter().all(|task| {
            let series = series(&history, task);
            latest(&series, "CPU") > 0.0 && latest(&series, "Memory") > 4e6
        });
        let network = series(&history, "");
        let has_traffic =
            latest(&network, "NetworkIn") > 0.0 && latest(&network, "NetworkOut") > 0.0;
        (is_busy && has_traffic).then_some(history)
    })
}

/// Returns the Unix time and the value of each point.
fn points(history: &Value, task: &str, metric: &str) -> Vec<(u64, f64)> {
    let (start, series) = (history["Start"].as_u64().unwrap(), series(history, task));
    let all = (start..).zip(series[metric].as_array().unwrap());
    all.filter_map(|(time, value)| Some((time, value.as_f64()?))).collect()
}

fn assert_node_is_recorded(agent: &Agent) {
    let node = series(&agent.api("/v1/client/stats/history"), "");
    for metric in ["CPU", "Memory", "DiskUsed"] {
        let (peak, limit) = (node["Peak"][metric].as_f64(), node["Limit"][metric].as_f64());
        assert!(peak > Some(0.0) && peak <= limit, "{metric}: {node}");
    }
    assert!(node["Peak"]["NetworkIn"].is_u64(), "{node}");
    let summary = agent.api("/v1/client/stats/summary");
    let jobs: Vec<_> =
        summary["Series"].as_array().unwrap().iter().map(|one| &one["JobID"]).collect();
    assert_eq!(jobs, ["", "busy"]);
}

#[test]
fn busy_tasks_are_recorded_before_and_after_a_crash() {
    with_agent(STEAD, CONFIG, |node| {
        let web = task("web", "docker", "ports = [\"http\"]", "", &web_server("hello", "8080"));
        let busy = ["docker", "exec", "raw_exec"].map(|driver| task(driver, driver, "", "", BUSY));
        let group =
            format!("network {{\nport \"http\" {{ static = 8080 }}\n}}\n{web}{}", busy.concat());
        let alloc = node.service("busy", &group);
        let before = await_activity(node, &alloc);
        let [container, command] = ["docker", "raw_exec"].map(|task| series(&before, task));
        assert_eq!([&container["HostNetwork"], &command["HostNetwork"]], [false, true]);
        assert_eq!(container["Limit"]["Memory"], 32 << 20);
        assert!(container["DiskWrite"].is_array(), "{container}");
        assert_node_is_recorded(&node.agent);

        node.agent.kill();
        node.agent.launch();
        let earlier = points(&before, "docker", "CPU");
        let restarted = stead_sys::clock::unix_nanos().unsigned_abs() / 1_000_000_000;
        let after = eventually("the new agent has recorded usage", || {
            let after = points(&await_activity(node, &alloc), "docker", "CPU");
            (after.last()?.0 > restarted).then_some(after)
        });
        assert!(after.contains(&earlier[0]), "{earlier:?} {after:?}");

        node.agent.ok(&["job", "stop", "-purge", "busy"]);
        let stopped = eventually("the job has no current usage", || {
            let docker = series(&node.agent.api("/v1/client/job/busy/stats/history"), "docker");
            docker["Latest"]["Memory"].is_null().then_some(docker)
        });
        assert!(stopped["Peak"]["Memory"].as_u64() > Some(4_000_000), "{stopped}");

        node.reconfigure("enabled = true\ninterval", "enabled = false\ninterval");
        assert_eq!(node.agent.api("/v1/client/stats/history")["Disabled"], true);
    });
}
