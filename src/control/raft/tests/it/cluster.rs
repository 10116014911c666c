//! Tests of a three-server cluster.

use stead_raft::{MemberChange, ProposeError, Role};

use super::*;

struct TestCluster {
    dir: tempfile::TempDir,
    net: Arc<Net>,
    servers: BTreeMap<u64, RaftHandle>,
}

impl TestCluster {
    /// Starts one server, adds two learners and promotes them in one joint change.
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let net = Arc::new(Net::default());
        let first = net.start("a", dir.path(), Bootstrap::Alone).await;
        wait_until_leader(&first).await;
        let cluster = Operation::SetClusterId("the-cluster".into());
        first.propose(cluster).await.unwrap();
        let mut voters = BTreeSet::from([first.id()]);
        let mut servers = BTreeMap::from([(first.id(), first.clone())]);
        for name in ["b", "c"] {
            let other = net.start(name, dir.path(), Bootstrap::Wait).await;
            first.change_members(MemberChange::TakeIn(other.id(), member(name))).await.unwrap();
            wait_for_index(&other, first.state().index()).await;
            voters.insert(other.id());
            servers.insert(other.id(), other);
        }
        first.change_members(MemberChange::Voters(voters)).await.unwrap();
        Self { dir, net, servers }
    }

    /// Waits for a leader and returns it.
    async fn leader(&self) -> RaftHandle {
        let leads = self.servers.values().map(|server| {
            Box::pin(async move {
                wait_until_leader(server).await;
                server.clone()
            })
        });
        futures::future::select_all(leads).await.0
    }

    fn name_of(&self, id: u64) -> String {
        let any = self.servers.values().next().unwrap();
        any.members().into_iter().find(|m| m.id == id).unwrap().member.name
    }

    async fn kill(&mut self, id: u64) -> String {
        let name = self.name_of(id);
        self.net.kill(self.servers.remove(&id).unwrap()).await;
        name
    }

    async fn restart(&mut self, name: &str) -> RaftHandle {
        let server = self.net.start(name, self.dir.path(), Bootstrap::Wait).await;
        self.servers.insert(server.id(), server.clone());
        server
    }

    async fn stop(self) {
        for server in self.servers.values() {
            server.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_and_comes_back_as_a_follower() {
    let mut cluster = TestCluster::start().await;
    let old = cluster.leader().await;
    let voters = old.members().into_iter().filter(|m| m.role == Role::Voter).count();
    assert_eq!(voters, 3);
    let index = put(&old, "before", 1).await;
    for server in cluster.servers.values() {
        wait_for_index(server, index).await;
        assert_eq!(value(server, "before"), Some(1));
        assert_eq!(server.state().cluster_id(), Some("the-cluster"));
    }
    let id = old.id();
    drop(old);
    let name = cluster.kill(id).await;

    let new = cluster.leader().await;
    assert_ne!(new.id(), id);
    let index = put(&new, "after", 2).await;
    let back = cluster.restart(&name).await;
    wait_for_index(&back, index).await;
    assert_eq!((value(&back, "before"), value(&back, "after")), (Some(1), Some(2)));
    let refused = back.propose(row("x", 1)).await;
    let Err(ProposeError::NotLeader { leader }) = refused else { panic!("{refused:?}") };
    assert!(leader.is_none_or(|leader| leader.id == new.id()));
    assert_eq!(put(&new, "x", 3).await, index + 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leader_does_not_resume_its_term() {
    let mut cluster = TestCluster::start().await;
    let old = cluster.leader().await;
    let (id, term) = (old.id(), old.stats().term);
    drop(old);
    let name = cluster.kill(id).await;
    cluster.restart(&name).await;
    // Only the followers may have its last entries, so their log IDs must not be reused.
    assert!(cluster.leader().await.stats().term > term);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_server_receives_a_snapshot() {
    let mut cluster = TestCluster::start().await;
    let leader = cluster.leader().await;
    let away = *cluster.servers.keys().find(|id| **id != leader.id()).unwrap();
    let name = cluster.kill(away).await;
    for round in 0..60 {
        let writes = (0..64_u64).map(|n| {
            let (leader, key) = (&leader, format!("k{n}"));
            async move { put(leader, &key, round).await }
        });
        futures::future::join_all(writes).await;
    }
    let deadline = stead_sys::clock::monotonic() + TIMEOUT;
    while leader.stats().purged_index < 50 {
        assert!(stead_sys::clock::monotonic() < deadline, "the log is not purged");
        put(&leader, "wait", 1).await;
    }
    let index = put(&leader, "last", 9).await;
    let back = cluster.restart(&name).await;
    wait_for_index(&back, index).await;
    assert_eq!((value(&back, "last"), value(&back, "k63")), (Some(9), Some(59)));
    assert!(back.stats().snapshot_index > 0, "the server caught up from a snapshot");
    let own = back.id();
    drop(back);
    // The installed snapshot survives a restart.
    cluster.kill(own).await;
    let again = cluster.restart(&name).await;
    assert_eq!(value(&again, "k63"), Some(59));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_quorum_reads_work_and_writes_explain_the_failure() {
    let cluster = TestCluster::start().await;
    let leader = cluster.leader().await;
    put(&leader, "k", 1).await;
    for id in cluster.servers.keys().filter(|id| **id != leader.id()) {
        cluster.net.cut.lock().unwrap().insert(*id);
    }
    let refused = leader.propose(row("k", 2)).await;
    let Err(ProposeError::Unavailable { reason }) = refused else { panic!("{refused:?}") };
    assert!(reason.starts_with("2 of 3 voting servers must be reachable"), "{reason}");
    assert_eq!(value(&leader, "k"), Some(1));
    cluster.net.cut.lock().unwrap().clear();
    let deadline = stead_sys::clock::monotonic() + TIMEOUT;
    let leader = loop {
        let leader = cluster.leader().await;
        if leader.propose(row("k", 3)).await.is_ok() {
            break leader;
        }
        assert!(
            stead_sys::clock::monotonic() < deadline,
            "no leader was elected after the partition healed"
        );
    };
    assert_eq!(value(&leader, "k"), Some(3));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_followers_still_commit_and_confirm_the_leader() {
    let cluster = TestCluster::start().await;
    let leader = cluster.leader().await;
    let index = put(&leader, "k", 1).await;
    for server in cluster.servers.values() {
        wait_for_index(server, index).await;
    }
    let term = leader.stats().term;
    // The followers apply the entry just before they respond to its commit.
    tokio::time::sleep(Duration::from_millis(100)).await;
    *cluster.net.delay.lock().unwrap() = Duration::from_millis(4 * quick().heartbeat_ms);
    put(&leader, "k", 2).await;
    let recover = async {
        tokio::time::sleep(Duration::from_millis(2 * quick().election_max_ms)).await;
        *cluster.net.delay.lock().unwrap() = Duration::ZERO;
    };
    assert!(futures::future::join(leader.is_newest(), recover).await.0);
    assert_eq!(leader.stats().term, term);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_on_request() {
    let cluster = TestCluster::start().await;
    let leader = cluster.leader().await;
    let index = put(&leader, "k", 1).await;
    let next = cluster.servers.values().find(|s| s.id() != leader.id()).unwrap();
    wait_for_index(next, index).await;
    leader.transfer_leader(next.id()).await.unwrap();
    wait_until_leader(next).await;
    assert_eq!(put(next, "k", 2).await, index + 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_for_another_server_or_cluster_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let net = Arc::new(Net::default());
    let one = net.start("one", dir.path(), Bootstrap::Alone).await;
    wait_until_leader(&one).await;
    one.propose(Operation::SetClusterId("ours".into())).await.unwrap();
    let call = |to: u64, cluster: &str, format: u32| {
        let vote = json!({ "vote": { "term": 9, "node": 5, "committed": false }, "last": null });
        json!({ "format": format, "cluster": cluster, "from": 5, "to": to, "body": vote })
            .to_string()
    };
    let send = async |body: String| {
        one.handle_rpc(RpcKind::Vote, body.as_bytes()).await.map(drop).map_err(|e| e.to_string())
    };
    let moved = send(call(7, "ours", 1)).await.unwrap_err();
    assert_eq!(moved, format!("raft rpc: addressed to server 7, but this is server {}", one.id()));
    let foreign = send(call(one.id(), "theirs", 1)).await.unwrap_err();
    assert_eq!(foreign, "raft rpc: sent from cluster `theirs`, but this is cluster `ours`");
    let newer = send(call(one.id(), "ours", 2)).await.unwrap_err();
    assert_eq!(newer, "raft rpc: unsupported format 2: expected 1");
    assert_eq!(send("{}".into()).await.unwrap_err(), "raft rpc: malformed message");
    send(call(one.id(), "ours", 1)).await.unwrap();
    one.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn address_update_times_out_on_a_partitioned_leader() {
    let cluster = TestCluster::start().await;
    let leader = cluster.leader().await;
    put(&leader, "k", 1).await;
    cluster.net.cut.lock().unwrap().extend(cluster.servers.keys());
    let result = tokio::time::timeout(
        TIMEOUT,
        leader.change_members(MemberChange::Update(leader.id(), member("moved"))),
    )
    .await;
    assert!(matches!(result, Ok(Err(_))), "{result:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_change_times_out_on_a_partitioned_leader() {
    let cluster = TestCluster::start().await;
    let leader = cluster.leader().await;
    put(&leader, "k", 1).await;
    cluster.net.cut.lock().unwrap().extend(cluster.servers.keys());
    let alone = leader.change_members(MemberChange::Voters([leader.id()].into()));
    let result = tokio::time::timeout(TIMEOUT, alone).await;
    assert!(matches!(result, Ok(Err(_))), "{result:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timing_follows_a_round_trip_above_the_election_timeout() {
    let mut cluster = TestCluster::start().await;
    *cluster.net.delay.lock().unwrap() = Duration::from_millis(quick().election_max_ms + 50);
    let old = cluster.leader().await;
    for _ in 0..3 {
        assert!(old.is_newest().await);
    }
    cluster.kill(old.id()).await;

    let new = cluster.leader().await;
    let term = new.stats().term;
    put(&new, "k", 1).await;
    assert!(new.is_newest().await);
    assert!(cluster.servers.values().all(RaftHandle::is_led));
    assert_eq!(new.stats().term, term);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn multiplier_extends_the_timeouts() {
    let timing = Timing::with_multiplier(Some(5));
    let server = open(RaftConfig { timing, ..RaftConfig::in_memory() }).await.unwrap();
    assert_eq!(server.scaled(Duration::from_secs(1)), Duration::from_secs(5));
    server.shutdown().await;
}
