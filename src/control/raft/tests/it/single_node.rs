//! Tests of a single-server cluster.

use stead_model::Evaluation;
use stead_raft::{ProposeError, Role};
use stead_state::ApplyError;
use stead_testkit::require_root;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn becomes_leader_at_startup_and_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let net = Arc::new(Net::default());
    let server = net.start("a", dir.path(), Bootstrap::Alone).await;
    wait_until_leader(&server).await;
    let id = server.id();
    for n in 0..100 {
        put(&server, &format!("k{}", n % 7), n).await;
    }
    assert_eq!(server.state().index(), 100);
    net.kill(server).await;

    let server = net.start("a", dir.path(), Bootstrap::Alone).await;
    wait_until_leader(&server).await;
    assert_eq!(server.id(), id);
    assert_eq!(server.state().index(), 100);
    assert_eq!(value(&server, "k1"), Some(99));
    assert_eq!(put(&server, "more", 1).await, 101);
    let members = server.members();
    assert_eq!(members.len(), 1);
    assert!(members[0].is_leader && members[0].role == Role::Voter);
    assert_eq!(members[0].member, member("a"));
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_writers_share_a_sync_and_each_has_its_own_index() {
    let dir = tempfile::tempdir().unwrap();
    let net = Arc::new(Net::default());
    let server = net.start("a", dir.path(), Bootstrap::Alone).await;
    wait_until_leader(&server).await;
    let before = server.stats().transactions;
    let writers = (0..64).map(|writer| {
        let server = server.clone();
        async move {
            let mut seen = Vec::new();
            for n in 0..20 {
                seen.push(put(&server, &format!("w{writer}"), n).await);
            }
            seen
        }
    });
    let mut indexes: Vec<Index> = futures::future::join_all(writers).await.concat();
    indexes.sort_unstable();
    assert!(indexes.into_iter().eq(1..=1280), "an index was duplicated or skipped");
    assert!((0..64).all(|writer| value(&server, &format!("w{writer}")) == Some(19)));
    let synced = server.stats().transactions - before;
    assert!(synced < 640, "1280 writes took {synced} syncs");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejection_is_a_reply_and_a_write_wakes_blocking_queries() {
    let server = open(RaftConfig::in_memory()).await.unwrap();
    wait_until_leader(&server).await;
    let absent = Operation::DeleteRow { table: RowTable::SchedulerConfig, key: "x".into() };
    let (_, reply) = server.propose(absent).await.unwrap();
    assert!(matches!(reply, Reply::Refused(ApplyError::NotFound(_))));
    let topics = [stead_state::Topic::Table(stead_state::Table::SchedulerConfig)];
    let waits = server.watch().block(&topics, 1, TIMEOUT, |state| {
        (state.table_index(stead_state::Table::SchedulerConfig), ())
    });
    let (waited, index) = tokio::join!(waits, put(&server, "x", 1));
    assert_eq!(waited.1, index);
    server.shutdown().await;
    let stopped = server.propose(Operation::Noop).await;
    assert!(matches!(stopped, Err(ProposeError::Stopped(_))), "{stopped:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purging_the_log_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let net = Arc::new(Net::default());
    let server = net.start("a", dir.path(), Bootstrap::Alone).await;
    wait_until_leader(&server).await;
    for round in 0..60 {
        let writes = (0..64).map(|n| put(&server, if n % 2 == 0 { "a" } else { "b" }, round));
        futures::future::join_all(writes).await;
    }
    assert!(server.stats().purged_index > 0, "{:?}", server.stats());
    let index = server.state().index();
    net.kill(server).await;
    let server = net.start("a", dir.path(), Bootstrap::Alone).await;
    wait_until_leader(&server).await;
    assert_eq!((server.state().index(), value(&server, "a")), (index, Some(59)));
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_resume_after_a_full_disk() {
    if !require_root() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let flags = nix::mount::MsFlags::empty();
    let size = Some("size=9m");
    nix::mount::mount(Some("tmpfs"), dir.path(), Some("tmpfs"), flags, size).unwrap();
    let net = Arc::new(Net::default());
    let server = net.start("a", dir.path(), Bootstrap::Alone).await;
    wait_until_leader(&server).await;
    put(&server, "before", 1).await;
    // Large writes fill the disk.
    let long = |n: u64| {
        let status_description = "x".repeat(512 * 1024);
        let id = format!("long{n}").into();
        Operation::UpsertEvals(vec![Evaluation { id, status_description, ..Evaluation::default() }])
    };
    let mut written = 0;
    let error = loop {
        match server.propose(long(written)).await {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
        assert!(written < 100, "the disk never filled up");
    };
    assert_eq!(error, ProposeError::NoSpace);
    // Later writes fail immediately, and reads still work.
    let proposal = tokio::time::timeout(Duration::from_millis(500), server.propose(row("late", 1)));
    assert_eq!(proposal.await.unwrap(), Err(ProposeError::NoSpace));
    assert_eq!(value(&server, "before"), Some(1));
    let flags = nix::mount::MsFlags::MS_REMOUNT;
    nix::mount::mount(Some("tmpfs"), dir.path(), Some("tmpfs"), flags, Some("size=64m")).unwrap();
    let again = async {
        while server.propose(row("after", 2)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, again).await.expect("writes succeed again");
    let waited = format!("long{written}").into();
    assert!(server.state().eval(&waited).is_some(), "the blocked write is applied too");
    server.shutdown().await;
    // A clone of the handle may keep the files open briefly.
    nix::mount::umount2(dir.path(), nix::mount::MntFlags::MNT_DETACH).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_server_records_its_new_address() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["old", "new"] {
        let storage = Storage::Directory(dir.path().to_owned());
        let server = open(RaftConfig { storage, member: member(name), ..RaftConfig::in_memory() })
            .await
            .unwrap();
        wait_until_leader(&server).await;
        let mut members = server.follow_members();
        let recorded = members.wait_for(|all| all.iter().any(|it| it.member == member(name)));
        drop(tokio::time::timeout(TIMEOUT, recorded).await.unwrap().unwrap());
        server.shutdown().await;
    }
}
