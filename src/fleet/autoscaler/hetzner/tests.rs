use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use stead_model::Nanos;

use super::*;
use crate::nodes::Selector;

const JOIN: Join<'_> = Join { address: "10.0.0.1:4647", token: "TOKEN", region: "global" };

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn parse(pairs: &[(&str, &str)]) -> Result<Target, String> {
    let mut config = map(&[("hcloud_group_id", "Web_1"), ("hcloud_server_type", "cx23")]);
    config.extend(map(pairs));
    Target::parse(&config)
}

#[test]
fn keys_of_the_community_plugin_are_read() {
    let target = parse(&[
        ("node_class", "app"),
        ("node_drain_deadline", "5m"),
        ("node_purge", "true"),
        ("node_selector_strategy", "newest_create_index"),
        ("node_filter_ignore_drain", "true"),
        ("hcloud_datacenter", "hel1-dc2"),
        ("hcloud_networks", "12, lan,"),
        ("hcloud_public_net_enable_ipv4", "false"),
        ("hcloud_labels", "role=app, example.com/lb=web"),
        ("hcloud_user_data", "I2Nsb3Vk\nLWNvbmZpZwo="),
        ("hcloud_b64_user_data_encoded", "true"),
    ])
    .unwrap();
    let template = &target.template;
    assert_eq!(template.location.as_deref(), Some("hel1"));
    assert_eq!(template.networks, ["12", "lan"]);
    assert_eq!(template.labels, map(&[("role", "app"), ("example.com/lb", "web")]));
    assert_eq!(template.user_data, "#cloud-config\n");
    assert!(!template.has_ipv4 && !template.has_ipv6);
    assert_eq!(target.selector, Selector::NewestCreateIndex);
    assert_eq!((target.removal.deadline, target.removal.purges), (Nanos::from_secs(300), true));
    assert_eq!(target.ignored, ["node_filter_ignore_drain"]);
    assert_eq!(target.server_name(u64::MAX - 1), "web-1-fffffffffe");
    assert!(!format!("{target:?}").contains("cloud-config"));
}

#[test]
fn invalid_values_name_their_key() {
    let long = "x".repeat(40_000);
    for (key, value) in [
        ("hcloud_group_id", "a,b"),
        ("hcloud_group_id", ""),
        ("hcloud_server_type", " "),
        ("hcloud_labels", "role"),
        ("hcloud_labels", "stead-cluster=other"),
        ("hcloud_user_data", long.as_str()),
        ("hcloud_image", long.as_str()),
        ("node_purge", "yes"),
        ("node_drain_deadline", "-1s"),
        ("node_selector_strategy", "random"),
        ("stead_join_timeout", "2h"),
        ("stead_join_timeout", "0s"),
        ("stead_replace_after", "soon"),
        ("stead_join_address", "http://a"),
        ("stead_binary_url", "https://example.com/stead"),
    ] {
        let error = parse(&[(key, value)]).unwrap_err();
        assert!(error.contains(key) && error.len() < 300, "{key}: {error}");
    }
}

#[test]
fn access_needs_one_token_and_never_shows_it() {
    let access = Access::parse(&map(&[("hcloud_token", "SECRET")])).unwrap();
    assert!(!format!("{access:?}").contains("SECRET"));
    assert_eq!(access.group_label, "group-id");
    for pairs in [
        &[][..],
        &[("hcloud_token", "SECRET"), ("hcloud_token_file", "/a")],
        &[("hcloud_token", "SECRET"), ("hcloud_endpoint", "SECRET")],
        &[("hcloud_token", "SECRET"), ("hcloud_group_id_label_selector", "stead-server")],
    ] {
        assert!(!Access::parse(&map(pairs)).unwrap_err().contains("SECRET"));
    }
}

#[test]
fn user_data_adds_the_join_script_to_the_operators() {
    let build =
        |pairs: &[(&str, &str)]| user_data(&parse(pairs).unwrap().template, "a", Some(JOIN));
    let alone = build(&[]).unwrap();
    assert!(alone.starts_with("#!/bin/sh\n") && alone.ends_with("-join '10.0.0.1:4647'\n"));
    let own = "#cloud-config\n# --stead-part-0\n";
    let both = build(&[("hcloud_user_data", own)]).unwrap();
    assert!(both.contains(own) && both.contains(&alone) && both.ends_with("--stead-part-1--\n"));
    assert!(build(&[("hcloud_user_data", "#!/bin/sh\necho é")]).unwrap().is_ascii());
    assert_eq!(build(&[("hcloud_user_data", own), ("stead_join", "false")]).unwrap(), own);
    let error = build(&[("hcloud_user_data", &"x".repeat(32_700))]).unwrap_err();
    assert!(error.contains("shorten hcloud_user_data"), "{error}");
}

#[test]
fn values_stay_data_in_the_join_script() {
    let class = "a'; echo $HOME `id` \\n \"b\"";
    let script = user_data(&parse(&[("node_class", class)]).unwrap().template, "a", Some(JOIN));
    let script = script.unwrap();
    let line = script.lines().find_map(|line| line.strip_suffix(">/etc/stead/autoscaler.json"));
    let output = stead_sys::command::command("sh").args(["-c", line.unwrap()]).output().unwrap();
    let config: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(config, json!({"name": "a", "region": "global", "client": {"node_class": class}}));
}

#[test]
fn a_file_of_user_data_is_decoded_only_on_request() {
    let (encoded, plain) = ("I2Nsb3Vk\nLWNvbmZpZwo=\n", "#cloud-config\n");
    let config = map(&[("hcloud_b64_user_data_encoded", "true")]);
    assert_eq!(Target::decode_file(&config, encoded.to_owned()), plain);
    assert_eq!(Target::decode_file(&config, plain.to_owned()), plain);
    assert_eq!(Target::decode_file(&map(&[]), encoded.to_owned()), encoded);
}

#[test]
fn dead_servers_are_replaced_only_on_request() {
    assert!(Target::replace_after(&map(&[])).unwrap().is_zero());
    let config = map(&[("stead_replace_after", "5m")]);
    assert_eq!(Target::replace_after(&config).unwrap().as_secs(), 300);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_value_panics(text in "\\PC{0,40}") {
        fuzz(&text);
    }

    #[test]
    fn names_are_host_names_and_label_values(
        id in "[A-Za-z0-9][-_.A-Za-z0-9]{0,61}[A-Za-z0-9]",
        random: u64,
    ) {
        let name = parse(&[("hcloud_group_id", &id)]).unwrap().server_name(random);
        prop_assert!(labels::is_label_value(&name) && !name.contains(['.', '_']));
    }
}
