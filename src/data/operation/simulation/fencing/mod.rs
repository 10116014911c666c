//! Runs the rules of the fencing lease and the state machine of a failover in virtual time, with
//! drifting clocks, deposed leaders, delayed messages, silent agents, reboots, planned departures
//! and failed disks. `world` stands in for Raft and the watchdog.

mod world;

use std::time::Duration;

use rand::RngExt as _;

use self::world::World;

const ELECTION_TIME: Duration = Duration::from_secs(2);

/// Calls `each` after every tick.
fn run(world: &mut World, seconds: u64, mut each: impl FnMut(&mut World)) {
    let end = world.now + Duration::from_secs(seconds);
    while world.now < end {
        world.tick();
        each(world);
    }
}

/// Returns a world in which the first node runs the job.
fn started(seed: u64) -> World {
    let mut world = World::new(seed);
    run(&mut world, 30 + seed % 7, |_| {});
    assert!(world.nodes[0].is_running, "seed {seed}");
    world
}

fn inject_fault(world: &mut World) {
    let end = world.now + Duration::from_secs(world.rng.random_range(0..60));
    let (node, rate) = (world.rng.random_range(0..2_usize), world.rng.random_range(90..=110));
    match world.rng.random_range(0..10) {
        0 | 1 => world.nodes[node].silent_until = end,
        2 => world.nodes[node].reboot(),
        3 => world.elect(Duration::ZERO),
        4 => world.no_quorum_until = end,
        5 => world.request_failover(),
        6 => world.nodes[node].clock.rate = rate,
        7 => world.depart(node, end.saturating_sub(world.now)),
        8 => world.nodes[node].broken_until = end,
        _ => world.servers[world.rng.random_range(0..3_usize)].clock.rate = rate,
    }
}

#[test]
fn no_faults_give_two_writers_or_keep_the_job_down() {
    let mut failovers = 0;
    for seed in 0..1000 {
        let world = &mut started(seed);
        world.fault_rate = [0.0, 0.02, 0.2][world.rng.random_range(0..3)];
        run(world, 300, |world| {
            assert!(!world.has_stale_writer(), "seed {seed} at {:?}", world.now);
            if world.rng.random_bool(0.02) {
                inject_fault(world);
            }
        });
        world.fault_rate = 0.0;
        run(world, 180, |world| assert!(!world.has_stale_writer(), "seed {seed}"));
        assert_eq!(world.state.failover, None, "seed {seed}");
        assert!(world.nodes[world.state.alloc % 2].is_running, "seed {seed}");
        failovers += world.state.alloc;
    }
    assert!(failovers > 500, "only {failovers} failovers");
}

#[test]
fn a_node_that_is_lost_with_the_leader_is_replaced_within_forty_seconds() {
    for seed in 0..200 {
        let world = &mut started(seed);
        world.nodes[0].silent_until = Duration::MAX;
        world.elect(ELECTION_TIME);
        run(world, 40, |world| assert!(!world.has_stale_writer(), "seed {seed}"));
        assert!(world.nodes[1].is_running, "seed {seed}");
        run(world, 60, |world| assert_eq!(world.state.alloc, 1, "seed {seed}"));
    }
}

#[test]
fn an_agent_restart_and_an_election_stop_nothing() {
    for seed in 0..200 {
        let world = &mut started(seed);
        let keeps_running = |world: &mut World| assert!(world.nodes[0].is_running, "seed {seed}");
        world.nodes[0].silent_until = world.now + Duration::from_secs(8);
        run(world, 8, keeps_running);
        world.elect(ELECTION_TIME);
        run(world, 60, keeps_running);
    }
}

#[test]
fn planned_departures_lose_no_write() {
    let mut handovers = 0;
    for seed in 0..200 {
        let world = &mut started(seed);
        for _ in 0..5 {
            for _ in 0..2 {
                let (node, away) = (world.rng.random_range(0..2), world.rng.random_range(1..80));
                world.depart(node, Duration::from_secs(away));
            }
            run(world, seed % 5, |_| {});
            world.elect(ELECTION_TIME);
            run(world, 120, |world| assert!(!world.has_stale_writer(), "seed {seed}"));
            assert!(world.nodes[world.state.alloc % 2].is_running, "seed {seed}");
        }
        assert_eq!(world.state.losses, 0, "seed {seed}");
        handovers += world.state.alloc;
    }
    assert!(handovers > 200, "only {handovers} handovers");
}

#[test]
fn a_stopped_node_is_waited_for_up_to_the_limit() {
    let world = &mut started(0);
    world.depart(1, Duration::from_secs(10));
    world.depart(0, Duration::from_hours(1));
    run(world, 100, |world| assert_eq!(world.state.failover, None));
    run(world, 50, |world| assert!(!world.has_stale_writer()));
    assert!(world.nodes[1].is_running);
}

#[test]
fn a_failed_disk_stops_the_job_at_once_and_fails_it_over() {
    for seed in 0..200 {
        let world = &mut started(seed);
        world.nodes[0].broken_until = Duration::MAX;
        run(world, 2, |_| {});
        run(world, 38, |world| assert!(!world.nodes[0].is_running, "seed {seed}"));
        assert!(world.nodes[1].is_running, "seed {seed}");
    }
}

#[test]
fn a_lost_quorum_stops_the_job_but_causes_no_failover() {
    for seed in 0..200 {
        let world = &mut started(seed);
        world.no_quorum_until = world.now + Duration::from_secs(50);
        world.nodes[0].silent_until = world.now + Duration::from_secs(55);
        run(world, 50, |_| {});
        assert!(!world.nodes[0].is_running, "seed {seed}");
        run(world, 60, |world| assert_eq!(world.state.failover, None, "seed {seed}"));
        assert!(world.nodes[0].is_running, "seed {seed}");
    }
}

#[test]
fn an_intermittent_quorum_only_delays_a_failover() {
    let world = &mut started(0);
    world.nodes[0].silent_until = Duration::MAX;
    for _ in 0..5 {
        world.no_quorum_until = world.now + Duration::from_secs(8);
        run(world, 20, |world| assert!(!world.has_stale_writer()));
    }
    assert!(world.nodes[1].is_running);
}

#[test]
fn the_simulation_detects_a_drift_beyond_the_margin() {
    let world = &mut started(0);
    (world.nodes[0].clock.rate, world.nodes[0].silent_until) = (40, Duration::MAX);
    run(world, 38, |_| {});
    assert!(world.has_stale_writer());
}
