//! Tests of a three-server cluster.

use stead_raft::{MemberChange, ProposeError, Role};

use super::*;

struct Three {
    dir: tempfile::TempDir,
    net: Arc<Net>,
    servers: BTreeMap<u64, RaftHandle>,
}

impl Three {
    /// Starts one server, adds two learners and promotes them in one joint change.
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let net = Arc::new(Net::default());
        let first = net.start("a", dir.path(), Bootstrap::Alone).await;
        lead(&first).await;
        let cluster = Intent::SetClusterId("the-cluster".into());
        first.propose(cluster).await.unwrap();
        let mut voters = BTreeSet::from([first.id()]);
        let mut servers = BTreeMap::from([(first.id(), first.clone())]);
        for name in ["b", "c"] {
            let other = net.start(name, dir.path(), Bootstrap::Wait).await;
            first.change_members(MemberChange::TakeIn(other.id(), member(name))).await.unwrap();
            reaches(&other, first.state().index()).await;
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
                lead(server).await;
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
    let mut three = Three::start().await;
    let old = three.leader().await;
    let voters = old.members().into_iter().filter(|m| m.role == Role::Voter).count();
    assert_eq!(voters, 3);
    let index = put(&old, "before", 1).await;
    for server in three.servers.values() {
        reaches(server, index).await;
        assert_eq!(value(server, "before"), Some(1));
        assert_eq!(server.state().cluster_id(), Some("the-cluster"));
    }
    let id = old.id();
    drop(old);
    let name = three.kill(id).await;

    let new = three.leader().await;
    assert_ne!(new.id(), id);
    let index = put(&new, "after", 2).await;
    let back = three.restart(&name).await;
    reaches(&back, index).await;
    assert_eq!((value(&back, "before"), value(&back, "after")), (Some(1), Some(2)));
    let refused = back.propose(row("x", 1)).await;
    let Err(ProposeError::NotLeader { leader }) = refused else { panic!("{refused:?}") };
    assert!(leader.is_none_or(|leader| leader.id == new.id()));
    assert_eq!(put(&new, "x", 3).await, index + 1);
    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_was_killed_does_not_go_on_in_its_term() {
    let mut three = Three::start().await;
    let old = three.leader().await;
    let (id, term) = (old.id(), old.stats().term);
    drop(old);
    let name = three.kill(id).await;
    three.restart(&name).await;
    // Only the followers may have its last entries, so their log IDs must not be reused.
    assert!(three.leader().await.stats().term > term);
    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_was_away_for_long_gets_a_snapshot() {
    let mut three = Three::start().await;
    let leader = three.leader().await;
    let away = *three.servers.keys().find(|id| **id != leader.id()).unwrap();
    let name = three.kill(away).await;
    for round in 0..60 {
        let writes = (0..64_u64).map(|n| {
            let (leader, key) = (&leader, format!("k{n}"));
            async move { put(leader, &key, round).await }
        });
        futures::future::join_all(writes).await;
    }
    let deadline = stead_sys::clock::monotonic() + LONG;
    while leader.stats().purged_index < 50 {
        assert!(stead_sys::clock::monotonic() < deadline, "the log is not purged");
        put(&leader, "wait", 1).await;
    }
    let index = put(&leader, "last", 9).await;
    let back = three.restart(&name).await;
    reaches(&back, index).await;
    assert_eq!((value(&back, "last"), value(&back, "k63")), (Some(9), Some(59)));
    assert!(back.stats().snapshot_index > 0, "the server caught up from a snapshot");
    let own = back.id();
    drop(back);
    // The installed snapshot survives a restart.
    three.kill(own).await;
    let again = three.restart(&name).await;
    assert_eq!(value(&again, "k63"), Some(59));
    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_reads_go_on_and_writes_say_why() {
    let three = Three::start().await;
    let leader = three.leader().await;
    put(&leader, "k", 1).await;
    for id in three.servers.keys().filter(|id| **id != leader.id()) {
        three.net.cut.lock().unwrap().insert(*id);
    }
    let refused = leader.propose(row("k", 2)).await;
    let Err(ProposeError::Unavailable { reason }) = refused else { panic!("{refused:?}") };
    assert!(reason.starts_with("2 of 3 voting servers must be reachable"), "{reason}");
    assert_eq!(value(&leader, "k"), Some(1));
    three.net.cut.lock().unwrap().clear();
    let deadline = stead_sys::clock::monotonic() + LONG;
    let leader = loop {
        let leader = three.leader().await;
        if leader.propose(row("k", 3)).await.is_ok() {
            break leader;
        }
        assert!(stead_sys::clock::monotonic() < deadline, "no leader was elected after the partition healed");
    };
    assert_eq!(value(&leader, "k"), Some(3));
    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_when_asked() {
    let three = Three::start().await;
    let leader = three.leader().await;
    let index = put(&leader, "k", 1).await;
    let next = three.servers.values().find(|s| s.id() != leader.id()).unwrap();
    reaches(next, index).await;
    leader.transfer_leader(next.id()).await.unwrap();
    lead(next).await;
    assert_eq!(put(next, "k", 2).await, index + 1);
    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_for_another_server_or_cluster_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let net = Arc::new(Net::default());
    let one = net.start("one", dir.path(), Bootstrap::Alone).await;
    lead(&one).await;
    one.propose(Intent::SetClusterId("ours".into())).await.unwrap();
    let call = |to: u64, cluster: &str, format: u32| {
        let vote = json!({ "vote": { "term": 9, "node": 5, "committed": false }, "last": null });
        json!({ "format": format, "cluster": cluster, "from": 5, "to": to, "body": vote })
            .to_string()
    };
    let ask = async |body: String| {
        one.handle_rpc(RpcKind::Vote, body.as_bytes()).await.map(drop).map_err(|e| e.to_string())
    };
    let moved = ask(call(7, "ours", 1)).await.unwrap_err();
    assert_eq!(moved, format!("raft rpc: addressed to server 7, but this is server {}", one.id()));
    let foreign = ask(call(one.id(), "theirs", 1)).await.unwrap_err();
    assert_eq!(foreign, "raft rpc: sent from cluster `theirs`, but this is cluster `ours`");
    let newer = ask(call(one.id(), "ours", 2)).await.unwrap_err();
    assert_eq!(newer, "raft rpc: unsupported format 2: expected 1");
    assert_eq!(ask("{}".into()).await.unwrap_err(), "raft rpc: malformed message");
    ask(call(one.id(), "ours", 1)).await.unwrap();
    one.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_gives_up_telling_its_new_address() {
    let three = Three::start().await;
    let leader = three.leader().await;
    put(&leader, "k", 1).await;
    three.net.cut.lock().unwrap().extend(three.servers.keys());
    let told = tokio::time::timeout(
        LONG,
        leader.change_members(MemberChange::Update(leader.id(), member("moved"))),
    )
    .await;
    assert!(matches!(told, Ok(Err(_))), "{told:?}");
    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_does_not_wait_for_ever_for_other_voters() {
    let three = Three::start().await;
    let leader = three.leader().await;
    put(&leader, "k", 1).await;
    three.net.cut.lock().unwrap().extend(three.servers.keys());
    let alone = leader.change_members(MemberChange::Voters([leader.id()].into()));
    let told = tokio::time::timeout(LONG, alone).await;
    assert!(matches!(told, Ok(Err(_))), "{told:?}");
    three.stop().await;
}
