//! Teardown removes everything that setup created. Also prints the time that each takes.

use stead_sys::clock;

use super::fixture::{Harness, blocking, bridge, elapsed_ms, inside, port, until};

/// Returns a snapshot of all host state that a setup can change.
fn host_snapshot(harness: &Harness) -> String {
    let sysctls = "for k in ip_forward conf/all/route_localnet; do cat /proc/sys/net/ipv4/$k; done
        for k in all/forwarding uplink/accept_ra default/accept_ra; do cat /proc/sys/net/ipv6/conf/$k; done";
    let netns = harness.runtime_dir().join("netns");
    let files = netns.read_dir().map_or(0, Iterator::count);
    format!(
        "{files} {}",
        harness
            .host
            .sh(&format!("ip -o link | cut -d: -f2; nft list ruleset; ss -Hltun; {sysctls}"))
    )
}

#[test]
fn nothing_is_left_and_settings_are_as_before() {
    let Some(harness) = Harness::new() else { return };
    let before = host_snapshot(&harness);
    harness.with_network(|harness, network| async move {
        let ports = vec![port("a", "0.0.0.0", 18080, 80), port("b", "127.0.0.1", 18081, 81)];
        let status = network.setup(&bridge("gone", ports)).await.unwrap();
        let during = {
            let harness = harness.clone();
            blocking(move || host_snapshot(&harness)).await
        };
        assert!(during.contains("stead0") && during.contains("18080"), "{during}");
        network.teardown("gone").await.unwrap();
        assert!(!status.netns.unwrap().exists());
        // Teardown is idempotent and accepts unknown allocations.
        network.teardown("gone").await.unwrap();
        network.teardown("never-was").await.unwrap();
        network.teardown("../../etc/passwd").await.unwrap();
        let host = harness.host.clone();
        until("the kernel removes the link", move || !host.sh("ip -o link").contains("vsgone"))
            .await;
        network.remove_all().await.unwrap();
    });
    assert_eq!(host_snapshot(&harness), before);
}

#[test]
fn a_failed_setup_leaves_nothing() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        // A link that has the bridge's name but is not a bridge must not be replaced.
        let host = harness.host.clone();
        blocking(move || host.sh("ip link add stead0 type veth peer name other")).await;
        let request = bridge("undone", vec![port("http", "0.0.0.0", 18080, 80)]);
        let error = network.setup(&request).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "link `stead0` is not a bridge; hint: set a different `bridge_network_name`"
        );
        drop(std::net::TcpListener::bind("0.0.0.0:18080").unwrap());
        assert!(!harness.runtime_dir().join("netns/undone").exists());
        let host = harness.host.clone();
        blocking(move || host.sh("ip link del stead0")).await;
        let status = network.setup(&request).await.unwrap();
        assert_eq!(status.address.unwrap().to_string(), "172.26.64.2");
        network.teardown("undone").await.unwrap();
    });
}

#[test]
fn overlapping_subnet_error_names_the_link() {
    let Some(harness) = Harness::new() else { return };
    harness.host.sh("ip addr add 172.26.70.1/24 dev uplink");
    harness.with_network(|_, network| async move {
        let error = network.setup(&bridge("overlap", vec![])).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "subnet 172.26.64.0/20 overlaps address 172.26.70.1 on link `uplink`; hint: set a \
             different `bridge_network_subnet`"
        );
    });
}

#[test]
fn remove_all_fails_while_an_allocation_has_a_network() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|_, network| async move {
        network.setup(&bridge("running", vec![])).await.unwrap();
        assert!(network.remove_all().await.is_err());
        network.teardown("running").await.unwrap();
        network.remove_all().await.unwrap();
    });
}

#[test]
fn fifty_setups_and_teardowns_are_fast_and_leave_nothing() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        network.setup(&bridge("warm", vec![])).await.unwrap();
        let (mut up, mut down) = (Vec::new(), Vec::new());
        for number in 0..50_u16 {
            let id = format!("speed-{number}");
            let start = clock::monotonic();
            network
                .setup(&bridge(&id, vec![port("http", "0.0.0.0", 20000 + number, 80)]))
                .await
                .unwrap();
            up.push(elapsed_ms(start));
            let start = clock::monotonic();
            network.teardown(&id).await.unwrap();
            down.push(elapsed_ms(start));
        }
        for (label, times) in [("setup", &mut up), ("teardown", &mut down)] {
            times.sort_by(f64::total_cmp);
            println!("{label}: p50 {:.2} ms, p95 {:.2} ms", times[25], times[47]);
        }
        network.teardown("warm").await.unwrap();
        let host = harness.host.clone();
        until("the kernel removes the links", move || !host.sh("ip -o link").contains(" vs")).await;
        let host = harness.host.clone();
        let table = blocking(move || host.sh("nft list table inet stead")).await;
        // Only the elements that redirect task DNS remain.
        let left = |label: &str| table.matches(label).count();
        assert_eq!(left("elements = {"), left("elements = { 172.26.64.1 . 53 :"), "{table}");
    });
}

#[test]
fn links_use_the_mtu_of_the_default_route() {
    let Some(harness) = Harness::new() else { return };
    harness.host.sh("ip link set uplink mtu 1400");
    harness.with_network(|harness, network| async move {
        for id in ["mtu-a", "mtu-b"] {
            let status = network.setup(&bridge(id, vec![])).await.unwrap();
            let own = inside(&status);
            let link = blocking(move || own.sh("ip link show eth0")).await;
            assert!(link.contains("mtu 1400"), "{id}: {link}");
            network.teardown(id).await.unwrap();
            let host = harness.host.clone();
            until("the kernel removes the link", move || !host.sh("ip -o link").contains(" vs"))
                .await;
        }
        network.remove_all().await.unwrap();
    });
}
