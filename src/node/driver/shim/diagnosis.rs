//! Recognizes a task that probably failed for lack of `CAP_NET_RAW`, which Docker grants by default
//! and stead, like Nomad, does not. The kernel reports nothing, so the task's last output is the
//! only evidence. Pure: no I/O, clock or randomness.

const DENIALS: [&str; 2] = ["not permitted", "permission denied"];
/// Words that indicate the use of a raw socket.
const RAW_SOCKET_WORDS: [&str; 9] = [
    "af_packet",
    "arping",
    "cap_net_raw",
    "icmp",
    "iptables",
    "net_raw",
    "ping",
    "raw",
    "sock_raw",
];
/// Exit code of a shell whose exec failed, as for a program with a file capability that the task
/// lacks.
const EXIT_CANNOT_EXECUTE: i32 = 126;

/// Returns a hint for a task without `CAP_NET_RAW` that exited with `code` after writing `output`.
pub(super) fn net_raw_hint(code: i32, output: &[u8]) -> Option<String> {
    let output = String::from_utf8_lossy(output).to_lowercase();
    let is_evidence = |line: &str| {
        let mut words = line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let names_raw_socket = words.any(|word| RAW_SOCKET_WORDS.contains(&word));
        (names_raw_socket && DENIALS.iter().any(|denial| line.contains(denial)))
            || (code == EXIT_CANNOT_EXECUTE && line.contains("operation not permitted"))
    };
    (code != 0 && output.lines().any(is_evidence)).then(|| {
        "The task's output suggests that it needs the NET_RAW capability, which is off by \
         default; hint: add `net_raw` to `cap_add` in the task, and outside an Admin's project \
         to `allow_caps` in `plugin \"docker\"`"
            .to_owned()
            + crate::error::CAPS_ADVICE
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_denials_of_raw_sockets_get_the_hint() {
        for (code, output, expected) in [
            (1, "ping: permission denied (are you root?)\n", true),
            (2, "listen ip4:icmp 0.0.0.0: socket: operation not permitted", true),
            (126, "/entry.sh: exec: line 9: /usr/bin/app: Operation not permitted", true),
            (0, "ping: permission denied (are you root?)\n", false),
            (1, "stopping: open /data/mapping: permission denied", false),
            (1, "ping ok\nchown: /data: Operation not permitted", false),
        ] {
            assert_eq!(net_raw_hint(code, output.as_bytes()).is_some(), expected, "{output}");
        }
    }
}
