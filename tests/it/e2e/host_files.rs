//! The files of the host that a task cannot reach: the agent's, and those behind a task's symlink.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use stead_testkit::lab::{Agent, eventually, job, task, with_agent};

use crate::STEAD;

fn restart_with(agent: &mut Agent, settings: &str) {
    let path = agent.dir().join("agent.hcl");
    fs::write(&path, format!("{}\n{settings}", fs::read_to_string(&path).unwrap())).unwrap();
    agent.kill();
    agent.launch();
}

/// Runs a batch job until it has `status`, and returns the ID of its allocation.
fn run(agent: &Agent, name: &str, group: &str, status: &str) -> String {
    agent.ok(&["job", "run", "-detach", &agent.job("job.hcl", &job(name, "batch", group))]);
    agent.alloc_with(name, status)
}

const VOLUME: &str = "volume \"v\" {\ntype = \"host\"\nsource = \"v\"\n}\n";
const MOUNT: &str = "volume_mount {\nvolume = \"v\"\ndestination = \"/v\"\n}";

#[test]
fn an_exec_task_sees_the_agents_files_only_through_a_volume() {
    with_agent(STEAD, "", |lab| {
        let (agent, mode) = (&mut lab.agent, fs::Permissions::from_mode(0o755));
        let dir = agent.dir().display().to_string();
        let wrapper =
            format!("#!/bin/sh\nCF_TOKEN=tulip DB=pg://a:tulip@db PLAIN=plain exec {STEAD} \"$@\"");
        for (name, text) in [("real", "token\n"), ("other", "other\n"), ("wrapper", &wrapper)] {
            fs::write(agent.dir().join(name), text).unwrap();
            fs::set_permissions(agent.dir().join(name), mode.clone()).unwrap();
        }
        fs::set_permissions(&dir, mode).unwrap();
        symlink("real", agent.dir().join("token")).unwrap();
        agent.program = agent.dir().join("wrapper");
        let settings = format!(
            r#"client {{
                 chroot_env = {{ "/bin" = "/bin", "/lib" = "/lib", "/lib64" = "/lib64", "{dir}" = "/host" }}
                 host_volume "v" {{ path = "{dir}" }}
               }}
               tls {{ key_file = "{dir}/token" }}"#
        );
        restart_with(agent, &settings);
        let script = "cd /host; cat agent.hcl token real other /v/token && ls -A data && \
                      echo $CF_TOKEN$DB$PLAIN";
        let group = VOLUME.to_owned() + &task("t", "exec", "", MOUNT, script);
        let alloc = run(agent, "look", &group, "complete");
        let output = || Some(agent.ok(&["alloc", "logs", "-stdout", &alloc]));
        let output =
            eventually("the log is written", || output().filter(|it| it.contains("plain")));
        assert_eq!(output, "other\ntoken\nplain\n");
        assert!(agent.ok(&["alloc", "status", &alloc]).contains("CF_TOKEN"));
    });
}

#[test]
fn only_the_operators_symlinks_lead_a_mount_out_of_a_shared_directory() {
    with_agent(STEAD, "plugin \"docker\" {\nconfig {\nvolumes { enabled = true }\n}\n}", |lab| {
        let agent = &mut lab.agent;
        let dir = agent.dir().display().to_string();
        for name in ["shared/app", "shared/inner", "outside"] {
            fs::create_dir_all(agent.dir().join(name)).unwrap();
        }
        symlink("shared", agent.dir().join("alias")).unwrap();
        symlink("../outside", agent.dir().join("shared/before")).unwrap();
        let binds = |sources: &[&str], script: &str| {
            let all: Vec<_> = sources.iter().map(|it| format!("{dir}/{it}:/{it}")).collect();
            task("t", "docker", &format!("volumes = {all:?}"), "", script)
        };
        let plant = "cd /alias; b=/bin/busybox; $b rmdir app && $b ln -s ../outside app && \
                     $b ln -s inner within && $b chown -h 1 before";
        run(agent, "writer", &binds(&["alias", "shared/before"], plant), "complete");
        agent.ok(&["job", "stop", "-purge", "writer"]);
        restart_with(
            agent,
            &format!("client {{\nhost_volume \"v\" {{ path = \"{dir}/shared/app\" }}\n}}"),
        );

        let bound = format!(
            "mount {{\ntype = \"volume\"\nsource = \"n\"\ntarget = \"/n\"\nvolume_options {{\n\
             driver_config {{\noptions = {{ type = \"none\", o = \"bind\", \
             device = \"{dir}/shared/app\" }}\n}}\n}}\n}}"
        );
        for (name, group) in [
            ("bind", binds(&["shared/app/new"], ":")),
            ("volume", VOLUME.to_owned() + &task("t", "exec", "", MOUNT, ":")),
            ("named", task("t", "docker", &bound, "", ":")),
        ] {
            let status = agent.ok(&["alloc", "status", &run(agent, name, &group, "failed")]);
            assert!(status.contains("created by job \"writer\""), "{status}");
        }
        let backup =
            agent.cli(&["backup", "init", "-schedule", "off", &format!("{dir}/repository")]);
        assert!(format!("{backup:?}").contains("shared/app leads out of"), "{backup:?}");
        assert!(!agent.dir().join("outside/new").exists());
        symlink("../outside", agent.dir().join("shared/after")).unwrap();
        let own = binds(&["alias/before", "shared/after", "shared/within"], ":");
        run(agent, "reader", &own, "complete");
    });
}
