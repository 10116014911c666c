//! Port reservations, and errors that name the process using a port.

use std::net::{Ipv6Addr, TcpListener, UdpSocket};

use stead_network::{Mode, Network, NetworkConfig, NetworkError, NetworkRequest};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::CancellationToken;

use super::fixture::{Harness, blocking, bridge, inside, port, until};

#[test]
fn a_published_port_cannot_be_bound_by_others_and_is_seen_by_ss() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        network.setup(&bridge("held", vec![port("http", "0.0.0.0", 18080, 80)])).await.unwrap();
        assert!(TcpListener::bind("0.0.0.0:18080").is_err());
        assert!(TcpListener::bind("127.0.0.1:18080").is_err());
        assert!(TcpListener::bind((Ipv6Addr::UNSPECIFIED, 18080)).is_err());
        assert!(UdpSocket::bind("0.0.0.0:18080").is_err());
        let host = harness.host.clone();
        let listening = blocking(move || host.sh("ss -Hltun")).await;
        assert_eq!(listening.matches("*:18080").count(), 2, "{listening}");

        // The port is released when teardown returns, but processes forked by other tests hold
        // copies of the sockets until they exec.
        network.teardown("held").await.unwrap();
        let host = harness.host.clone();
        until("the port is free", move || {
            host.run(|| {
                TcpListener::bind("0.0.0.0:18080").is_ok()
                    && UdpSocket::bind("0.0.0.0:18080").is_ok()
            })
        })
        .await;
    });
}

#[test]
fn port_in_use_error_names_the_process() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        let listener = TcpListener::bind("127.0.0.1:18080").unwrap();
        let request = bridge("refused", vec![port("http", "0.0.0.0", 18080, 80)]);
        let error = network.setup(&request).await.unwrap_err();
        let comm = std::fs::read_to_string("/proc/self/comm").unwrap();
        let owner = format!("in use by {} (pid {}", comm.trim(), std::process::id());
        assert!(error.to_string().contains(&owner), "{error}");
        assert!(error.to_string().starts_with("port `http`: 18080/tcp"), "{error}");
        assert_eq!(error.kind(), ErrorKind::Conflict);

        // The failed setup leaves nothing behind, and succeeds once the port is free.
        assert!(!harness.runtime_dir().join("netns/refused").exists());
        drop(listener);
        network.setup(&request).await.unwrap();
        network.teardown("refused").await.unwrap();
    });
}

#[test]
fn two_allocations_do_not_get_the_same_port() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|_, network| async move {
        network.setup(&bridge("first", vec![port("a", "0.0.0.0", 18080, 0)])).await.unwrap();
        let error = network
            .setup(&bridge("second", vec![port("b", "0.0.0.0", 18080, 0)]))
            .await
            .unwrap_err();
        assert_eq!(error.to_string(), "port `b`: 18080/tcp is taken by alloc first");
        network.teardown("first").await.unwrap();
        network.setup(&bridge("second", vec![port("b", "0.0.0.0", 18080, 0)])).await.unwrap();
        network.teardown("second").await.unwrap();
    });
}

#[test]
fn in_host_mode_a_port_is_checked_but_left_to_the_task() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|_, network| async move {
        let request = |id: &str| NetworkRequest {
            mode: Mode::Host,
            ..bridge(id, vec![port("http", "127.0.0.1", 18080, 0)])
        };
        let status = network.setup(&request("host")).await.unwrap();
        assert_eq!((status.netns, status.address), (None, None));
        let task = TcpListener::bind("127.0.0.1:18080").unwrap();
        network.teardown("host").await.unwrap();
        let error = network.setup(&request("host-2")).await.unwrap_err();
        assert!(matches!(error, NetworkError::PortHeld { .. }), "{error}");
        drop(task);
    });
}

#[test]
fn mode_none_has_a_namespace_with_loopback_only() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|_, network| async move {
        let request = NetworkRequest { mode: Mode::None, ..bridge("none", vec![]) };
        let status = network.setup(&request).await.unwrap();
        let own = inside(&status);
        let links = blocking(move || own.sh("ip -o link; ip -o addr show lo")).await;
        assert_eq!(links.lines().filter(|line| line.contains("link/")).count(), 1, "{links}");
        assert!(links.contains("127.0.0.1/8"), "{links}");
        network.teardown("none").await.unwrap();
    });
}

#[test]
fn host_mode_works_without_root() {
    if nix::unistd::geteuid().is_root() {
        stead_testkit::skip("needs a non-root user");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let config = NetworkConfig::new(directory.path().to_owned());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (network, _) =
            Network::open(config, Vec::new(), &CancellationToken::new()).await.unwrap();
        let ports = vec![port("http", "127.0.0.1", 18080, 0)];
        let request = NetworkRequest { mode: Mode::Host, ..bridge("host", ports.clone()) };
        network.setup(&request).await.unwrap();
        network.teardown("host").await.unwrap();
        let error = network.setup(&bridge("bridge", ports)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Internal);
        network.close().await;
    });
}
