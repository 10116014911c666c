//! Artifact downloads from a local HTTP server and git daemon.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use stead_testkit::lab::{Agent, eventually, isolate};
use stead_testkit::require_root;

use super::variables::find_secret;
use crate::STEAD;

const SECRET: &str = "token-of-an-artifact-91c2e0";

/// Python script that generates the served files.
const GENERATE_FILES: &str = r##"
import gzip, io, os, tarfile, zipfile
def tar(name, how, files):
    with tarfile.open(name, how) as archive:
        for path, text in files:
            entry = tarfile.TarInfo(path)
            if text is None: entry.type, entry.linkname = tarfile.SYMTYPE, "../one"
            else: entry.size = len(text)
            archive.addfile(entry, io.BytesIO((text or "").encode()))
tar("data.tar.bz2", "w:bz2", [("data-1.2/one", "bzip2\n"), ("data-1.2/bin/two", None), ("README", "x")])
tar("data.txz", "w:xz", [("three", "xz\n")])
tar("hostile.tar.gz", "w:gz", [("../../stead-escaped", "x")])
with zipfile.ZipFile("page.zip", "w", zipfile.ZIP_DEFLATED) as archive:
    archive.writestr("page.tpl", "{{ env \"NOMAD_TASK_NAME\" }} from zip\n")
with gzip.open("words.gz", "w") as file: file.write(b"gzip\n")
with open("tool", "w") as file:
    file.write("#!/bin/sh\ncd /local\ncat data/one data/bin/two three words page.txt repo/file\nexec sleep 600\n")
"##;

/// HTTP file server that counts requests. The file `tool` requires the secret in a header.
struct FileServer {
    address: String,
    requests: Arc<AtomicUsize>,
}

impl FileServer {
    fn serve(dir: PathBuf) -> Self {
        isolate();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        // The thread is detached and exits with the test process.
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                counted.fetch_add(1, Ordering::Relaxed);
                respond(&stream, &dir).unwrap_or_default();
            }
        });
        Self { address, requests }
    }
}

fn respond(mut stream: &TcpStream, dir: &Path) -> std::io::Result<()> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let name = request[0].split([' ', '?']).nth(1).unwrap().trim_start_matches('/');
    let is_allowed = name != "tool" || request.iter().any(|line| line.ends_with(SECRET));
    let (status, body) = match std::fs::read(dir.join(name)) {
        Ok(body) if is_allowed => ("200 OK", body),
        Ok(_) => ("403 Forbidden", Vec::new()),
        Err(_) => ("404 Not Found", Vec::new()),
    };
    write!(
        stream,
        "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        body.len()
    )?;
    stream.write_all(&body)
}

/// A repository served by a real git daemon, which is killed on drop.
struct Repository {
    daemon: Child,
    address: String,
}

impl Drop for Repository {
    fn drop(&mut self) {
        self.daemon.kill().unwrap();
        self.daemon.wait().unwrap();
    }
}

impl Repository {
    fn serve(dir: &Path) -> Self {
        let repo = dir.join("repo");
        std::fs::create_dir(&repo).unwrap();
        let git = |args: &[&str]| {
            let mut git = Command::new("git");
            git.args(["-c", "user.name=t", "-c", "user.email=t@example.com"]).args(args);
            let out = git.current_dir(&repo).env("HOME", dir).output().unwrap();
            assert!(out.status.success(), "git {args:?}: {out:?}");
        };
        git(&["init", "--quiet"]);
        for (text, tag) in [("git\n", "v1"), ("newer\n", "v2")] {
            std::fs::write(repo.join("file"), text).unwrap();
            git(&["add", "file"]);
            git(&["commit", "--quiet", "-m", tag]);
            git(&["tag", tag]);
        }
        isolate();
        let port = 9418;
        // Run `git-daemon` directly: `git daemon` would spawn it as a child that survives the kill.
        let programs = Command::new("git").arg("--exec-path").output().unwrap().stdout;
        let programs = PathBuf::from(String::from_utf8(programs).unwrap().trim());
        let daemon = Command::new(programs.join("git-daemon"))
            .args(["--export-all", "--listen=127.0.0.1", "--informative-errors"])
            .args([format!("--port={port}"), format!("--base-path={}", dir.display())])
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let address = format!("127.0.0.1:{port}");
        eventually("the git daemon accepts connections", || TcpStream::connect(&address).ok());
        Self { daemon, address }
    }
}

fn sum(path: &Path) -> String {
    let out = Command::new("sha256sum").arg(path).output().unwrap();
    String::from_utf8(out.stdout).unwrap().split(' ').next().unwrap().to_owned()
}

fn artifact(source: &str, more: &str) -> String {
    format!("      artifact {{\n        source = \"{source}\"\n{more}\n      }}\n")
}

#[test]
fn a_task_finds_its_artifacts() {
    if !require_root() {
        return;
    }
    let dir = tempfile::Builder::new().prefix("stead-artifacts-").tempdir().unwrap();
    let generated =
        Command::new("python3").args(["-c", GENERATE_FILES]).current_dir(&dir).status().unwrap();
    assert!(generated.success());
    let (web, repository) =
        (FileServer::serve(dir.path().to_owned()), Repository::serve(dir.path()));
    let agent = Agent::start(STEAD);
    agent.ok(&["var", "put", "nomad/jobs/tool", &format!("token={SECRET}")]);
    let (url, sum) = (&web.address, sum(&dir.path().join("tool")));
    let artifacts = [
        artifact(
            &format!("{url}/tool"),
            &format!(
                "options {{\n checksum = \"sha256:{sum}\"\n }}\n headers {{\n X-Token = \"${{secret.web.token}}\"\n }}"
            ),
        ),
        artifact(&format!("{url}/data.tar.bz2//data-*"), "destination = \"local/data\""),
        artifact(&format!("{url}/data.txz"), ""),
        artifact(&format!("{url}/words.gz"), "mode = \"file\"\n destination = \"local/words\""),
        artifact(&format!("{url}/page.zip"), "destination = \"${NOMAD_TASK_DIR}/zip\""),
        artifact(
            &format!("git::git://{}/repo", repository.address),
            "destination = \"local/repo\"\n chown = true\n options {\n ref = \"v1\"\n }",
        ),
    ];
    let text = format!(
        r#"
job "tool" {{
  group "g" {{
    task "reader" {{
      driver      = "exec"
      user        = "nobody"
      kill_signal = "SIGKILL"
      config {{
        command = "tool"
      }}
      secret "web" {{
        provider = "nomad"
        path     = "nomad/jobs/tool"
      }}
      template {{
        source      = "local/zip/page.tpl"
        destination = "local/page.txt"
      }}
{}
    }}
  }}
}}
"#,
        artifacts.concat()
    );
    std::fs::write(dir.path().join("tool.hcl"), text).unwrap();
    agent.ok(&["job", "run", "-detach", &format!("{url}/tool.hcl")]);
    let id = agent.alloc_with("tool", "running");
    let logs = || agent.ok(&["alloc", "logs", &id]);
    let all = "bzip2\nbzip2\nxz\ngzip\nreader from zip\ngit\n";
    eventually("the task has read all artifacts", || (logs() == all).then_some(()));
    let owned = agent.ok(&["alloc", "fs", &id, "reader/local/repo"]);
    assert!(owned.contains("file") && !owned.contains(".git"), "{owned}");
    assert_eq!(find_secret(&agent, SECRET), Vec::<String>::new());

    // Restarting the task does not download them again.
    let requests = web.requests.load(Ordering::Relaxed);
    agent.ok(&["alloc", "restart", &id]);
    eventually("the restarted task has read all artifacts", || {
        (logs() == [all, all].concat()).then_some(())
    });
    assert_eq!((requests, web.requests.load(Ordering::Relaxed)), (6, 6));
    agent.ok(&["job", "stop", "-purge", "tool"]);
}

#[test]
fn download_failures_are_reported_in_task_events() {
    if !require_root() {
        return;
    }
    let dir = tempfile::Builder::new().prefix("stead-artifacts-").tempdir().unwrap();
    let generated =
        Command::new("python3").args(["-c", GENERATE_FILES]).current_dir(&dir).status().unwrap();
    assert!(generated.success());
    let (web, agent) = (FileServer::serve(dir.path().to_owned()), Agent::start(STEAD));
    let url = &web.address;
    let zeros = "0".repeat(64);
    for (number, (source, options, expected)) in [
        (format!("{url}/none?key=hidden"), "", "/none\": the server responded with 404 Not Found"),
        (format!("{url}/tool"), "", "the server responded with 403 Forbidden"),
        (
            format!("{url}/words.gz"),
            &format!("checksum = \"sha256:{zeros}\""),
            "checksum mismatch: got",
        ),
        (format!("{url}/hostile.tar.gz"), "", "`../../stead-escaped` escapes the destination"),
        (format!("{url}/data.txz//four"), "", "no archive entry matches `four`"),
        ("http://127.0.0.1:1/x".to_owned(), "", "Connection refused"),
        (format!("gcs::{url}/a/b"), "", "unsupported getter `gcs`"),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("broken-{number}");
        let text = format!(
            r#"
job "{name}" {{
  type = "batch"
  group "g" {{
    restart {{
      attempts = 0
    }}
    reschedule {{
      attempts = 0
    }}
    task "t" {{
      driver = "exec"
      config {{
        command = "true"
      }}
      artifact {{
        source = "{source}"
        options {{
          {options}
        }}
      }}
    }}
  }}
}}
"#
        );
        agent.cli(&["job", "run", "-detach", &agent.job("broken.hcl", &text)]);
        let id = agent.alloc_with(&name, "failed");
        let status = agent.ok(&["alloc", "status", &id]);
        assert!(status.contains("Failed Artifact Download"), "{source}: {status}");
        assert!(status.contains(expected) && !status.contains("hidden"), "{source}: {status}");
    }
    assert!(!agent.dir().join("data/stead-escaped").exists());
}
