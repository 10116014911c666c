//! Nomad's routes, and stead's additions to its objects.

use serde_json::Value;
use stead_model::Variable;
use stead_model::acl::AclRole;
use stead_model::container::Container;
use stead_model::csi::{ExternalVolumeList, Plugin, PluginStub, Volume, VolumeStub};
use stead_model::host_volume::{HostVolume, HostVolumeStub, TaskGroupClaim, VolumeUsage};
use stead_model::job::{JobSubmission, JobSummary};
use stead_model::node_data::NodeData;
use stead_model::volume_claim::VolumeClaim;
#[expect(clippy::wildcard_imports, reason = "the table names most views")]
use stead_view::*;

use crate::{Call, Ignored, routes};

/// The response to a write of a host volume.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct WrittenVolume {
    pub volume: HostVolume,
}

pub fn host_volumes() -> Call<Vec<HostVolumeStub>> {
    volumes().with("type", "host").read_as()
}

routes! {
    jobs() = GET "jobs" -> Vec<JobStub>;
    register_job() = PUT "jobs" -> WriteResult;
    parse_job() = PUT "jobs/parse" -> Value;
    job_reports() = GET "jobs/health" -> Vec<JobReport>;
    validate_job() = PUT "validate/job" -> JobValidation;
    job(id) = GET "job/@" -> Job;
    update_job(id) = PUT "job/@" -> WriteResult;
    stop_job(id) = DELETE "job/@" -> WriteResult;
    run_action(id) = GET "job/@/action" -> ExecFrame;
    job_actions(id) = GET "job/@/actions" -> Vec<JobAction>;
    job_allocs(id) = GET "job/@/allocations" -> Vec<Allocation>;
    job_containers(id) = GET "job/@/containers" -> Vec<Container>;
    job_deployment(id) = GET "job/@/deployment" -> Option<Deployment>;
    job_deployments(id) = GET "job/@/deployments" -> Vec<Deployment>;
    dispatch_job(id) = PUT "job/@/dispatch" -> WriteResult;
    evaluate_job(id) = PUT "job/@/evaluate" -> WriteResult;
    job_evals(id) = GET "job/@/evaluations" -> Vec<Evaluation>;
    force_launch(id) = PUT "job/@/periodic/force" -> WriteResult;
    plan_job(id) = PUT "job/@/plan" -> JobPlan;
    revert_job(id) = PUT "job/@/revert" -> WriteResult;
    job_scale(id) = GET "job/@/scale" -> ScaleStatus;
    scale_job(id) = PUT "job/@/scale" -> WriteResult;
    job_submission(id) = GET "job/@/submission" -> JobSubmission;
    job_summary(id) = GET "job/@/summary" -> JobSummary;
    job_versions(id) = GET "job/@/versions" -> JobVersions;
    tag_version(id, tag) = PUT "job/@/versions/*/tag" -> Ignored;
    untag_version(id, tag) = DELETE "job/@/versions/*/tag" -> Ignored;
    job_claims(id) = GET "job/@/volume-claims" -> Vec<VolumeClaim>;
    release_claims(id) = DELETE "job/@/volume-claims" -> Vec<VolumeClaim>;

    allocs() = GET "allocations" -> Vec<Allocation>;
    alloc(id) = GET "allocation/*" -> Allocation;
    stop_alloc(id) = PUT "allocation/*/stop" -> WriteResult;
    alloc_checks(id) = GET "client/allocation/*/checks" -> CheckResults;
    exec(id) = GET "client/allocation/*/exec" -> ExecFrame;
    restart_alloc(id) = PUT "client/allocation/*/restart" -> Ignored;
    signal_alloc(id) = PUT "client/allocation/*/signal" -> Ignored;
    alloc_stats(id) = GET "client/allocation/*/stats" -> AllocStats;
    read_file(alloc) = GET "client/fs/cat/*" -> Ignored;
    logs(alloc) = GET "client/fs/logs/*" -> StreamFrame;
    list_files(alloc) = GET "client/fs/ls/*" -> Vec<FileInfo>;
    read_file_at(alloc) = GET "client/fs/readat/*" -> Ignored;
    stat_file(alloc) = GET "client/fs/stat/*" -> FileInfo;
    follow_file(alloc) = GET "client/fs/stream/*" -> StreamFrame;
    evals() = GET "evaluations" -> Vec<Evaluation>;
    delete_evals() = DELETE "evaluations" -> DeletedEvals;
    eval(id) = GET "evaluation/*" -> Evaluation;
    eval_allocs(id) = GET "evaluation/*/allocations" -> Vec<Allocation>;
    deployments() = GET "deployments" -> Vec<Deployment>;
    deployment(id) = GET "deployment/*" -> Deployment;
    deployment_allocs(id) = GET "deployment/allocations/*" -> Vec<Allocation>;
    fail_deployment(id) = PUT "deployment/fail/*" -> WriteResult;
    pause_deployment(id) = PUT "deployment/pause/*" -> WriteResult;
    promote_deployment(id) = PUT "deployment/promote/*" -> WriteResult;
    unblock_deployment(id) = PUT "deployment/unblock/*" -> WriteResult;

    services() = GET "services" -> Vec<NamespaceServices>;
    service_instances() = GET "services/instances" -> Vec<ServiceInstance>;
    service(name) = GET "service/*" -> Vec<ServiceInstance>;
    delete_service(name, id) = DELETE "service/*/*" -> Ignored;
    scaling_policies() = GET "scaling/policies" -> Value;
    scaling_policy(id) = GET "scaling/policy/*" -> Value;
    variables() = GET "vars" -> Vec<Variable>;
    variable(path) = GET "var/**" -> Variable;
    put_variable(path) = PUT "var/**" -> Variable;
    delete_variable(path) = DELETE "var/**" -> Ignored;
    namespaces() = GET "namespaces" -> Vec<Namespace>;
    put_namespace() = PUT "namespaces" -> Ignored;
    namespace(name) = GET "namespace/*" -> Namespace;
    delete_namespace(name) = DELETE "namespace/*" -> Ignored;
    search() = PUT "search" -> SearchResult;
    events() = GET "event/stream" -> Value;

    nodes() = GET "nodes" -> Vec<NodeStub>;
    node_data() = GET "nodes/data" -> Vec<NodeData>;
    node(id) = GET "node/*" -> Node;
    node_allocs(id) = GET "node/*/allocations" -> Vec<Allocation>;
    drain_node(id) = PUT "node/*/drain" -> Ignored;
    set_eligibility(id) = PUT "node/*/eligibility" -> Ignored;
    purge_node(id) = PUT "node/*/purge" -> Ignored;
    remove_node(id) = PUT "node/*/remove" -> Value;
    readmit_node(id) = DELETE "node/*/remove" -> Value;
    node_pools() = GET "node/pools" -> Vec<NodePool>;
    put_node_pool() = PUT "node/pools" -> Ignored;
    node_pool(name) = GET "node/pool/*" -> NodePool;
    delete_node_pool(name) = DELETE "node/pool/*" -> Ignored;
    pool_jobs(name) = GET "node/pool/*/jobs" -> Vec<JobStub>;
    pool_nodes(name) = GET "node/pool/*/nodes" -> Vec<NodeStub>;
    node_meta() = GET "client/metadata" -> NodeMeta;
    set_node_meta() = PUT "client/metadata" -> Ignored;
    host_stats() = GET "client/stats" -> HostStats;

    volumes() = GET "volumes" -> Vec<VolumeStub>;
    volume_claims() = GET "volumes/claims" -> Vec<TaskGroupClaim>;
    delete_volume_claim(id) = DELETE "volumes/claim/*" -> Ignored;
    external_volumes() = GET "volumes/external" -> ExternalVolumeList;
    volume_snapshots() = GET "volumes/snapshot" -> Value;
    snapshot_volume() = PUT "volumes/snapshot" -> Value;
    delete_volume_snapshot() = DELETE "volumes/snapshot" -> Ignored;
    csi_volume(id) = GET "volume/csi/*" -> Volume;
    register_csi_volume(id) = PUT "volume/csi/*" -> Value;
    deregister_csi_volume(id) = DELETE "volume/csi/*" -> Ignored;
    create_csi_volume(id) = PUT "volume/csi/*/create" -> Value;
    delete_csi_volume(id) = DELETE "volume/csi/*/delete" -> Ignored;
    detach_csi_volume(id) = DELETE "volume/csi/*/detach" -> Ignored;
    create_host_volume() = PUT "volume/host/create" -> WrittenVolume;
    register_host_volume() = PUT "volume/host/register" -> WrittenVolume;
    host_volume(id) = GET "volume/host/*" -> HostVolume;
    delete_host_volume(id) = DELETE "volume/host/*" -> Value;
    volume_usage(id) = GET "volume/host/*/usage" -> VolumeUsage;
    plugins() = GET "plugins" -> Vec<PluginStub>;
    plugin(id) = GET "plugin/csi/*" -> Plugin;

    bootstrap_acl() = PUT "acl/bootstrap" -> AclToken;
    rotate_management_token() = PUT "acl/rotate" -> Ignored;
    policies() = GET "acl/policies" -> Vec<AclPolicy>;
    own_policies() = GET "acl/policy/self" -> Vec<AclPolicy>;
    policy(name) = GET "acl/policy/*" -> AclPolicy;
    put_policy(name) = PUT "acl/policy/*" -> Ignored;
    delete_policy(name) = DELETE "acl/policy/*" -> Ignored;
    roles() = GET "acl/roles" -> Vec<AclRole>;
    create_role() = PUT "acl/role" -> AclRole;
    role_by_name(name) = GET "acl/role/name/*" -> AclRole;
    role(id) = GET "acl/role/*" -> AclRole;
    put_role(id) = PUT "acl/role/*" -> AclRole;
    delete_role(id) = DELETE "acl/role/*" -> Ignored;
    tokens() = GET "acl/tokens" -> Vec<AclToken>;
    create_token() = PUT "acl/token" -> AclToken;
    own_token() = GET "acl/token/self" -> AclToken;
    create_one_time_token() = POST "acl/token/onetime" -> CreatedOneTimeToken;
    exchange_one_time_token() = PUT "acl/token/onetime/exchange" -> ExchangedToken;
    token(accessor) = GET "acl/token/*" -> AclToken;
    put_token(accessor) = PUT "acl/token/*" -> AclToken;
    delete_token(accessor) = DELETE "acl/token/*" -> Ignored;
    auth_methods() = GET "acl/auth-methods" -> Vec<AuthMethod>;
    create_auth_method() = PUT "acl/auth-method" -> AuthMethod;
    auth_method(name) = GET "acl/auth-method/*" -> AuthMethod;
    put_auth_method(name) = PUT "acl/auth-method/*" -> AuthMethod;
    delete_auth_method(name) = DELETE "acl/auth-method/*" -> Ignored;
    binding_rules() = GET "acl/binding-rules" -> Vec<BindingRule>;
    create_binding_rule() = PUT "acl/binding-rule" -> BindingRule;
    binding_rule(id) = GET "acl/binding-rule/*" -> BindingRule;
    put_binding_rule(id) = PUT "acl/binding-rule/*" -> BindingRule;
    delete_binding_rule(id) = DELETE "acl/binding-rule/*" -> Ignored;
    login() = PUT "acl/login" -> AclToken;
    start_oidc() = PUT "acl/oidc/auth-url" -> AuthUrl;
    complete_oidc() = PUT "acl/oidc/complete-auth" -> AclToken;

    regions() = GET "regions" -> Vec<String>;
    leader() = GET "status/leader" -> String;
    peers() = GET "status/peers" -> Vec<String>;
    metrics() = GET "metrics" -> Value;
    doctor() = GET "agent/doctor" -> Vec<Finding>;
    force_leave() = PUT "agent/force-leave" -> Ignored;
    agent_health() = GET "agent/health" -> Value;
    agent_host() = GET "agent/host" -> Value;
    join() = PUT "agent/join" -> JoinResult;
    members() = GET "agent/members" -> Members;
    monitor() = GET "agent/monitor" -> StreamFrame;
    export_log() = GET "agent/monitor/export" -> StreamFrame;
    agent() = GET "agent/self" -> AgentSelf;
    servers() = GET "agent/servers" -> Vec<String>;
    set_servers() = PUT "agent/servers" -> Ignored;
    autopilot() = GET "operator/autopilot/configuration" -> AutopilotConfig;
    set_autopilot() = PUT "operator/autopilot/configuration" -> bool;
    cluster_health() = GET "operator/autopilot/health" -> ClusterHealth;
    offer_binary() = PUT "operator/join-binary" -> JoinBinary;
    create_join_token() = PUT "operator/join-token" -> JoinToken;
    root_keys() = GET "operator/keyring/keys" -> Vec<RootKey>;
    delete_root_key(id) = DELETE "operator/keyring/key/*" -> Ignored;
    rotate_root_key() = PUT "operator/keyring/rotate" -> RotatedKey;
    join_listener() = GET "operator/listener" -> JoinListener;
    set_join_listener() = PUT "operator/listener" -> Ignored;
    raft() = GET "operator/raft/configuration" -> RaftConfiguration;
    raft_info() = GET "operator/raft/info" -> RaftInfo;
    remove_peer() = DELETE "operator/raft/peer" -> Ignored;
    recover_raft() = PUT "operator/raft/recover" -> Ignored;
    transfer_leadership() = PUT "operator/raft/transfer-leadership" -> Ignored;
    resize() = PUT "operator/raft/voters" -> ResizeEvent;
    region_status() = GET "operator/regions" -> Value;
    remove_region(name) = DELETE "operator/region/*" -> Ignored;
    scheduler() = GET "operator/scheduler/configuration" -> SchedulerConfigResponse;
    set_scheduler() = PUT "operator/scheduler/configuration" -> SchedulerConfigUpdate;
    snapshot() = GET "operator/snapshot" -> Ignored;
    restore_snapshot() = PUT "operator/snapshot" -> Ignored;
    collect_garbage() = PUT "system/gc" -> Ignored;
    reconcile_summaries() = PUT "system/reconcile/summaries" -> Ignored;
}
