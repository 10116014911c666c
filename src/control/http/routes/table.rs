//! The route table: methods, path, ACL requirement, forwarding target and handler of each route.
//!
//! `pattern.rs` defines the path syntax. Order matters where patterns overlap, and the rows of one
//! pattern must be adjacent. The agent's features add their own rows.

use stead_model::acl::Capability::{
    AllocLifecycle, CancelDeployment, DeleteServiceRegistration, DispatchJob, EvaluateJob,
    FailDeployment, ForcePeriodicJob, GcAllocation, HostVolumeRead, ListJobs, ListScalingPolicies,
    ParseJob, PauseAllocation, PauseDeployment, PlanJob, PromoteDeployment, ReadFs, ReadJob,
    ReadJobScaling, ReadLogs, ReadScalingPolicy, RegisterJob, RevertJob, ScaleJob,
    SetAllocHealthDeployment, StableJob, SubmitJob, TagJobVersion, UnblockDeployment,
};
use stead_model::acl::Level::{List, Read, Write};
use stead_model::acl::rules::OperatorCapability::{
    KeyringDelete, KeyringRead, KeyringRotate, LicenseRead, SnapshotSave,
};
use stead_model::acl::rules::{NodePoolCapability as Pool, VariableCapability as Var};

use super::route::{Route, routes};
use crate::middleware::forward_target::Forwarding as To;
use crate::middleware::permissions::NamespaceSource::{
    Alloc, Deployment, Eval, Job, Request, ScalingPolicy, Volume,
};
use crate::middleware::permissions::Requirement::{
    Action, Agent, Any, AnyInNamespace, ConsulKey, Deregister, Exec, Filtered, Management, Node,
    NodePool, Open, Operator, OperatorCapability, Plugin, PullImage, Services, Variable,
};
use crate::v1::{
    acl, acl_auth_methods, acl_login, acl_tokens, agent, agent_debug, allocations, autopilot,
    client, client_fs, consul, containers, csi_plugins, csi_snapshots, csi_volumes, deployments,
    evaluations, events, exec, fuzzy_search, host_volumes, images, job_actions, job_dispatch,
    job_health, job_scale, job_statuses, job_versions, job_write, jobs, keyring, metrics,
    namespaces, node_pools, nodes, not_applicable, operator, raft, regions, schedulers, search,
    services, snapshot, unimplemented, usage_history, variables, vault, volume_claims,
};

#[expect(unused_variables, reason = "some handlers take no arguments")]
pub(super) static ROUTES: &[Route] = routes! { |r|
    // Jobs. An ID may contain slashes, so the actions come before the bare ID.
    Get "jobs", Any(Request, &[ListJobs]), To::State => jobs::list(r.cx, r.query).await;
    Put "jobs", Any(Job, &[SubmitJob, RegisterJob]), To::State
        => job_write::register(r.cx, r.query, r.body(), None).await;
    Put "jobs/parse", Any(Request, &[ParseJob, SubmitJob]), To::Agent
        => jobs::parse(r.query, r.body()).await;
    Any "jobs/statuses", Any(Request, &[ReadJob]), To::State
        => job_statuses::statuses(r.cx, r.request.method(), r.query, r.body()).await;
    Get "jobs/health", Any(Request, &[ReadJob]), To::State => job_health::list(r.cx, r.query).await;
    Put "validate/job", Any(Job, &[ReadJob]), To::State
        => job_write::validate(r.cx, r.query, r.body()).await;
    Get "job/**/allocations", Any(Request, &[ReadJob]), To::State
        => jobs::allocations(r.cx, r.query, &r.job()?).await;
    Get "job/**/containers", Any(Request, &[ReadJob]), To::State
        => containers::list(r.cx, r.query, &r.job()?).await;
    Get "job/**/evaluations", Any(Request, &[ReadJob]), To::State
        => jobs::evaluations(r.cx, r.query, &r.job()?).await;
    Get "job/**/versions", Any(Request, &[ReadJob]), To::State
        => job_versions::versions(r.cx, r.query, &r.job()?).await;
    Any "job/**/summary", Any(Request, &[ReadJob]), To::State
        => jobs::summary(r.cx, r.query, &r.job()?).await;
    Get "job/**/deployments", Any(Request, &[ReadJob]), To::State
        => jobs::deployments(r.cx, r.query, &r.job()?).await;
    Get "job/**/deployment", Any(Request, &[ReadJob]), To::State
        => jobs::deployment(r.cx, r.query, &r.job()?).await;
    Get "job/**/submission", Any(Request, &[ReadJob]), To::State
        => jobs::submission(r.cx, r.query, &r.job()?).await;
    Get "job/**/services", Any(Request, &[ReadJob]), To::State
        => services::list_for_job(r.cx, r.query, &r.job()?).await;
    Get "job/**/actions", Any(Request, &[ReadJob]), To::State
        => jobs::actions(r.cx, r.query, &r.job()?);
    Get "job/**/action", Action, To::AllocInQuery
        => job_actions::run(r.cx, r.query, r.rest()?, r.request, r.auth).await;
    Get "job/**/volume-claims", Any(Request, &[ReadJob]), To::State
        => volume_claims::list(r.cx, r.query, &r.job()?);
    Delete "job/**/volume-claims", Any(Request, &[SubmitJob]), To::State
        => volume_claims::release(r.cx, r.query, &r.job()?).await;
    Put "job/**/plan", Any(Job, &[SubmitJob, PlanJob]), To::State
        => job_write::plan(r.cx, r.query, &r.job()?, r.body()).await;
    Put "job/**/evaluate", Any(Request, &[SubmitJob, EvaluateJob]), To::State
        => job_write::evaluate(r.cx, r.query, &r.job()?, r.body()).await;
    Put "job/**/revert", Any(Request, &[SubmitJob, RevertJob]), To::State
        => job_versions::revert(r.cx, r.query, &r.job()?, r.body()).await;
    Put "job/**/stable", Any(Request, &[SubmitJob, StableJob]), To::State
        => job_versions::stable(r.cx, r.query, &r.job()?, r.body()).await;
    Put "job/**/versions/*/tag", Any(Request, &[SubmitJob, TagJobVersion]), To::State
        => job_versions::tag(r.cx, r.query, &r.job()?, r.params[1], r.body()).await;
    Delete "job/**/versions/*/tag", Any(Request, &[SubmitJob, TagJobVersion]), To::State
        => job_versions::untag(r.cx, r.query, &r.job()?, r.params[1]).await;
    Put "job/**/dispatch", Any(Request, &[DispatchJob]), To::State
        => job_dispatch::dispatch(r.cx, r.query, &r.job()?, r.body()).await;
    Put "job/**/dispatch/payload", Any(Request, &[DispatchJob]), To::State
        => job_dispatch::dispatch_payload(r.cx, r.query, &r.job()?, r.body()).await;
    Put "job/**/periodic/force", Any(Request, &[DispatchJob, SubmitJob, ForcePeriodicJob]),
        To::State => job_dispatch::force(r.cx, r.query, &r.job()?).await;
    Get "job/**/scale", Any(Request, &[ReadJob, ReadJobScaling]), To::State
        => job_scale::status(r.cx, r.query, &r.job()?).await;
    Put "job/**/scale", Any(Request, &[ScaleJob, SubmitJob]), To::State
        => job_scale::scale(r.cx, r.query, &r.job()?, r.body()).await;
    Get "job/**", Any(Request, &[ReadJob]), To::State => jobs::job(r.cx, r.query, &r.job()?).await;
    Put "job/**", Any(Job, &[SubmitJob, RegisterJob]), To::State
        => job_write::register(r.cx, r.query, r.body(), Some(&r.job()?.id)).await;
    Delete "job/**", Deregister, To::State => job_write::deregister(r.cx, r.query, &r.job()?).await;

    // Allocations.
    Get "allocations", Any(Request, &[ReadJob]), To::State
        => allocations::list(r.cx, r.query).await;
    Get "allocation/*", Any(Alloc, &[ReadJob]), To::State
        => allocations::alloc(r.cx, r.query, &r.id().into()).await;
    Get "allocation/*/services", Any(Alloc, &[ReadJob]), To::State
        => services::list_for_alloc(r.cx, r.query, &r.id().into()).await;
    Get "allocation/*/checks", Any(Alloc, &[ReadJob]), To::Alloc
        => client::checks(r.cx, r.query, &r.id().into()).await;
    Put "allocation/*/stop", Any(Alloc, &[AllocLifecycle]), To::State
        => allocations::stop(r.cx, r.query, &r.id().into()).await;

    // Evaluations.
    Get "evaluations", Any(Request, &[ReadJob]), To::State
        => evaluations::list(r.cx, r.query).await;
    Delete "evaluations", Management, To::State
        => evaluations::delete(r.cx, r.query, r.body()).await;
    Get "evaluations/count", Any(Request, &[ReadJob]), To::State
        => evaluations::count(r.cx, r.query);
    Get "evaluation/*", Any(Eval, &[ReadJob]), To::State
        => evaluations::eval(r.cx, r.query, &r.id().into()).await;
    Get "evaluation/*/allocations", Any(Eval, &[ReadJob]), To::State
        => evaluations::allocations(r.cx, r.query, &r.id().into()).await;

    // Deployments.
    Get "deployments", Any(Request, &[ReadJob]), To::State
        => deployments::list(r.cx, r.query).await;
    Get "deployment/*", Any(Deployment, &[ReadJob]), To::State
        => deployments::deployment(r.cx, r.query, &r.id().into()).await;
    Get "deployment/allocations/*", Any(Deployment, &[ReadJob]), To::State
        => deployments::allocations(r.cx, r.query, &r.id().into()).await;
    Put "deployment/fail/*", Any(Deployment, &[SubmitJob, FailDeployment]), To::State
        => deployments::control(r.cx, r.query, "fail", &r.id().into(), r.body()).await;
    Put "deployment/pause/*", Any(Deployment, &[SubmitJob, PauseDeployment]), To::State
        => deployments::control(r.cx, r.query, "pause", &r.id().into(), r.body()).await;
    Put "deployment/promote/*", Any(Deployment, &[SubmitJob, PromoteDeployment]), To::State
        => deployments::control(r.cx, r.query, "promote", &r.id().into(), r.body()).await;
    Put "deployment/unblock/*", Any(Deployment, &[SubmitJob, UnblockDeployment]), To::State
        => deployments::control(r.cx, r.query, "unblock", &r.id().into(), r.body()).await;
    Put "deployment/cancel/*", Any(Deployment, &[SubmitJob, CancelDeployment]), To::State
        => deployments::control(r.cx, r.query, "cancel", &r.id().into(), r.body()).await;
    Put "deployment/allocation-health/*", Any(Deployment, &[SubmitJob, SetAllocHealthDeployment]),
        To::State
        => deployments::control(r.cx, r.query, "allocation-health", &r.id().into(), r.body()).await;

    // Services and scaling policies.
    Get "services", Services, To::State => services::list_names(r.cx, r.query).await;
    Get "services/instances", Services, To::State => services::list_instances(r.cx, r.query).await;
    Get "service/*", Services, To::State => services::instances(r.cx, r.query, r.id()).await;
    Delete "service/*/*", Any(Request, &[SubmitJob, DeleteServiceRegistration]), To::State
        => services::delete(r.cx, r.query, r.id(), r.params[1]).await;
    Get "scaling/policies", Any(Request, &[ListScalingPolicies, ReadJob]), To::State
        => job_scale::policies(r.cx, r.query).await;
    Get "scaling/policy/*", Any(ScalingPolicy, &[ReadScalingPolicy, ReadJob]), To::State
        => job_scale::policy(r.cx, r.query, r.id()).await;

    // Variables.
    Get "vars", Filtered, To::State => variables::list(r.cx, r.query).await;
    Get "var/**", Variable(Var::Read), To::State
        => variables::read(r.cx, r.query, &r.variable()?).await;
    Put "var/**", Variable(Var::Write), To::State
        => variables::write(r.cx, r.query, r.rest()?, r.body()).await;
    Delete "var/**", Variable(Var::Destroy), To::State
        => variables::delete(r.cx, r.query, &r.variable()?).await;

    // The built-in stand-in for Consul.
    Get "consul/kv/**", ConsulKey(Var::Read), To::State
        => consul::read_key(r.cx, r.query, r.id()).await;
    Put "consul/kv/**", ConsulKey(Var::Write), To::State
        => consul::put_key(r.cx, r.query, r.id(), r.body()).await;
    Delete "consul/kv/**", ConsulKey(Var::Destroy), To::State
        => consul::delete_key(r.cx, r.query, r.id()).await;
    Get "consul/tree/**", Filtered, To::State => consul::read_tree(r.cx, r.query, r.id()).await;
    Delete "consul/tree/**", ConsulKey(Var::Destroy), To::State
        => consul::delete_tree(r.cx, r.query, r.id()).await;
    Get "consul/external", Node(Read), To::State => consul::list_external(r.cx, r.query);
    Put "consul/external/register", Node(Write), To::State
        => consul::register(r.cx, r.body()).await;
    Put "consul/external/deregister", Node(Write), To::State
        => consul::deregister(r.cx, r.body()).await;
    Put "consul/external/check", Node(Write), To::State
        => consul::update_check(r.cx, r.body()).await;

    // The built-in Vault store.
    Get "vault/secrets", Filtered, To::State => vault::list_secrets(r.cx, r.query);
    Get "vault/secret/**", Filtered, To::State => vault::read_secret(r.cx, r.query, r.rest()?);
    Put "vault/secret/**", Filtered, To::State
        => vault::put_secret(r.cx, r.query, r.rest()?, r.body()).await;
    Delete "vault/secret/**", Filtered, To::State
        => vault::delete_secret(r.cx, r.query, r.rest()?).await;
    Get "vault/mounts", Filtered, To::State => vault::mounts(r.cx, r.query);
    Put "vault/mount/**", Management, To::State => vault::put_mount(r.cx, r.rest()?, r.body()).await;
    Delete "vault/mount/**", Management, To::State => vault::delete_mount(r.cx, r.rest()?).await;
    Get "vault/grants", Management, To::State => vault::grants(r.cx, r.query);
    Put "vault/grants", Management, To::State => vault::grant(r.cx, r.query).await;
    Delete "vault/grants", Management, To::State => vault::revoke(r.cx, r.query).await;
    Get "vault/config", Management, To::State => vault::config(r.cx, r.query);
    Put "vault/config", Management, To::State => vault::put_config(r.cx, r.body()).await;

    // Node pools, before the nodes whose patterns they overlap.
    Get "node/pools", Filtered, To::State => node_pools::list(r.cx, r.query).await;
    Put "node/pools", NodePool(Pool::Write), To::State
        => node_pools::put(r.cx, None, r.body()).await;
    Get "node/pool/*", NodePool(Pool::Read), To::State
        => node_pools::read(r.cx, r.query, r.id()).await;
    Put "node/pool/*", NodePool(Pool::Write), To::State
        => node_pools::put(r.cx, Some(r.id()), r.body()).await;
    Delete "node/pool/*", NodePool(Pool::Delete), To::State
        => node_pools::delete(r.cx, r.id()).await;
    Get "node/pool/*/nodes", NodePool(Pool::Read), To::State
        => node_pools::nodes(r.cx, r.query, r.id()).await;
    Get "node/pool/*/jobs", NodePool(Pool::Read), To::State
        => node_pools::jobs(r.cx, r.query, r.id()).await;

    // Nodes.
    Get "nodes", Node(Read), To::State => nodes::list(r.cx, r.query).await;
    Get "node/*", Node(Read), To::State => nodes::node(r.cx, r.query, &r.id().into()).await;
    Get "node/*/allocations", Node(Read), To::State
        => nodes::allocations(r.cx, r.query, &r.id().into()).await;
    Put "node/*/evaluate", Node(Write), To::State
        => nodes::evaluate(r.cx, r.query, &r.id().into()).await;
    Put "node/*/eligibility", Node(Write), To::State
        => nodes::eligibility(r.cx, r.query, &r.id().into(), r.body()).await;
    Put "node/*/drain", Node(Write), To::State
        => nodes::drain(r.cx, r.query, &r.id().into(), r.body()).await;
    Put "node/*/purge", Node(Write), To::State => nodes::purge(r.cx, r.query, &r.id().into()).await;

    // Namespaces.
    Get "namespaces", Filtered, To::State => namespaces::list(r.cx, r.query).await;
    Put "namespaces", Management, To::State => namespaces::put(r.cx, None, r.body()).await;
    Put "namespace", Management, To::State => namespaces::put(r.cx, None, r.body()).await;
    Get "namespace/*", AnyInNamespace, To::State => namespaces::read(r.cx, r.query, r.id()).await;
    Put "namespace/*", Management, To::State => namespaces::put(r.cx, Some(r.id()), r.body()).await;
    Delete "namespace/*", Management, To::State => namespaces::delete(r.cx, r.id()).await;

    // Search and events.
    Put "search", Filtered, To::State => search::prefix(r.cx, r.query, r.body());
    Put "search/fuzzy", Filtered, To::State => fuzzy_search::search(r.cx, r.query, r.body());
    Get "event/stream", Filtered, To::AnyServer => events::stream(r.cx, r.query);

    // Allocations, on their node.
    Get "client/allocation/*/stats", Any(Alloc, &[ReadJob]), To::Alloc
        => client::alloc_stats(r.cx, r.query, r.id()).await;
    Get "client/allocation/*/stats/history", Any(Alloc, &[ReadJob]), To::Alloc
        => usage_history::alloc(r.cx, r.query, r.id()).await;
    Get "client/allocation/*/checks", Any(Alloc, &[ReadJob]), To::Alloc
        => client::checks(r.cx, r.query, &client::alloc_id(r.cx, r.id())?).await;
    Put "client/allocation/*/restart", Any(Alloc, &[AllocLifecycle]), To::Alloc
        => client::restart(r.cx, r.query, r.id(), r.body()).await;
    Put "client/allocation/*/container", Any(Alloc, &[AllocLifecycle]), To::Alloc
        => containers::control(r.cx, r.query, r.id(), r.body()).await;
    Put "client/allocation/*/signal", Any(Alloc, &[AllocLifecycle]), To::Alloc
        => client::signal(r.cx, r.query, r.id(), r.body()).await;
    Any "client/allocation/*/gc", Any(Alloc, &[SubmitJob, GcAllocation]), To::Alloc
        => client::alloc_gc(r.cx, r.id()).await;
    Any "client/allocation/*/pause", Any(Alloc, &[SubmitJob, PauseAllocation]), To::Alloc
        => client::pause(r.cx, r.id());
    Get "client/allocation/*/exec", Exec, To::Alloc
        => exec::run(r.cx, r.query, r.id(), r.request, r.auth).await;
    Get "client/allocation/*/session", Exec, To::Alloc
        => exec::operate(r.cx, r.query, r.id(), r.request, r.auth).await;
    Get "client/allocation/*/usage", Any(Alloc, &[ReadJob]), To::Alloc
        => client::task_usage(r.cx, r.query, r.id()).await;
    Get "client/allocation/*/snapshot", Any(Alloc, &[ReadFs]), To::Alloc
        => client_fs::snapshot(r.cx, r.id());
    Get "client/fs/ls/*", Any(Alloc, &[ReadFs]), To::Alloc
        => client_fs::ls(r.cx, r.query, r.id()).await;
    Get "client/fs/stat/*", Any(Alloc, &[ReadFs]), To::Alloc
        => client_fs::stat(r.cx, r.query, r.id()).await;
    Get "client/fs/cat/*", Any(Alloc, &[ReadFs]), To::Alloc
        => client_fs::cat(r.cx, r.query, r.id()).await;
    Get "client/fs/readat/*", Any(Alloc, &[ReadFs]), To::Alloc
        => client_fs::read_at(r.cx, r.query, r.id()).await;
    Get "client/fs/stream/*", Any(Alloc, &[ReadFs]), To::Alloc
        => client_fs::stream(r.cx, r.query, r.id()).await;
    Get "client/fs/logs/*", Any(Alloc, &[ReadLogs, ReadFs]), To::Alloc
        => client_fs::logs(r.cx, r.query, r.id()).await;

    // The node itself.
    Any "client/gc", Node(Write), To::Node
        => client::node_gc(r.cx, r.request.method(), r.query).await;
    Get "client/stats", Node(Read), To::Node => client::node_stats(r.cx, r.query).await;
    Get "client/stats/history", Node(Read), To::Node => usage_history::node(r.cx, r.query).await;
    // The handler forwards the request itself, to filter the node's response.
    Get "client/stats/summary", Filtered, To::Agent
        => usage_history::summary(r.cx, r.query, r.request, r.auth).await;
    Get "client/job/**/stats/history", Any(Request, &[ReadJob]), To::Node
        => usage_history::job(r.cx, r.query, r.id()).await;
    Get "client/metadata", Node(Read), To::Node => client::metadata(r.cx, r.query).await;
    Put "client/metadata", Node(Write), To::NodeInBody
        => client::set_metadata(r.cx, r.query, r.body()).await;
    Put "client/preflight", Management, To::Node
        => crate::v1::job_preflight::lacking(r.cx, r.query, r.body()).await;
    Get "client/identity", Node(Read), To::Node => not_applicable::node_identity();
    Put "client/identity/renew", Node(Write), To::Node => not_applicable::node_identity();
    Get "client/images", Node(Read), To::Node => images::list(r.cx, r.query);
    Delete "client/images", Node(Write), To::Node => images::remove(r.cx, r.query).await;
    // Like a pull, these make the node contact a registry with its credentials.
    Get "client/images/inspect", Node(Write), To::Node => images::inspect(r.cx, r.query).await;
    Get "client/images/digest", Node(Write), To::Node => images::digest(r.cx, r.query).await;
    Put "client/images/pull", PullImage, To::Node => images::pull(r.cx, r.query, r.body()).await;
    Put "client/images/gc", Node(Write), To::Node => images::gc(r.cx, r.query).await;
    // The request can name a file on the node, which the agent reads as root.
    Put "client/images/load", Management, To::Node
        => @upload images::load(r.cx, r.request, r.query).await;
    // A build reads the node's files, and can run privileged steps.
    Put "client/images/build", Management, To::Node
        => @upload images::build(r.cx, r.request, r.query).await;

    // The agent.
    Get "regions", Open, To::Agent => regions::list(r.cx, r.query, r.request).await;
    Get "status/leader", Open, To::AnyServer => agent::leader(r.cx, r.query);
    Get "status/peers", Open, To::AnyServer => agent::peers(r.cx, r.query);
    Get "agent/health", Open, To::Node => agent::health(r.cx, r.query);
    Get "metrics", Open, To::Agent => metrics::read(r.cx, r.query, r.request).await;
    Get "agent/self", Agent(Read), To::Node => agent::read_self(r.cx, r.query);
    Get "agent/members", Node(Read), To::Members => agent::members(r.cx, r.query);
    Get "agent/servers", Agent(Read), To::Node => agent::servers(r.cx, r.query);
    Put "agent/servers", Agent(Write), To::Node => raft::set_servers(r.cx, r.query);
    Put "agent/join", Agent(Write), To::Node => raft::join(r.cx, r.query, r.body()).await;
    Put "agent/force-leave", Agent(Write), To::Leader => raft::force_leave(r.cx, r.query).await;
    Put "agent/reload", Agent(Write), To::Node => agent::reload(r.cx, r.query).await;
    Get "agent/schedulers", Agent(Read), To::Node => schedulers::workers(r.cx, r.query);
    Get "agent/schedulers/config", Agent(Read), To::Node => schedulers::config(r.cx, r.query);
    Put "agent/schedulers/config", Agent(Write), To::Node => not_applicable::worker_pool_change();
    Any "agent/keyring/*", Agent(Write), To::Node => not_applicable::gossip_keyring();
    Get "agent/doctor", Management, To::Node => agent::doctor(r.cx, r.query).await;
    Get "agent/host", Agent(Read), To::NodeOrLeader
        => agent_debug::host(r.cx, r.query, r.request, r.auth).await;
    Get "agent/monitor", Agent(Read), To::NodeOrLeader
        => agent_debug::monitor(r.cx, r.query, r.request, r.auth).await;
    Get "agent/monitor/export", Agent(Read), To::NodeOrLeader
        => agent_debug::export(r.cx, r.query, r.request, r.auth).await;
    Get "agent/pprof/*", Agent(Write), To::Node => not_applicable::go_profile();

    // Cluster operations.
    Get "operator/scheduler/configuration", Operator(Read), To::State
        => operator::scheduler_config(r.cx, r.query);
    Put "operator/scheduler/configuration", Operator(Write), To::State
        => operator::set_scheduler_config(r.cx, r.query, r.body()).await;
    Get "operator/autopilot/configuration", Operator(Read), To::State
        => autopilot::read_config(r.cx, r.query);
    Put "operator/autopilot/configuration", Operator(Write), To::State
        => autopilot::set_config(r.cx, r.query, r.body()).await;
    Get "operator/autopilot/health", Operator(Read), To::State => autopilot::health(r.cx, r.query);
    Get "operator/upgrade-check/vault-workload-identity", Operator(Read), To::State
        => not_applicable::vault_upgrade_check();
    Get "operator/license", OperatorCapability(LicenseRead), To::State
        => Ok(unimplemented::license());
    Get "operator/snapshot", OperatorCapability(SnapshotSave), To::State
        => snapshot::save(r.cx, r.query, r.request.headers()).await;
    Put "operator/snapshot", Management, To::State
        => @upload snapshot::restore(r.cx, r.request).await;
    Get "operator/keyring/keys", OperatorCapability(KeyringRead), To::State
        => keyring::list(r.cx, r.query).await;
    Put "operator/keyring/rotate", OperatorCapability(KeyringRotate), To::State
        => keyring::rotate(r.cx, r.query).await;
    Delete "operator/keyring/key/*", OperatorCapability(KeyringDelete), To::State
        => keyring::remove(r.cx, r.query, r.id()).await;
    Get "operator/raft/configuration", Management, To::State => raft::configuration(r.cx, r.query);
    Delete "operator/raft/peer", Management, To::State => raft::remove_peer(r.cx, r.query).await;
    Put "operator/raft/transfer-leadership", Management, To::State
        => raft::transfer_leadership(r.cx, r.query).await;
    Put "operator/raft/voters", Management, To::State => raft::set_voters(r.cx, r.query);
    Get "operator/raft/info", Management, To::Agent => raft::info(r.cx, r.query);
    Put "operator/raft/recover", Management, To::Agent => raft::recover(r.cx);
    Put "operator/join-token", Management, To::State => raft::join_token(r.cx, r.query);
    Get "operator/regions", Management, To::Leader => regions::status(r.cx, r.query);
    Delete "operator/region/*", Management, To::Leader => regions::remove(r.cx, r.id()).await;
    Put "system/gc", Management, To::State => agent::gc(r.cx).await;
    Put "system/reconcile/summaries", Management, To::State
        => agent::reconcile_summaries(r.cx).await;

    // CSI. Most writes also need `read` on `plugin`, which their handlers check.
    Delete "volume/csi/*/delete", Any(Request, csi_volumes::WRITE), To::State
        => csi_volumes::delete(r.cx, r.query, r.id(), r.request.headers()).await;
    Delete "volume/csi/*/detach", Any(Request, csi_volumes::MOUNT), To::State
        => csi_volumes::detach(r.cx, r.query, r.id()).await;
    Put "volume/csi/*/create", Any(Request, csi_volumes::WRITE), To::State
        => csi_volumes::write(r.cx, r.query, r.body(), true).await;
    Get "volume/csi/**", Any(Request, csi_volumes::READ), To::State
        => csi_volumes::read(r.cx, r.query, r.rest()?).await;
    Put "volume/csi/**", Any(Request, csi_volumes::WRITE), To::State
        => csi_volumes::write(r.cx, r.query, r.body(), false).await;
    Delete "volume/csi/**", Any(Request, csi_volumes::WRITE), To::State
        => csi_volumes::deregister(r.cx, r.query, r.rest()?).await;
    Get "volumes/external", Any(Request, csi_volumes::LIST), To::Leader
        => csi_snapshots::external(r.cx, r.query).await;
    Get "volumes/snapshot", Any(Request, csi_volumes::LIST), To::Leader
        => csi_snapshots::list(r.cx, r.query, r.request.headers()).await;
    Put "volumes/snapshot", Any(Request, csi_volumes::WRITE), To::State
        => csi_snapshots::create(r.cx, r.query, r.body()).await;
    Delete "volumes/snapshot", Any(Request, csi_volumes::WRITE), To::State
        => csi_snapshots::delete(r.cx, r.query, r.request.headers()).await;
    Get "plugins", Plugin(List), To::State => csi_plugins::list(r.cx, r.query).await;
    Get "plugin/csi/**", Plugin(Read), To::State
        => csi_plugins::read(r.cx, r.query, r.rest()?).await;
    Delete "plugin/csi/**", Management, To::State => csi_plugins::delete(r.cx, r.rest()?);

    // Dynamic host volumes, and the list of both kinds.
    Get "volumes", Filtered, To::State => host_volumes::list(r.cx, r.query).await;
    Get "volumes/claims", Filtered, To::State => host_volumes::claims(r.cx, r.query).await;
    Delete "volumes/claim/*", Any(Request, host_volumes::DELETE), To::State
        => host_volumes::delete_claim(r.cx, r.query, r.id()).await;
    Put "volume/host/create", Any(Volume, host_volumes::CREATE), To::State
        => host_volumes::create(r.cx, r.query, r.body()).await;
    Put "volume/host/register", Any(Volume, host_volumes::REGISTER), To::State
        => host_volumes::register(r.cx, r.query, r.body()).await;
    Get "volume/host/*/usage", Any(Request, host_volumes::READ), To::Leader
        => host_volumes::usage(r.cx, r.query, r.id()).await;
    Delete "volume/host/*/delete", Any(Request, host_volumes::DELETE), To::State
        => host_volumes::delete(r.cx, r.query, r.id()).await;
    Get "volume/host/*", Any(Request, host_volumes::READ), To::State
        => host_volumes::read(r.cx, r.query, r.id()).await;
    Delete "volume/host/*", Any(Request, host_volumes::DELETE), To::State
        => host_volumes::delete(r.cx, r.query, r.id()).await;
    Get "volume/**", Any(Request, &[HostVolumeRead]), To::State
        => r.rest().map(|_| unimplemented::not_found("volume"));

    // ACLs. The router responds to all of these itself while ACLs are disabled.
    Put "acl/bootstrap", Management, To::State
        => acl_tokens::bootstrap(r.cx, r.query, r.body()).await;
    Put "acl/rotate", Management, To::State => acl_tokens::rotate(r.cx).await;
    Get "acl/policies", Filtered, To::State => acl::policies(r.cx, r.query).await;
    Get "acl/policy/self", Filtered, To::State => acl::own_policies(r.cx, r.query).await;
    Get "acl/policy/*", Filtered, To::State => acl::read_policy(r.cx, r.query, r.id()).await;
    Put "acl/policy/*", Management, To::State => acl::put_policy(r.cx, r.id(), r.body()).await;
    Delete "acl/policy/*", Management, To::State => acl::delete_policy(r.cx, r.id()).await;
    Get "acl/roles", Filtered, To::State => acl::roles(r.cx, r.query).await;
    Put "acl/role", Management, To::State => acl::put_role(r.cx, r.query, "", r.body()).await;
    Get "acl/role/*", Filtered, To::State => acl::read_role(r.cx, r.query, r.id()).await;
    Put "acl/role/*", Management, To::State => acl::put_role(r.cx, r.query, r.id(), r.body()).await;
    Delete "acl/role/*", Management, To::State => acl::delete_role(r.cx, r.id()).await;
    Get "acl/role/name/*", Filtered, To::State
        => acl::read_role_by_name(r.cx, r.query, r.id()).await;
    Get "acl/tokens", Management, To::State => acl_tokens::list(r.cx, r.query).await;
    Put "acl/token", Management, To::State => acl_tokens::put(r.cx, r.query, "", r.body()).await;
    Get "acl/token/self", Filtered, To::State => acl_tokens::read_self(r.cx, r.query).await;
    Put "acl/token/onetime", Filtered, To::State
        => acl_login::create_one_time_token(r.cx, r.query).await;
    Put "acl/token/onetime/exchange", Open, To::State
        => acl_login::exchange(r.cx, r.query, r.body()).await;
    Get "acl/token/*", Filtered, To::State => acl_tokens::read_token(r.cx, r.query, r.id()).await;
    Put "acl/token/*", Management, To::State
        => acl_tokens::put(r.cx, r.query, r.id(), r.body()).await;
    Delete "acl/token/*", Management, To::State => acl_tokens::delete(r.cx, r.id()).await;
    Get "acl/auth-methods", Open, To::State => acl_auth_methods::methods(r.cx, r.query).await;
    Put "acl/auth-method", Management, To::State
        => acl_auth_methods::put_method(r.cx, r.query, "", r.body()).await;
    Get "acl/auth-method/*", Management, To::State
        => acl_auth_methods::read_method(r.cx, r.query, r.id()).await;
    Put "acl/auth-method/*", Management, To::State
        => acl_auth_methods::put_method(r.cx, r.query, r.id(), r.body()).await;
    Delete "acl/auth-method/*", Management, To::State
        => acl_auth_methods::delete_method(r.cx, r.id()).await;
    Get "acl/binding-rules", Management, To::State => acl_auth_methods::rules(r.cx, r.query).await;
    Put "acl/binding-rule", Management, To::State
        => acl_auth_methods::put_rule(r.cx, r.query, "", r.body()).await;
    Get "acl/binding-rule/*", Management, To::State
        => acl_auth_methods::read_rule(r.cx, r.query, r.id()).await;
    Put "acl/binding-rule/*", Management, To::State
        => acl_auth_methods::put_rule(r.cx, r.query, r.id(), r.body()).await;
    Delete "acl/binding-rule/*", Management, To::State
        => acl_auth_methods::delete_rule(r.cx, r.id()).await;
    Put "acl/identity/client-introduction-token", Node(Write), To::State
        => not_applicable::introduction_token();
    Put "acl/login", Open, To::State => acl_login::login(r.cx, r.query, r.body()).await;
    Put "acl/oidc/auth-url", Open, To::State => acl_login::auth_url(r.cx, r.query, r.body()).await;
    Put "acl/oidc/complete-auth", Open, To::State
        => acl_login::complete_auth(r.cx, r.query, r.body()).await;
};
