//! Schema of the agent configuration: every setting under Nomad's name, with its type and level of
//! support. Pure: no I/O, clock or randomness.

/// Type of a setting's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Bool,
    Int,
    Text,
    /// A string such as `30s`, or a number of seconds.
    Duration,
    /// A list of strings.
    List,
    /// Any value.
    Any,
}

/// Level of support for a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    /// Implemented.
    Supported,
    /// Not implemented; accepted with a warning.
    Unimplemented,
    /// Irrelevant to stead; accepted silently.
    Ignored,
}

use Kind::{Any, Bool, Duration, Int, List, Text};
use Support::{Ignored, Supported, Unimplemented};

/// Space-separated paths by type and support. `*` matches one name (a block label or map key), and
/// `**` everything below.
const TABLE: &[(Kind, Support, &str)] = &[
    // Top level
    (
        Text,
        Supported,
        "region datacenter name data_dir bind_addr log_level addresses.http advertise.http",
    ),
    (Bool, Supported, "log_json safe_defaults"),
    (Int, Supported, "ports.http ports.rpc"),
    (Text, Supported, "addresses.rpc advertise.rpc"),
    (Int, Ignored, "ports.serf"),
    (Text, Ignored, "addresses.serf advertise.serf plugin_dir license_path"),
    (Bool, Ignored, "disable_update_check disable_anonymous_signature"),
    (Bool, Supported, "leave_on_interrupt leave_on_terminate enable_debug enable_syslog"),
    (Text, Supported, "log_file syslog_facility http_api_response_headers.*"),
    (Bool, Unimplemented, "log_include_location"),
    // 0.1.0 accepted values of any type here.
    (
        Any,
        Supported,
        "log_rotate_duration log_rotate_bytes log_rotate_max_files tls.tls_min_version \
         server.job_tracked_versions client.chroot_env.** client.drain_on_shutdown.** \
         client.gc_interval client.gc_parallel_destroys client.gc_inode_usage_threshold",
    ),
    (Any, Ignored, "eventlog.** sentinel.** audit.** reporting.**"),
    (Any, Unimplemented, "limits.** rpc.**"),
    (Bool, Supported, "tls.rpc tls.http tls.verify_https_client"),
    (Text, Supported, "tls.ca_file tls.cert_file tls.key_file"),
    (Bool, Unimplemented, "tls.rpc_upgrade_mode"),
    (Bool, Ignored, "tls.tls_prefer_server_cipher_suites"),
    // The server name is always verified.
    (Bool, Ignored, "tls.verify_server_hostname"),
    // Server
    (Bool, Supported, "server.enabled"),
    (
        Int,
        Supported,
        "server.bootstrap_expect server.num_schedulers server.max_heartbeats_per_second",
    ),
    (List, Unimplemented, "server.enabled_schedulers"),
    (
        Duration,
        Supported,
        "server.heartbeat_grace server.min_heartbeat_ttl server.failover_heartbeat_ttl",
    ),
    (Duration, Supported, "server.acl_token_gc_threshold"),
    (
        Duration,
        Supported,
        "server.node_gc_threshold server.job_gc_threshold server.eval_gc_threshold",
    ),
    (
        Duration,
        Supported,
        "server.batch_eval_gc_threshold server.deployment_gc_threshold server.job_gc_interval",
    ),
    (Duration, Supported, "server.root_key_rotation_threshold server.root_key_gc_threshold"),
    (Int, Supported, "server.job_default_priority server.job_max_priority server.job_max_count"),
    (Text, Supported, "server.default_scheduler_config.scheduler_algorithm"),
    (
        Bool,
        Supported,
        "server.default_scheduler_config.memory_oversubscription_enabled \
         server.default_scheduler_config.reject_job_registration \
         server.default_scheduler_config.pause_eval_broker \
         server.default_scheduler_config.preemption_config.system_scheduler_enabled \
         server.default_scheduler_config.preemption_config.sysbatch_scheduler_enabled \
         server.default_scheduler_config.preemption_config.batch_scheduler_enabled \
         server.default_scheduler_config.preemption_config.service_scheduler_enabled",
    ),
    // The scheduler always checks all nodes.
    (Any, Ignored, "server.default_scheduler_config.node_limit_for_feasibility_checks"),
    (Any, Unimplemented, "server.data_dir"),
    (Any, Supported, "server.raft_multiplier"),
    (List, Supported, "server.server_join.retry_join server.server_join.start_join"),
    (List, Supported, "server.retry_join server.start_join"),
    // A server retries until it has joined a cluster.
    (Any, Ignored, "server.server_join.retry_max server.server_join.retry_interval"),
    (Any, Ignored, "server.retry_max server.retry_interval"),
    (Any, Unimplemented, "server.plan_rejection_tracker.** server.job_max_source_size"),
    (Any, Supported, "server.search.**"),
    (Text, Supported, "server.oidc_issuer"),
    // 0.1.0 accepted values of any type here.
    (Any, Supported, "server.authoritative_region acl.replication_token"),
    (Any, Unimplemented, "server.deploy_query_rate_limit"),
    (Any, Unimplemented, "server.enable_event_broker server.event_buffer_size"),
    // Root keys are collected by the regular GC run.
    (Any, Ignored, "server.root_key_gc_interval"),
    (
        Any,
        Unimplemented,
        "server.csi_volume_claim_gc_interval server.csi_volume_claim_gc_threshold server.csi_plugin_gc_threshold",
    ),
    (Any, Unimplemented, "server.client_introduction.** server.raft_snapshot_threshold"),
    (Any, Unimplemented, "server.raft_snapshot_interval server.raft_trailing_logs server.encrypt"),
    (
        Any,
        Ignored,
        "server.protocol_version server.raft_protocol server.plan_apply_pipeline server.rejoin_after_leave",
    ),
    (
        Any,
        Ignored,
        "server.start_timeout server.raft_logstore.** server.raft_boltdb.** server.non_voting_server",
    ),
    (
        Any,
        Ignored,
        "server.redundancy_zone server.upgrade_version server.license_path server.non_production",
    ),
    // Client
    (Bool, Supported, "client.enabled"),
    (
        Text,
        Supported,
        "client.node_pool client.node_class client.state_dir client.alloc_dir client.network_interface",
    ),
    (Text, Supported, "client.meta.* client.options.* client.cgroup_parent"),
    (List, Supported, "client.servers client.server_join.retry_join client.server_join.start_join"),
    // A client retries forever, with backoff.
    (Any, Ignored, "client.server_join.retry_max client.server_join.retry_interval"),
    (
        Int,
        Supported,
        "client.cpu_total_compute client.memory_total_mb client.disk_total_mb client.disk_free_mb",
    ),
    (Int, Supported, "client.min_dynamic_port client.max_dynamic_port client.gc_max_allocs"),
    (Int, Supported, "client.reserved.cpu client.reserved.memory client.reserved.disk"),
    (Text, Supported, "client.reserved.reserved_ports client.reserved.cores"),
    (Duration, Supported, "client.max_kill_timeout"),
    (
        Text,
        Supported,
        "client.bridge_network_name client.bridge_network_subnet client.bridge_network_subnet_ipv6",
    ),
    (List, Supported, "client.insecure_registries"),
    (Text, Supported, "client.device_root"),
    (List, Supported, "client.cdi_spec_dirs"),
    (Bool, Supported, "client.dns.enabled client.list_unhealthy_services"),
    (Bool, Supported, "client.bind_wildcard_default_host_network"),
    (Any, Supported, "client.public_ports"),
    (Bool, Supported, "client.filter_undeclared_ports"),
    (Text, Supported, "client.dns.domain"),
    (Int, Supported, "client.dns.port"),
    (Bool, Supported, "client.docker_api.enabled"),
    (List, Supported, "client.docker_api.node_wide_namespaces"),
    (Bool, Supported, "client.usage_history.enabled"),
    (Duration, Supported, "client.usage_history.interval"),
    (
        Text,
        Supported,
        "client.host_network.*.cidr client.host_network.*.interface client.host_network.*.reserved_ports",
    ),
    (Text, Supported, "client.host_volumes_dir client.host_volume_plugin_dir"),
    (Duration, Supported, "client.host_volume_plugin_timeout"),
    (Bool, Supported, "client.gc_volumes_on_node_gc"),
    (Text, Supported, "client.host_volume.*.path"),
    (Bool, Supported, "client.host_volume.*.read_only client.host_volume.*.shared"),
    (Text, Unimplemented, "client.reservable_cores client.preferred_address_family"),
    (Bool, Unimplemented, "client.default_ineligible"),
    (Bool, Supported, "client.disable_remote_exec client.nomad_service_discovery"),
    (Int, Supported, "client.node_max_allocs client.gc_disk_usage_threshold"),
    (List, Supported, "client.template.function_denylist"),
    (
        Any,
        Supported,
        "client.template.disable_file_sandbox client.template.use_client_consul_token",
    ),
    (Any, Supported, "client.template.max_stale client.template.block_query_wait"),
    (Any, Supported, "client.template.wait.min client.template.wait.max"),
    (Any, Supported, "client.template.wait_bounds.min client.template.wait_bounds.max"),
    (Any, Supported, "client.template.consul_retry.attempts client.template.consul_retry.backoff"),
    (Any, Supported, "client.template.consul_retry.max_backoff"),
    (Any, Supported, "client.template.vault_retry.attempts client.template.vault_retry.backoff"),
    (Any, Supported, "client.template.vault_retry.max_backoff"),
    (Any, Supported, "client.template.vault_default_lease_duration"),
    (Any, Supported, "client.template.nomad_retry.attempts client.template.nomad_retry.backoff"),
    (Any, Supported, "client.template.nomad_retry.max_backoff"),
    (Duration, Supported, "client.artifact.http_read_timeout"),
    (Text, Supported, "client.artifact.http_max_size client.artifact.decompression_size_limit"),
    (Int, Supported, "client.artifact.decompression_file_count_limit"),
    // stead extensions.
    (Text, Supported, "client.registry_proxy client.registry_no_proxy"),
    (List, Supported, "client.registry_ca_files client.registry_mirrors"),
    (Text, Supported, "client.cni_path client.cni_config_dir"),
    (Duration, Supported, "client.cni_timeout"),
    (
        Any,
        Unimplemented,
        "client.template.** client.artifact.** client.users.** client.alloc_mounts_dir",
    ),
    (Any, Unimplemented, "client.common_plugin_dir"),
    (
        Any,
        Ignored,
        "client.no_host_uuid client.network_speed client.cpu_disable_dmidecode client.client_min_port",
    ),
    (Any, Ignored, "client.client_max_port client.bridge_network_hairpin_mode"),
    (Any, Ignored, "client.fingerprint.*.** client.fingerprint.*.retry_interval"),
    // Mesh
    (Bool, Supported, "mesh.enabled"),
    (Int, Supported, "mesh.port mesh.mtu"),
    (Text, Supported, "mesh.advertise mesh.backend"),
    (Duration, Supported, "mesh.key_rotation"),
    (Any, Supported, "mesh.bypass_ports"),
    // Ingress
    (Bool, Supported, "ingress.enabled ingress.traefik_tags ingress.ui_private ingress.access_log"),
    (Text, Supported, "ingress.traefik_default_rule ingress.ui_host"),
    (List, Supported, "ingress.trusted_proxies ingress.private_ranges ingress.ui_middlewares"),
    (List, Supported, "ingress.proxy_protocol_from ingress.entry_point.*.proxy_protocol_from"),
    (List, Supported, "ingress.tcp_proxies ingress.entry_point.*.tcp_proxies"),
    (Bool, Supported, "ingress.protect_ports"),
    (Int, Supported, "ingress.access_log_max_mb"),
    (Bool, Supported, "ingress.http3 ingress.entry_point.*.http3"),
    (Int, Supported, "ingress.entry_point.*.http3_advertised_port"),
    (Duration, Supported, "ingress.entry_point.*.udp_timeout"),
    (Text, Supported, "ingress.entry_point.*.address ingress.entry_point.*.protocol"),
    (Bool, Supported, "ingress.entry_point.*.private ingress.entry_point.*.redirect_to_https"),
    (List, Supported, "ingress.entry_point.*.trusted_proxies ingress.entry_point.*.aliases"),
    (List, Supported, "ingress.entry_point.*.middlewares ingress.forward_auth_servers"),
    (Bool, Supported, "ingress.entry_point.*.keep_slashes ingress.entry_point.*.as_default"),
    (Any, Supported, "ingress.middleware.*.**"),
    (Text, Supported, "ingress.tls_options.*.client_auth ingress.tls_options.*.min_version"),
    (
        List,
        Supported,
        "ingress.tls_options.*.client_ca_files ingress.tls_options.*.client_crl_files",
    ),
    (Text, Supported, "ingress.service.*.url"),
    (List, Supported, "ingress.service.*.tags"),
    (Bool, Supported, "ingress.service.*.pass_host_header ingress.service.*.tls_verify"),
    (
        Text,
        Supported,
        "ingress.acme.directory ingress.acme.email ingress.acme.ca_file ingress.acme.profile \
         ingress.acme.eab_key_id ingress.acme.eab_hmac_key ingress.acme.eab_hmac_key_file \
         ingress.acme.dns.*.provider ingress.acme.dns.*.endpoint ingress.acme.dns.*.token \
         ingress.acme.dns.*.token_file ingress.acme.dns.*.server ingress.acme.dns.*.tsig_key \
         ingress.acme.dns.*.tsig_algorithm ingress.acme.dns.*.tsig_secret \
         ingress.acme.dns.*.tsig_secret_file",
    ),
    (List, Supported, "ingress.acme.challenges ingress.acme.resolvers ingress.acme.local_domains"),
    (List, Supported, "ingress.acme.dns.*.command ingress.acme.dns.*.namespaces"),
    (Bool, Supported, "ingress.acme.dns.*.wildcard"),
    (Duration, Supported, "ingress.acme.dns.*.propagation_timeout"),
    // Autoscaler
    (Bool, Supported, "autoscaler.enabled"),
    (Text, Supported, "autoscaler.policy_dir autoscaler.apm.*.driver autoscaler.target.*.driver"),
    (Duration, Supported, "autoscaler.default_cooldown autoscaler.default_evaluation_interval"),
    (Any, Supported, "autoscaler.apm.*.config.* autoscaler.target.*.config.*"),
    // Other blocks
    (Bool, Supported, "acl.enabled"),
    (Text, Supported, "acl.admin_user"),
    (Duration, Supported, "acl.token_min_expiration_ttl acl.token_max_expiration_ttl"),
    (
        Bool,
        Supported,
        "telemetry.prometheus_metrics telemetry.publish_node_metrics telemetry.publish_allocation_metrics",
    ),
    (
        Bool,
        Supported,
        "telemetry.disable_hostname telemetry.use_node_name telemetry.filter_default",
    ),
    (List, Supported, "telemetry.prefix_filter"),
    (Bool, Supported, "telemetry.public_metrics"),
    // Metrics are collected only when scraped.
    (
        Any,
        Ignored,
        "telemetry.collection_interval telemetry.in_memory_collection_interval telemetry.in_memory_retention_period",
    ),
    (
        Any,
        Ignored,
        "telemetry.disable_rpc_rate_metrics_labels telemetry.disable_allocation_hook_metrics telemetry.disable_quota_utilization_metrics",
    ),
    // 0.1.0 accepted values of any type here.
    (Any, Supported, "ui.enabled ui.label.text"),
    // Tokens are not cached: each request reads the state.
    (Any, Ignored, "acl.token_ttl acl.policy_ttl acl.role_ttl"),
    (Any, Unimplemented, "tls.tls_cipher_suites telemetry.** autopilot.** ui.** keyring.**"),
    // 0.1.0 accepted values of any type in the `consul` block.
    (
        Any,
        Supported,
        "consul.address consul.token consul.auth consul.ssl consul.verify_ssl consul.ca_file \
         consul.cert_file consul.key_file consul.timeout consul.auto_advertise \
         consul.checks_use_advertise consul.server_service_name consul.client_service_name \
         consul.server_http_check_name consul.server_rpc_check_name \
         consul.client_http_check_name consul.tags consul.service_auth_method \
         consul.task_auth_method consul.service_identity.aud consul.task_identity.aud \
         consul.service_identity.ttl consul.task_identity.ttl consul.builtin_api.enabled \
         consul.builtin_api.port consul.builtin_dns.enabled consul.builtin_dns.port",
    ),
    (
        Any,
        Ignored,
        "consul.client_auto_join consul.server_auto_join consul.server_serf_check_name \
         consul.grpc_address consul.grpc_ca_file consul.share_ssl consul.allow_unauthenticated",
    ),
    // 0.1.0 accepted values of any type in the `vault` block.
    (
        Any,
        Supported,
        "vault.address vault.enabled vault.name vault.namespace vault.ca_file vault.ca_path \
         vault.cert_file vault.key_file vault.tls_server_name vault.tls_skip_verify \
         vault.jwt_auth_backend_path vault.create_from_role vault.default_role \
         vault.default_identity.aud vault.default_identity.ttl vault.default_identity.env \
         vault.default_identity.file vault.default_identity.extra_claims.*",
    ),
    (Any, Supported, "vault.paths"),
    (Any, Ignored, "vault.token vault.task_token_ttl vault.allow_unauthenticated"),
    (Any, Unimplemented, "consul.** vault.**"),
    (Any, Supported, "plugin.*.config.**"),
    (Any, Ignored, "plugin.*.args"),
    (Any, Unimplemented, "plugin.*.**"),
];

/// Returns the type and support of the setting at `path`.
pub(super) fn find(path: &[String]) -> Option<(Kind, Support)> {
    entries()
        .find(|(pattern, _, _)| matches(pattern, path))
        .map(|(_, kind, support)| (kind, support))
}

/// Returns whether the schema has settings below `path`, in which case an object there is read key
/// by key.
pub(super) fn has_children(path: &[String]) -> bool {
    entries().any(|(pattern, _, _)| {
        let mut parts = pattern.split('.');
        let begins = path.iter().all(|name| match parts.next() {
            Some("*") => true,
            Some(part) => part == name,
            None => false,
        });
        begins && parts.next().is_some_and(|part| part != "**")
    })
}

/// Returns the most similar sibling name within an edit distance of 2.
pub(super) fn suggest(path: &[String]) -> Option<String> {
    let (name, parent) = path.split_last()?;
    let nested: Vec<String> =
        parent.iter().cloned().chain(name.split('.').map(Into::into)).collect();
    if let Some((block, rest)) = name.split_once('.').filter(|_| find(&nested).is_some()) {
        return Some(format!("{block} {{ {rest} = … }}"));
    }
    let siblings = entries().filter_map(|(pattern, _, _)| {
        let mut parts = pattern.split('.');
        let begins =
            parent.iter().all(|above| parts.next().is_some_and(|p| p == "*" || p == above));
        begins.then(|| parts.next()).flatten()
    });
    siblings
        .filter(|sibling| !sibling.contains('*'))
        .map(|sibling| (distance(name, sibling), sibling))
        .filter(|(distance, _)| *distance <= 2)
        .min()
        .map(|(_, sibling)| sibling.to_owned())
}

pub(super) fn entries() -> impl Iterator<Item = (&'static str, Kind, Support)> {
    TABLE.iter().flat_map(|(kind, support, keys)| keys.split(' ').map(|key| (key, *kind, *support)))
}

fn matches(pattern: &str, path: &[String]) -> bool {
    let mut names = path.iter();
    for part in pattern.split('.') {
        match (part, names.next()) {
            ("**", _) => return true,
            ("*", Some(_)) => {}
            (part, Some(name)) if part == name => {}
            _ => return false,
        }
    }
    names.next().is_none()
}

/// Returns the Levenshtein distance.
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().enumerate() {
        let mut before = i;
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let change = before + usize::from(x != *y);
            before = row[j + 1];
            row[j + 1] = change.min(row[j] + 1).min(before + 1);
        }
    }
    row[b.len()]
}
