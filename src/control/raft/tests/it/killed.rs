//! Tests of a server that is killed while it writes.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use super::*;

pub(super) const DIRECTORY: &str = "STEAD_TEST_KILLED_DIRECTORY";
/// Environment variable with the number of rounds after which the writer exits.
pub(super) const ROUNDS: &str = "STEAD_TEST_KILLED_ROUNDS";

/// Not a test: the child process that [`acknowledged_writes_survive_a_kill`] starts and kills.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run as a child process by other tests"]
async fn writes_until_it_is_killed() {
    let Ok(dir) = std::env::var(DIRECTORY) else { return };
    let net = Arc::new(Net::default());
    let server = net.start("a", Path::new(&dir), Bootstrap::Alone).await;
    wait_until_leader(&server).await;
    let first = value(&server, "k0").map_or(0, |last| last + 1);
    let until = std::env::var(ROUNDS).map_or(u64::MAX, |rounds| rounds.parse().unwrap());
    for round in first..until {
        let writers = (0..8).map(|n| {
            let server = server.clone();
            async move { put(&server, &format!("k{n}"), round).await }
        });
        let last = futures::future::join_all(writers).await.into_iter().max().unwrap();
        println!("acknowledged {round} {last}");
    }
}

/// A child process that is killed on drop.
struct Child(std::process::Child);

impl Drop for Child {
    fn drop(&mut self) {
        // It may have exited already.
        let _gone = self.0.kill().is_err();
        drop(self.0.wait());
    }
}

/// Kills a writing server after it has acknowledged `rounds` rounds. Returns the last round and
/// index.
fn write_and_kill(dir: &Path, rounds: usize) -> (u64, u64) {
    let this = std::env::current_exe().unwrap();
    let child = stead_sys::command::command(this)
        .args(["--exact", "killed::writes_until_it_is_killed", "--ignored", "--nocapture"])
        .env(DIRECTORY, dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut child = Child(child);
    let lines = BufReader::new(child.0.stdout.take().unwrap()).lines();
    let mut acknowledged = lines.map_while(Result::ok).filter_map(|line| {
        let (_, rest) = line.split_once("acknowledged ")?;
        let (round, index) = rest.split_once(' ')?;
        Some((round.parse().ok()?, index.parse().ok()?))
    });
    acknowledged.nth(rounds).expect("the child acknowledges writes")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    for rounds in [20, 3, 150] {
        let path = dir.path().to_owned();
        let killed = tokio::task::spawn_blocking(move || write_and_kill(&path, rounds));
        let (round, index) = killed.await.unwrap();
        let net = Arc::new(Net::default());
        let server = net.start("a", dir.path(), Bootstrap::Alone).await;
        wait_until_leader(&server).await;
        assert!(server.state().index() >= index, "{} of {index}", server.state().index());
        for n in 0..8 {
            let kept = value(&server, &format!("k{n}"));
            assert!(kept >= Some(round), "k{n} is {kept:?}, {round} was acknowledged");
        }
        server.shutdown().await;
    }
}
