//! The routes of the features that Nomad does not have.

use serde_json::Value;
use stead_model::audit;
use stead_model::consul::ExternalNode;
use stead_view::account::{SecondFactorKey, User, UserLink};
use stead_view::git::{Log, Repository};
use stead_view::reach::AppReach;
#[expect(clippy::wildcard_imports, reason = "the table names most views")]
use stead_view::*;

use crate::{Ignored, routes};

routes! {
    users() = GET "users" -> Vec<User>;
    invite_user() = PUT "users/invite" -> UserLink;
    reset_user() = PUT "users/reset" -> UserLink;
    set_user_role() = PUT "users/role" -> Ignored;
    delete_user() = PUT "users/delete" -> User;
    account() = GET "account" -> User;
    set_password() = PUT "account/password" -> Ignored;
    start_second_factor() = PUT "account/second-factor/start" -> SecondFactorKey;
    confirm_second_factor() = PUT "account/second-factor/confirm" -> Vec<String>;
    remove_second_factor() = PUT "account/second-factor/remove" -> Ignored;
    audit_log() = GET "audit" -> audit::Listing;
    reach() = GET "reach" -> Vec<AppReach>;
    checklist() = GET "checklist" -> Checklist;
    dismiss_checklist() = DELETE "checklist" -> Ignored;

    alerts() = GET "alerts" -> AlertStatus;
    add_channel() = PUT "alerts/channels" -> AlertChannel;
    remove_channel() = DELETE "alerts/channels" -> AlertChannel;
    set_heartbeat() = PUT "alerts/heartbeat" -> AlertHeartbeat;
    remove_heartbeat() = DELETE "alerts/heartbeat" -> AlertHeartbeat;
    test_channels() = PUT "alerts/test" -> Vec<AlertTestResult>;
    node_history() = GET "client/stats/history" -> UsageHistory;
    usage_summary() = GET "client/stats/summary" -> UsageHistory;
    alloc_history(id) = GET "client/allocation/*/stats/history" -> UsageHistory;
    job_history(id) = GET "client/job/@/stats/history" -> UsageHistory;

    accept_loss() = PUT "backup/accept" -> Value;
    cancel_backup() = PUT "backup/cancel" -> BackupOperation;
    check_backups() = PUT "backup/check" -> BackupOperation;
    backup_config() = GET "backup/config" -> BackupConfig;
    set_backup_config() = PUT "backup/config" -> BackupConfigured;
    remove_backup_target() = DELETE "backup/config" -> Ignored;
    backup_files() = PUT "backup/files" -> Value;
    backup_key() = GET "backup/key" -> BackupKey;
    backups() = GET "backup/list" -> Vec<Backup>;
    backup_operation() = GET "backup/operation" -> BackupOperation;
    prune_backups() = PUT "backup/prune" -> BackupPrune;
    repair_backups() = PUT "backup/repair" -> BackupOperation;
    restore() = PUT "backup/restore" -> RestorePlan;
    run_backup() = PUT "backup/run" -> BackupOperation;
    backup_setup() = GET "backup/setup" -> BackupSetup;
    set_up_backups() = PUT "backup/setup" -> BackupConfigured;
    test_backup_setup() = PUT "backup/setup/test" -> BackupSetupTest;
    backup_status() = GET "backup/status" -> BackupOverview;
    test_restore() = PUT "backup/test-restore" -> Ignored;
    data_copies() = GET "data/backups" -> DataCopies;
    download_data() = GET "data/download" -> Ignored;
    data_files() = GET "data/files" -> DataListing;
    job_data() = GET "data/volumes" -> JobData;
    trash() = GET "trash" -> TrashList;
    empty_trash() = DELETE "trash" -> TrashList;
    plan_trash_restore() = GET "trash/plan" -> Vec<String>;
    restore_trash() = PUT "trash/restore" -> BackupOperation;

    operations() = GET "operations" -> Vec<DataOperation>;
    cancel_operation() = PUT "operations/cancel" -> DataOperation;
    updates() = GET "updates" -> ImageUpdates;
    apply_update() = PUT "updates/apply" -> UpdateRun;
    check_updates() = PUT "updates/check" -> ImageUpdates;
    moves() = GET "moves" -> Vec<Move>;
    start_move() = PUT "moves" -> Move;
    cancel_move() = PUT "moves/cancel" -> Move;
    discard_move() = PUT "moves/discard" -> Move;
    failovers() = GET "failovers" -> Vec<Failover>;
    fail_over() = PUT "failovers" -> Failover;
    standbys() = GET "standby" -> Vec<Standby>;
    discard_standby() = PUT "standby/discard" -> Standby;

    images() = GET "client/images" -> Vec<Image>;
    remove_image() = DELETE "client/images" -> RemovedImages;
    prune_images() = PUT "client/images/gc" -> RemovedImages;
    load_image() = PUT "client/images/load" -> ImageEvent;
    pull_image() = PUT "client/images/pull" -> ImageEvent;
    repositories() = GET "git/repositories" -> Vec<Repository>;
    repository(name) = GET "git/repository/*" -> Repository;
    put_repository(name) = PUT "git/repository/*" -> Repository;
    remove_repository(name) = DELETE "git/repository/*" -> Ignored;
    deploy_repository(name) = PUT "git/repository/*/deploy" -> Repository;
    repository_log(name) = GET "git/repository/*/log" -> Log;
    pause_repository(name) = PUT "git/repository/*/pause" -> Repository;
    resume_repository(name) = PUT "git/repository/*/resume" -> Repository;
    deliver_webhook(name) = PUT "git/repository/*/webhook" -> Value;

    addresses() = GET "ingress/addresses" -> IngressAddresses;
    add_address() = PUT "ingress/addresses" -> IngressAddress;
    remove_address() = DELETE "ingress/addresses" -> IngressAddress;
    ingress_ca() = GET "ingress/ca" -> Value;
    certificates() = GET "ingress/certificates" -> Value;
    add_certificate() = PUT "ingress/certificates" -> Value;
    remove_certificate() = DELETE "ingress/certificates" -> Value;
    renew_certificate() = PUT "ingress/certificates/renew" -> Value;
    check_dns() = GET "ingress/dns" -> DnsCheck;
    sleep() = PUT "ingress/sleep" -> Ignored;
    ingress() = GET "ingress/status" -> IngressReport;
    wake() = PUT "ingress/wake" -> Ignored;
    node_ingress() = GET "client/ingress" -> Value;
    access_log() = GET "client/ingress/logs" -> Value;

    set_mesh() = PUT "mesh/config" -> Ignored;
    rotate_mesh_keys() = PUT "mesh/rotate" -> Ignored;
    mesh() = GET "mesh/status" -> MeshStatus;
    intentions() = GET "connect/intentions" -> Vec<ConnectIntention>;
    put_intention() = PUT "connect/intentions" -> ConnectIntention;
    delete_intention() = DELETE "connect/intentions" -> ConnectIntention;
    connect() = GET "connect/status" -> ConnectStatus;
    autoscaler() = GET "scaling/status" -> AutoscalerStatus;
    external_nodes() = GET "consul/external" -> Vec<ExternalNode>;
    register_external() = PUT "consul/external/register" -> Ignored;
    deregister_external() = PUT "consul/external/deregister" -> Ignored;
    consul_key(key) = GET "consul/kv/*" -> Value;
    put_consul_key(key) = PUT "consul/kv/*" -> Ignored;
    delete_consul_key(key) = DELETE "consul/kv/*" -> Ignored;
    consul_tree(prefix) = GET "consul/tree/*" -> Value;
    delete_consul_tree(prefix) = DELETE "consul/tree/*" -> Value;
    vault_grants() = GET "vault/grants" -> Value;
    add_vault_grant() = PUT "vault/grants" -> Value;
    remove_vault_grant() = DELETE "vault/grants" -> Value;
    vault_mounts() = GET "vault/mounts" -> Value;
    put_vault_mount(path) = PUT "vault/mount/**" -> Ignored;
    delete_vault_mount(path) = DELETE "vault/mount/**" -> Ignored;
    secrets() = GET "vault/secrets" -> Vec<String>;
    secret(path) = GET "vault/secret/**" -> Value;
    put_secret(path) = PUT "vault/secret/**" -> Value;
    delete_secret(path) = DELETE "vault/secret/**" -> Ignored;
}
