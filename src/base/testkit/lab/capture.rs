//! Packet captures on the switch of a cluster.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{Nodes, eventually};

impl Nodes {
    /// Starts to record all packets on the switch. Needs `tcpdump`.
    pub fn capture(&self) -> Capture {
        let (file, log) =
            (self.server().dir().join("wire.pcap"), self.server().dir().join("wire.log"));
        let mut command = Command::new("tcpdump");
        command.args(["-i", "wire", "-Z", "root", "-U", "--immediate-mode", "-w"]).arg(&file);
        command.stdin(Stdio::null()).stderr(std::fs::File::create(&log).unwrap());
        let capture =
            Capture { child: self.lan.switch.namespace.run(|| command.spawn().unwrap()), file };
        eventually("tcpdump listens", || {
            std::fs::read_to_string(&log).ok()?.contains("listening on").then_some(())
        });
        capture
    }
}

/// A running packet capture.
#[derive(Debug)]
pub struct Capture {
    child: Child,
    file: PathBuf,
}

impl Capture {
    /// Returns whether a recorded packet contains `text`.
    pub fn contains(&self, text: &str) -> bool {
        let packets = std::fs::read(&self.file).unwrap();
        packets.windows(text.len()).any(|window| window == text.as_bytes())
    }

    /// Returns one line for each recorded packet that matches a tcpdump filter.
    pub fn packets(&self, filter: &str) -> Vec<String> {
        let mut command = Command::new("tcpdump");
        let output = command.args(["-Z", "root", "-nr"]).arg(&self.file).arg(filter).output();
        String::from_utf8_lossy(&output.unwrap().stdout).lines().map(str::to_owned).collect()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap());
        kill(pid, Signal::SIGTERM).unwrap_or_default();
        self.child.wait().unwrap();
    }
}
