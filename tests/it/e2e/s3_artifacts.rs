//! Artifact downloads from `rclone serve s3`, which verifies the signatures.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use sha2::{Digest as _, Sha256};
use stead_testkit::lab::{Isolated, eventually, task, with_agent};

use crate::STEAD;

const SECRET: &str = "s3-secret/key+7b41";
const BUCKET: &str = "s3::http://127.0.0.1:9000/bucket";
const CONFIG: &str = "client {\nartifact {\ndecompression_file_count_limit = 4\n}\n}";

struct Rclone(Child);

impl Rclone {
    fn serve(program: &Path, dir: &Path) -> Self {
        let mut command = Command::new(program);
        command.env_clear().env("HOME", dir).stdout(Stdio::null()).stderr(Stdio::null());
        command.args(["serve", "s3", "--config", "/dev/null", "--addr", "127.0.0.1:9000"]);
        let server =
            Self(command.arg(format!("--auth-key=key-id,{SECRET}")).arg(dir).spawn().unwrap());
        eventually("rclone listens", || TcpStream::connect("127.0.0.1:9000").ok());
        server
    }
}

impl Drop for Rclone {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Returns an `artifact` block. An empty `secret` sends no keys.
fn artifact(key: &str, destination: &str, secret: &str, options: &str) -> String {
    let keys = match secret {
        "" => String::new(),
        _ => format!("aws_access_key_id = \"key-id\"\naws_access_key_secret = {secret:?}"),
    };
    format!(
        "artifact {{\nsource = \"{BUCKET}/{key}\"\ndestination = \"local/{destination}\"\n\
         options {{\n{keys}\n{options}\n}}\n}}\n"
    )
}

fn check(node: &Isolated, rclone: &Path) {
    let root = node.agent.dir().join("s3");
    node.host.sh(&format!(
        "mkdir -p {0}/bucket/site/css {0}/bucket/many; cd {0}/bucket
         echo file >'a b+c.txt'; echo page >site/index.html; echo style >'site/css/m n.css'
         echo sibling >site.txt; tar czf site.tgz site; touch many/1 many/2 many/3 many/4 many/5",
        root.display()
    ));
    let _server = Rclone::serve(rclone, &root);
    let checksum = format!("checksum = \"sha256:{:x}\"", Sha256::digest("file\n"));
    let artifacts = [
        artifact("a%20b+c.txt", "file", SECRET, &checksum),
        artifact("site", "prefix", SECRET, "region = \"home\""),
        artifact("site.tgz//site/css", "archive", SECRET, ""),
    ];
    let script = "cd $NOMAD_TASK_DIR; grep -r . * | sort";
    let found = node.batch("all", &task("t", "raw_exec", "", &artifacts.concat(), script));
    let expected = "archive/m n.css:style\nfile/a b+c.txt:file\nprefix/css/m n.css:style\n\
                    prefix/index.html:page\n";
    assert_eq!(found.unwrap(), expected);

    for (number, (key, secret, options, expected)) in [
        ("site.txt", "", "", "hint: a private bucket needs options"),
        ("site.txt", "wrong", "", "hint: check the keys"),
        ("site.txt", SECRET, checksum.as_str(), "checksum mismatch"),
        ("none", SECRET, "", "no object with that key or prefix"),
        ("many/", SECRET, "", "too many files"),
    ]
    .into_iter()
    .enumerate()
    {
        let task = task("t", "raw_exec", "", &artifact(key, "x", secret, options), "true");
        let events = node.batch(&format!("broken-{number}"), &task).unwrap_err();
        assert!(events.contains(expected), "{events}");
        let shown = events + &node.agent.log();
        assert!(!shown.contains(SECRET) && !shown.contains("X-Amz"));
    }
}

#[test]
fn objects_and_prefixes_are_downloaded_with_the_jobs_keys() {
    let Some(rclone) = stead_testkit::conda_program("rclone") else { return };
    with_agent(STEAD, CONFIG, move |node| check(node, &rclone));
}
