//! NVIDIA GPUs: fingerprint, scheduling, injection and failures.

use serde_json::json;
use stead_testkit::lab::eventually;

use super::host::{
    Host, Job, LIBRARIES, MAJOR, NO_DRIVER, assert_has, instances, load_image, node, output,
    wait_for,
};

const ANY: &str = "device \"nvidia/gpu\" {}";
const LARGE: &str = r#"device "nvidia/gpu" {
  constraint {
    attribute = "${device.attr.memory}"
    operator  = ">="
    value     = "8 GiB"
  }
}"#;
const RUNTIME: &str = "runtime = \"nvidia\"";
const SHOW: &str = "nvidia-smi; echo \"visible $NVIDIA_VISIBLE_DEVICES.\"; ls /dev/nvidia*";

fn plugin(settings: &str) -> String {
    format!("plugin \"nomad-device-nvidia\" {{\n  config {{\n{settings}\n  }}\n}}\n")
}

#[test]
fn gpus_are_fingerprinted_measured_and_exclusive() {
    let Some(host) = Host::with_nvidia() else { return };
    let mut agent = host.agent("", 2);
    let large = &node(&agent)["NodeResources"]["Devices"][1];
    assert_eq!(
        json!([large["Vendor"], large["Type"], large["Name"]]),
        json!(["nvidia", "gpu", "Fake Large"])
    );
    assert_eq!(large["Attributes"]["memory"]["Int"], 16_384);
    assert_eq!(large["Attributes"]["driver_version"]["String"], "550.54.14");
    assert_eq!(large["Instances"][0]["Locality"]["PciBusID"], "00000000:02:00.0");

    let job = Job { name: "first", driver: "raw_exec", devices: LARGE, ..Job::default() };
    let first = job.start(&agent);
    let stats = agent.api(&format!("/v1/client/allocation/{first}/stats"));
    let used =
        &stats["Tasks"]["t"]["ResourceUsage"]["DeviceStats"][0]["InstanceStats"]["GPU-fake-1"];
    assert_eq!(used["Stats"]["Attributes"]["GPU utilization"]["IntNumeratorVal"], 37);
    let status = agent.ok(&["alloc", "status", "-stats", &first]);
    assert_has(&status, &["nvidia/gpu/Fake Large", "512 / 16384 MiB", "30 / 70 W"], &["Small"]);
    let status = agent.ok(&["node", "status", "-self", "-verbose"]);
    assert_has(&status, &["512 / 4096 MiB", "exclusive", "550.54.14", "45 C"], &[]);
    let metrics = agent.ok(&["operator", "api", "/v1/metrics?format=prometheus"]);
    assert_has(&metrics, &["stead_device_memory_used{", "stead_device_assigned{"], &[]);

    // The reservation outlives the agent.
    agent.kill();
    agent.launch();
    let script = "echo $NVIDIA_VISIBLE_DEVICES $CUDA_VISIBLE_DEVICES";
    Job { name: "second", script, ..job }.submit(&agent);
    wait_for(&agent, &["job", "status", "second"], "devices: nvidia/gpu (held by job `first`)");
    agent.ok(&["job", "stop", "-detach", "first"]);
    assert_eq!(output(&agent, "second"), "GPU-fake-1 GPU-fake-1\n");

    let warning = Job { name: "huge", devices: &LARGE.replace('8', "80"), ..job }.submit(&agent);
    assert_has(&warning, &["cannot be placed", "80 GiB", "= 16384 MiB"], &[]);
}

#[test]
fn a_container_gets_its_gpu_and_the_driver_without_a_cdi_spec() {
    let Some(host) = Host::with_nvidia() else { return };
    let agent = host.agent("", 2);
    load_image(&agent, true, &[]);
    let script = format!(
        "LD_DEBUG=libs; export LD_DEBUG; {SHOW} /usr/lib /{LIBRARIES}; cat /dev/nvidia1; \
         mknod /dev/other c {MAJOR} 0; cat /dev/other; true"
    );
    let job = Job { name: "a", devices: LARGE, script: &script, ..Job::default() };
    let present = ["driver 550.54.14", "visible GPU-fake-1.", "/dev/nvidiactl", "/dev/nvidia-uvm"];
    let text = job.run(&agent);
    // The loader prints its search path only if the cache has no entry.
    assert_has(&text, &present, &["/dev/nvidia0", "search path", "535.1", "encode"]);
    assert_has(&text, &["libcuda.so.1", NO_DRIVER, "Operation not permitted"], &[]);

    let task = "user = \"1000\"\nenv { NVIDIA_DRIVER_CAPABILITIES = \"video,utility\" }";
    let (config, script) = ("readonly_rootfs = true", "nvidia-smi; ls /usr/lib");
    let text = Job { name: "b", driver: "podman", task, config, script, ..job }.run(&agent);
    assert_has(&text, &["driver 550.54.14", "libnvidia-encode.so.1"], &[]);

    let script = "ls /dev/nvidia*; cat /dev/nvidia1; true";
    let text = Job { name: "c", driver: "exec", script, ..job }.run(&agent);
    assert_has(&text, &["/dev/nvidiactl", NO_DRIVER], &["/dev/nvidia0"]);
}

#[test]
fn the_nvidia_runtime_borrows_gpus_that_are_not_reserved() {
    let Some(host) = Host::with_nvidia() else { return };
    let agent = host.agent("", 2);
    load_image(&agent, false, &["NVIDIA_VISIBLE_DEVICES=all"]);
    let job = Job { name: "all", config: RUNTIME, script: SHOW, ..Job::default() };
    assert_has(&job.run(&agent), &["driver 550.54.14", "visible GPU-fake-0,GPU-fake-1."], &[]);

    // Borrowers share a GPU with each other, but not with a reservation.
    let task = "env { NVIDIA_VISIBLE_DEVICES = \"1\" }";
    Job { name: "borrower", task, script: "", ..job }.start(&agent);
    assert_has(&Job { name: "one", task, ..job }.run(&agent), &["/dev/nvidia1"], &["/dev/nvidia0"]);
    Job { name: "owner", devices: LARGE, script: "", ..job }.submit(&agent);
    wait_for(&agent, &["job", "status", "owner"], "held by job `borrower`");
    agent.ok(&["job", "stop", "-detach", "borrower"]);
    agent.alloc_with("owner", "running");
    let text = Job { name: "rest", ..job }.run(&agent);
    assert_has(&text, &["visible GPU-fake-0."], &["/dev/nvidia1"]);

    // The scheduler cannot see an interpolated runtime, so the node refuses it.
    let (task, config) = ("env { R = \"nvidia\" }", "runtime = \"${R}\"");
    Job { name: "hidden", task, config, ..job }.submit(&agent);
    let failed = agent.alloc_with("hidden", "failed");
    assert_has(&agent.ok(&["alloc", "status", &failed]), &["no NVIDIA GPU is assigned"], &[]);
}

#[test]
fn shared_gpus_serve_several_jobs_and_the_runtime_can_be_forbidden() {
    let Some(host) = Host::with_nvidia() else { return };
    let docker = "plugin \"docker\" {\n  config { allow_runtimes = [\"runc\"] }\n}";
    let agent =
        host.agent(&(plugin("shared = true\nignored_gpu_ids = [\"GPU-fake-0\"]") + docker), 1);
    for name in ["a", "b"] {
        let alloc = Job { name, driver: "raw_exec", devices: ANY, ..Job::default() }.start(&agent);
        assert_has(&agent.ok(&["alloc", "status", &alloc]), &["GPU-fake-1"], &[]);
    }
    for example in ["jellyfin.hcl", "ollama.hcl"] {
        let path = format!("{}/examples/{example}", env!("CARGO_MANIFEST_DIR"));
        let plan = agent.cli(&["job", "plan", &path]);
        let plan = String::from_utf8([plan.stdout, plan.stderr].concat()).unwrap();
        assert_has(&plan, &["All tasks successfully allocated"], &["device \""]);
    }
    load_image(&agent, false, &[]);
    let warning = Job { name: "c", config: RUNTIME, ..Job::default() }.submit(&agent);
    assert_has(&warning, &["`allow_runtimes`"], &[]);
    agent.alloc_with("c", "failed");
}

const CDI_SPEC: &str = r#"
cdiVersion: 0.7.0
kind: nvidia.com/gpu
devices:
  - name: "0"
    containerEdits:
      deviceNodes: [{path: /dev/nvidia0}]
  - name: GPU-fake-1
    containerEdits:
      additionalGids: [4242]
      deviceNodes: [{path: /dev/nvidia1}]
containerEdits:
  env: [NVIDIA_VISIBLE_DEVICES=void, FROM_SPEC=yes]
  deviceNodes: [{path: /dev/nvidiactl}]
  mounts:
    - {hostPath: /usr/bin/nvidia-smi, containerPath: /usr/bin/nvidia-smi, options: [ro, bind]}
    - hostPath: /usr/lib/nvidia/current/libnvidia-ml.so.550.54.14
      containerPath: /opt/driver/libnvidia-ml.so.550.54.14
      options: [ro, nosuid, nodev, rbind, rprivate]
  hooks:
    - hookName: createContainer
      path: /usr/bin/nvidia-cdi-hook
      args: [nvidia-cdi-hook, create-symlinks, --link, "libnvidia-ml.so.1::/opt/driver/alias.so"]
    - hookName: createContainer
      path: /usr/bin/nvidia-cdi-hook
      args: [nvidia-cdi-hook, update-ldcache, --folder, /opt/driver]
"#;

#[test]
fn cdi_specs_are_applied_and_a_stale_one_is_bypassed() {
    let Some(host) = Host::with_nvidia() else { return };
    host.write("etc/cdi/nvidia.yaml", CDI_SPEC);
    let agent = host.agent("", 2);
    load_image(&agent, true, &[]);
    let script = format!("{SHOW}; id -G; echo spec=$FROM_SPEC; ls -L /opt/driver/alias.so; true");
    let job = Job { name: "a", devices: LARGE, script: &script, ..Job::default() };
    let present = ["driver 550.54.14", "visible GPU-fake-1.", "4242", "spec=yes"];
    assert_has(&job.run(&agent), &present, &["/dev/nvidia0", "uvm", "No such file"]);

    host.node("dev/accel0", 7, 0);
    let node = json!({"path": "/dev/accel", "hostPath": "/dev/accel0"});
    let devices = json!([{"name": "a", "containerEdits": {"deviceNodes": [node]}}]);
    let spec = json!({"cdiVersion": "0.5.0", "kind": "example.com/npu", "devices": devices});
    host.write("var/run/cdi/npu.json", &spec.to_string());
    let config = r#"devices = ["nvidia.com/gpu=all", "example.com/npu=a"]"#;
    let named = Job { name: "b", driver: "podman", config, script: "ls /dev", ..Job::default() };
    assert_has(&named.run(&agent), &["nvidia0", "nvidia1", "accel\n"], &[]);

    host.write("etc/cdi/nvidia.yaml", &CDI_SPEC.replace("550.54.14", "535.1"));
    assert_has(&Job { name: "c", ..job }.run(&agent), &["driver 550.54.14"], &["spec=yes"]);
    let status = agent.ok(&["alloc", "status", &agent.alloc_with("c", "complete")]);
    assert_has(&status, &["libnvidia-ml.so.535.1, which does not exist"], &[]);

    host.write("var/run/cdi/npu.json", "{");
    let config = r#"devices = [{ host_path = "example.com/npu=a" }]"#;
    let warning = Job { name: "d", config, ..Job::default() }.submit(&agent);
    assert_has(&warning, &["CDI device \"example.com/npu=a\" is on no node"], &[]);
    let status = agent.ok(&["alloc", "status", &agent.alloc_with("d", "failed")]);
    assert_has(&status, &["invalid CDI spec /var/run/cdi/npu.json"], &[]);
}

#[test]
fn late_lost_and_hanging_gpus_give_events_and_block_nothing() {
    let Some(host) = Host::with_nvidia() else { return };
    host.write("unloaded", "");
    let mut agent = host.agent(&plugin("fingerprint_period = \"1s\""), 0);
    let node_status = ["node", "status", "-self"];
    wait_for(&agent, &node_status, "the NVIDIA kernel module is not loaded");
    let job = Job { name: "a", driver: "raw_exec", devices: LARGE, ..Job::default() };
    assert_has(&job.submit(&agent), &["device \"nvidia/gpu\" of task \"t\" is on no node"], &[]);
    host.remove("unloaded");
    let alloc = agent.alloc_with("a", "running");

    host.write("lost", "");
    let event = "GPU-fake-1 (nvidia/gpu/Fake Large) is unhealthy: the GPU has fallen off the bus";
    wait_for(&agent, &node_status, event);
    wait_for(&agent, &["alloc", "status", &alloc], event);
    agent.ok(&["job", "stop", "-detach", "a"]);
    assert_has(&Job { name: "b", ..job }.submit(&agent), &["will wait", "fallen off"], &[]);
    wait_for(&agent, &["job", "status", "b"], "unhealthy: the GPU has fallen off the bus");
    host.remove("lost");
    let alloc = agent.alloc_with("b", "running");

    // After a reboot, the task waits for the driver.
    agent.terminate_for_host_shutdown();
    host.write("unloaded", "");
    agent.launch();
    wait_for(&agent, &["alloc", "status", &alloc], "Waiting for device GPU-fake-1");
    host.remove("unloaded");
    eventually("the task runs again", || {
        let state = &agent.allocs("b")[0]["TaskStates"]["t"];
        (state["Events"].as_array()?.last()?["Type"] == "Started").then_some(())
    });

    host.write("hang", "");
    wait_for(&agent, &node_status, "the NVIDIA driver did not respond");
    assert!(instances(&agent).iter().all(|gpu| gpu["Healthy"] == false));
    assert_eq!(Job { name: "c", devices: "", script: "echo ok", ..job }.run(&agent), "ok\n");
    assert!(agent.api("/v1/client/stats")["Uptime"].is_number());
    agent.terminate();
    host.remove("hang");
}

#[test]
fn a_host_without_the_library_reports_nothing() {
    let Some(host) = Host::new() else { return };
    host.pci("0000:01:00.0", "0x10de");
    let agent = host.agent("", 0);
    Job { name: "a", driver: "raw_exec", script: "true", ..Job::default() }.run(&agent);
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", agent.pid())).unwrap();
    let text = format!("{}{}{maps}", agent.log(), node(&agent)["Events"]).to_lowercase();
    assert_has(&text, &[], &["nvidia", "nvml", "fingerprint devices"]);
}
