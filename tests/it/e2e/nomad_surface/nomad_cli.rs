//! Nomad's own CLI against stead.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use super::{Fixture, text};

pub(super) fn check(f: &Fixture<'_>) {
    let Some(nomad) = stead_testkit::conda_program("nomad") else { return };
    let command = |line: &str| {
        let mut command = Command::new("timeout");
        command.arg("60").arg(&nomad).args(line.split(' ')).current_dir(f.agent.dir());
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.envs([("NOMAD_ADDR", f.agent.address()), ("NOMAD_TOKEN", f.root.as_str())]);
        command.envs([("NOMAD_NAMESPACE", "team"), ("CHECKPOINT_DISABLE", "1")]);
        command.stdin(Stdio::null());
        command
    };
    let action = "action -i=false -t=false -group store -task keeper -job";
    for (line, code, expected) in [
        ("check".to_owned(), 0, ""),
        (format!("{action} cache greet"), 4, "hello from keeper\n"),
        (format!("{action} cache other"), 1, "action other not found in task keeper"),
        (
            format!("{action} other -alloc {} greet", f.alloc),
            1,
            "job other does not have allocation",
        ),
        ("scaling policy info 00000000".to_owned(), 1, "no scaling policies with prefix"),
        ("operator gossip keyring list".to_owned(), 1, "do not gossip"),
        // The server refuses a redacted snapshot too.
        ("operator snapshot restore saved.snap".to_owned(), 1, "redacted"),
    ] {
        let output = command(&line).output().unwrap();
        let printed = text(&output);
        assert!(
            output.status.code() == Some(code) && printed.contains(expected),
            "{line}: {output:?}"
        );
    }

    let mut logs =
        command(&format!("alloc logs -f {}", f.alloc)).stdout(Stdio::piped()).spawn().unwrap();
    let first = BufReader::new(logs.stdout.take().unwrap()).lines().next();
    // `timeout` passes the signal on.
    let pid = nix::unistd::Pid::from_raw(logs.id().cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    logs.wait().unwrap();
    assert_eq!(first.unwrap().unwrap(), "started");
}
