//! A database job moves while a client writes to it.
//!
//! `STEAD_TEST_MOVE_MB` is the size of its table, and `STEAD_TEST_MOVE_MBIT` the speed of the
//! source's link. The test prints the downtime that the client saw.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use stead_testkit::lab::{Nodes, eventually};
use stead_testkit::prebuilt;

use super::{NO_MESH, node_of, only_copy, run_on, settled};
use crate::STEAD;

const JOB: &str = r#"
job "db" {
  group "db" {
    update { min_healthy_time = "10ms" }
    migrate { min_healthy_time = "1s" }
    task "postgres" {
      driver       = "docker"
      kill_timeout = "60s"
      config {
        image         = "postgres:test"
        network_mode  = "host"
        volume_driver = "local"
        volumes       = ["pgdata:/var/lib/postgresql/data"]
        command       = "/bin/sh"
        args = ["-ec", <<-END
          if [ ! -e $PGDATA/PG_VERSION ]; then
            initdb --no-sync --auth trust
            echo 'host all all all trust' >>$PGDATA/pg_hba.conf
          fi
          exec postgres -c 'listen_addresses=*' -c unix_socket_directories=/tmp -c jit=off -c max_wal_size=64MB
          END
        ]
      }
      resources {
        cpu    = 100
        memory = 2048
      }
    }
  }
}
"#;
/// Rows of the table `data` in a megabyte, with the index.
const ROWS_PER_MB: u64 = 850;
/// Pause between two transactions of the client.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// A session in the wire protocol of `postgres`, without authentication.
struct Session(TcpStream);

impl Session {
    fn connect(address: &str) -> io::Result<Self> {
        let address: SocketAddr = format!("{address}:5432").parse().unwrap();
        let mut session = Self(TcpStream::connect_timeout(&address, Duration::from_secs(5))?);
        session.0.set_read_timeout(Some(Duration::from_mins(10)))?;
        session.exchange(b"", b"\0\x03\0\0user\0postgres\0\0").map(|_| session)
    }

    /// Returns the first column of the last row.
    fn query(&mut self, sql: &str) -> io::Result<String> {
        self.exchange(b"Q", format!("{sql}\0").as_bytes())
    }

    fn exchange(&mut self, tag: &[u8], body: &[u8]) -> io::Result<String> {
        let length = u32::try_from(body.len() + 4).unwrap().to_be_bytes();
        self.0.write_all(&[tag, &length, body].concat())?;
        let mut value = String::new();
        loop {
            let mut header = [0; 5];
            self.0.read_exact(&mut header)?;
            let [tag, length @ ..] = header;
            let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
            self.0.read_exact(&mut body)?;
            match tag {
                b'D' => value = String::from_utf8_lossy(&body[6..]).into_owned(),
                b'E' => return Err(io::Error::other(String::from_utf8_lossy(&body).into_owned())),
                b'Z' => return Ok(value),
                _ => {}
            }
        }
    }
}

/// The client's view of the move.
#[derive(Default)]
struct Writes {
    acknowledged: Vec<u64>,
    longest_gap: Duration,
}

/// Adds a row and updates a random one in each transaction, on whichever node accepts it.
fn write(addresses: [&str; 2], rows: u64, count: &AtomicU64, is_done: &AtomicBool) -> Writes {
    let (mut writes, mut session, mut last) = (Writes::default(), None, None::<Instant>);
    for number in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        session = session.or_else(|| addresses.iter().find_map(|it| Session::connect(it).ok()));
        let row = number * 2_654_435_761 % rows + 1;
        let sql = format!(
            "insert into ledger values ({number}); update data set hits = hits + 1 where id = {row}"
        );
        if session.as_mut().is_some_and(|it| it.query(&sql).is_ok()) {
            let gap = last.replace(Instant::now()).map(|before| before.elapsed());
            writes.longest_gap = writes.longest_gap.max(gap.unwrap_or_default());
            writes.acknowledged.push(number);
            count.fetch_add(1, Ordering::Relaxed);
        } else {
            session = None;
        }
        std::thread::park_timeout(WRITE_INTERVAL);
    }
    writes
}

/// Ends the client, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap())
}

#[test]
fn postgresql_moves_under_writes_without_a_lost_row() {
    let Some(archive) = prebuilt("postgres.tar") else { return };
    let Some(lab) = Nodes::start(STEAD, 2, NO_MESH) else { return };
    let server = lab.server();
    for node in &lab.nodes {
        node.ok(&["image", "load", archive.to_str().unwrap()]);
    }
    run_on(&lab, 0, JOB);
    let addresses = [lab.nodes[0].ip.as_str(), lab.nodes[1].ip.as_str()];
    let connect = |address| {
        eventually("the database responds", || server.on(|| Session::connect(address).ok()))
    };
    let rows = setting("STEAD_TEST_MOVE_MB").unwrap_or(4) * ROWS_PER_MB;
    let mut session = connect(addresses[0]);
    let load = format!(
        "create table ledger (id bigint primary key);
         create table data (id int primary key, hits int, body text) with (fillfactor = 95);
         insert into data select id, 0, repeat(md5(id::text), 32) from generate_series(1, {rows}) id"
    );
    for sql in [load.as_str(), "vacuum", "checkpoint"] {
        session.query(sql).unwrap();
    }
    let size = session.query("select pg_size_pretty(pg_database_size('postgres'))").unwrap();
    if let Some(mbit) = setting("STEAD_TEST_MOVE_MBIT") {
        server
            .namespace
            .sh(&format!("tc qdisc add dev lan root tbf rate {mbit}mbit burst 1mb latency 20ms"));
    }

    let (count, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    let await_writes = || {
        let before = count.load(Ordering::Relaxed);
        eventually("the client writes", || {
            (count.load(Ordering::Relaxed) > before + 20).then_some(())
        });
    };
    let writes = std::thread::scope(|scope| {
        let client = scope.spawn(|| server.on(|| write(addresses, rows, &count, &is_done)));
        let stop = Stop(&is_done);
        await_writes();
        server.ok(&["job", "move", "db", &lab.name(1)]);
        await_writes();
        drop(stop);
        client.join().unwrap()
    });

    assert_eq!(node_of(&lab, "db"), 1);
    only_copy(&lab, "pgdata", 1);
    let mut session = connect(addresses[1]);
    let stored = session.query("select string_agg(id::text, ' ' order by id) from ledger").unwrap();
    let stored: Vec<u64> = stored.split(' ').map(|id| id.parse().unwrap()).collect();
    assert!(
        writes.acknowledged.iter().all(|id| stored.binary_search(id).is_ok()),
        "a row was lost"
    );
    let check =
        "select count(*) || ' ' || sum(hits) from data where body = repeat(md5(id::text), 32)";
    assert_eq!(session.query(check).unwrap(), format!("{rows} {}", stored.len()));
    let (ended, gap) = (settled(&lab), writes.longest_gap);
    println!("{size}, {} transactions, longest gap {gap:?}: {ended}", stored.len());
    println!(
        "{}",
        server.log().lines().filter(|it| it.contains("move ")).collect::<Vec<_>>().join("\n")
    );
}
