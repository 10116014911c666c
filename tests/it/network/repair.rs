//! stead's nftables table is restored after external changes, and other tables are untouched.

use stead_testkit::lab::Namespace;

use super::fixture::{CLIENT, HOST, Harness, blocking, bridge, inside, port, until};

/// Returns the number of lines in the `nft` listing of stead's table.
fn rules(host: &Namespace) -> usize {
    host.sh("nft list table inet stead || true").lines().count()
}

#[test]
fn a_flushed_ruleset_is_repaired_within_a_second() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        let status = network
            .setup(&bridge("flush", vec![port("http", "0.0.0.0", 18080, 80)]))
            .await
            .unwrap();
        let _server = inside(&status).serve(80);
        let host = harness.host.clone();
        let line_count = blocking(move || rules(&host)).await;
        for command in [
            "nft flush ruleset",
            "nft delete table inet stead",
            "nft flush chain inet stead prerouting",
        ] {
            let host = harness.host.clone();
            blocking(move || host.sh(command)).await;
            // Do not poll by connecting: a connection opened without the table can break when it is
            // restored.
            let host = harness.host.clone();
            until(command, move || rules(&host) == line_count).await;
            let client = harness.client.clone();
            assert_eq!(blocking(move || client.tcp(HOST, 18080)).await.unwrap(), CLIENT);
        }
        network.teardown("flush").await.unwrap();
    });
}

#[test]
fn tables_of_others_are_left_alone() {
    let Some(harness) = Harness::new() else { return };
    let theirs = "table inet filter { set s { type ipv4_addr; elements = { 192.0.2.7 } }; chain forward { type filter hook forward priority 0; policy accept; ip saddr @s counter drop; }; }
        table ip nat { chain prerouting { type nat hook prerouting priority -100; tcp dport 7 redirect to :8; }; }";
    harness.host.sh(&format!("nft -f - <<'EOF'\n{theirs}\nEOF"));
    let list = |harness: &Harness| {
        harness.host.sh("nft -a list table inet filter; nft -a list table ip nat")
    };
    let before = list(&harness);
    harness.with_network(|_, network| async move {
        network.setup(&bridge("others", vec![port("http", "0.0.0.0", 18080, 80)])).await.unwrap();
        network.teardown("others").await.unwrap();
        network.remove_all().await.unwrap();
    });
    assert_eq!(list(&harness), before);
    assert!(!harness.host.sh("nft list tables").contains("stead"));
}
