//! Every Rust path that was public in 0.1.0, as an alias of the item's current path (table).
//!
//! Exists only so that programs written against 0.1.0 keep compiling. Code in this repository uses
//! the current paths. When a listed item is renamed or moved, change its alias; never delete it.

/// Top-level modules of 0.1.0 that are now crates of the workspace, or were removed while empty.
pub(crate) mod crates {
    pub mod docs {
        pub mod architecture {}
        pub mod state_machines {}
        pub mod glossary {}
    }
    pub mod model {
        pub use stead_model::{
            Affinity, AllocCheck, AllocId, AllocMetric, AllocatedResources, Allocation,
            CheckStatus, ClientStatus, Constraint, Deployment, DeploymentId, DeploymentStatus,
            DesiredStatus, EvalId, EvalStatus, EvalTrigger, Evaluation, Index, Items, Job, JobKey,
            JobStatus, JobType, KeyId, Manifest, MonotonicTime as Steady, Nanos, NetworkResource,
            Node, NodeId, NodeStatus, Plan, PlanResult, Port, Registration, Resources, RootKey,
            RootKeyState, Sealed, SealedKeyring, SealedVariable, Service, ServiceCheck, ServiceKey,
            ServiceRegistration, Spread, SpreadTarget, StoredRow, Task, TaskEvent, TaskGroup,
            TaskState, Timestamp, Variable, VariableKey, VariableLock, VariableMetadata,
        };

        pub mod acl {
            pub use stead_model::acl::{
                ANONYMOUS, Acl as Access, AclPolicy, AclRole, AclToken, Capability, Denied, JobAcl,
                Level, Permission as Right, PolicyLink, RoleLink, Rules, Secret, TokenType,
                WorkloadScope as Own,
            };

            pub mod access {
                pub use stead_model::acl::access::{
                    Acl as Access, Denied, Permission as Right, WorkloadScope as Own,
                };
            }

            pub mod rules {
                pub use stead_model::acl::rules::{
                    Capability, HostVolumeCapability, Level, LevelRule, NamespaceRule,
                    NodePoolCapability, OperatorCapability, OperatorRule, PathRule, Rule, Rules,
                    VariableCapability, VariablesRule, host_volume_policy, implied,
                    namespace_policy, node_pool_policy, operator_policy,
                };
            }
        }

        pub mod allocation {
            pub use stead_model::allocation::{
                AllocDeploymentStatus, AllocNetworkStatus, AllocStateChange, Allocation,
                ClientStatus, DesiredStatus, DesiredTransition, EXPIRED, RescheduleEvent,
                RescheduleTracker, TaskEvent, TaskPhase, TaskState,
            };
        }

        pub mod compact {
            pub use stead_model::sparse_json::text;
        }

        pub mod constraint {
            pub use stead_model::constraint::{Affinity, Constraint, Spread, SpreadTarget};
        }

        pub mod cores {
            pub use stead_model::cpuset::{list, read};
        }

        pub mod cron {
            pub use stead_model::cron::{Cron, CronError};
        }

        pub mod deployment {
            pub use stead_model::deployment::{Deployment, DeploymentState, DeploymentStatus};
        }

        pub mod duration {
            pub use stead_model::duration::{DurationError, format, parse};
        }

        pub mod evaluation {
            pub use stead_model::evaluation::{EvalStatus, EvalTrigger, Evaluation};
        }

        pub mod event {
            pub use stead_model::event::Event;
        }

        pub mod gauge {
            pub use stead_model::gauge::{Gauge, Labels, float, launch};
        }

        pub mod glob {
            pub use stead_model::glob::matches as fits;
        }

        pub mod go {
            pub use stead_model::go_json::{Empty, deserialize, serialize};
        }

        pub mod group {
            pub use stead_model::group::{EphemeralDisk, ScalingPolicy, TaskGroup};
        }

        pub mod hash {
            pub use stead_model::hash::{HashMap, HashSet};
        }

        pub mod id {
            pub use stead_model::id::{
                AllocId, DeploymentId, EvalId, JobKey, KeyId, NodeId, ServiceKey, VariableKey,
            };
        }

        pub mod job {
            pub use stead_model::job::{
                ChildrenSummary, GroupSummary, Job, JobStatus, JobSubmission, JobSummary, JobType,
                JobUi, JobUiLink, JobVersionTag,
            };
        }

        pub mod metric {
            pub use stead_model::metric::{AllocMetric, NodeScore};
        }

        pub mod network {
            pub use stead_model::network::{CniConfig, DnsConfig, NetworkResource, Port};
        }

        pub mod node {
            pub use stead_model::node::{
                DrainMetadata, DrainStrategy, DriverInfo, Eligibility, HostNetworkInfo,
                HostVolumeInfo, MetaChange, Node, NodeAddress, NodeCpu, NodeDevice, NodeDisk,
                NodeEvent, NodeMemory, NodeNetwork, NodeProcessors, NodeReservedCpu,
                NodeReservedNetworks, NodeReservedResources, NodeResources, NodeStatus,
            };
        }

        pub mod plan {
            pub use stead_model::plan::{
                DeploymentStatusUpdate, DesiredUpdates, Plan, PlanAnnotations, PlanResult,
            };
        }

        pub mod policy {
            pub use stead_model::policy::{
                DisconnectStrategy, MigrateStrategy, ParameterizedJobConfig, PeriodicConfig,
                ReschedulePolicy, RestartPolicy, UpdateStrategy,
            };
        }

        pub mod resources {
            pub use stead_model::resources::{
                AllocatedCpu, AllocatedDevice, AllocatedMemory, AllocatedPort, AllocatedResources,
                AllocatedSharedResources, AllocatedTaskResources, Numa, RequestedDevice, Resources,
            };
        }

        pub mod root_key {
            pub use stead_model::root_key::{RootKey, RootKeyState, Rotation};
        }

        pub mod service {
            pub use stead_model::service::{
                AllocCheck, CheckRestart, CheckStatus, Registration, Service, ServiceCheck,
                ServiceRegistration, Weights,
            };
        }

        pub mod shared {
            pub use stead_model::cow_vec::SharedVec;
        }

        pub mod snapshot {
            pub use stead_model::snapshot::{
                Manifest, PassphraseWrappedKey as UnderPassphrase, SealedKeyring, StoredRow,
                TableSize,
            };
        }

        pub mod task {
            pub use stead_model::task::{
                Action, ChangeScript, Consul, DRIVERS, DispatchPayload, Lifecycle, LogConfig, Task,
                TaskArtifact, Template, WaitConfig, WorkloadIdentity, canonical_driver,
                secret_references,
            };
        }

        pub mod time {
            pub use stead_model::time::{MonotonicTime as Steady, Nanos, Timestamp};

            pub mod rfc3339 {
                pub use stead_model::time::rfc3339::{deserialize, serialize};
            }

            pub mod rfc3339_or_null {
                pub use stead_model::time::rfc3339_or_null::{deserialize, serialize};
            }
        }

        pub mod usage {
            pub use stead_model::usage::{
                Capacity, ExhaustedDimension as Shortage, HostAddress, NodeUsage as NodeUse,
                PeakResources as Sum, PortRanges, UsedPort,
            };
        }

        pub mod variable {
            pub use stead_model::variable::{
                Items, Sealed, SealedVariable, Variable, VariableLock, VariableMetadata,
            };
        }

        pub mod volume {
            pub use stead_model::volume::{MountOptions, VolumeMount, VolumeRequest};
        }
    }

    pub mod api {
        pub mod acl {
            pub use stead_api::acl::{
                PolicyRequest, RoleRequest, TokenRequest, TokenTtlBounds as Lifetime, policy, role,
                rules, token,
            };
        }

        pub mod admission {
            pub use stead_api::admission::{
                AdmissionContext as Surroundings, AdmissionError as Invalid, JobLimits,
                MultiError as Errors, Warnings, admit,
            };
        }

        pub mod client {
            pub use stead_api::FAILED;
            pub use stead_cli::client::{
                BodyStream as Pieces, Client, ClientConfig, ClientError, Duplex, Query,
                RequestBody, Response as Answer, Socket, buffered as whole, escape, streamed,
            };
        }

        pub mod decode {
            pub use stead_api::decode::{
                DecodeError, from_slice, from_value,
                from_value_with_unknown_keys as from_value_noting, parse,
            };
        }

        pub mod diff {
            pub use stead_api::diff::{
                DiffType, FieldDiff, JobDiff, ObjectDiff, TaskDiff, TaskGroupDiff, annotate,
                between, between_versions,
            };

            pub mod text {
                pub use stead_api::diff::text::{Color, job};
            }
        }

        pub mod duration {
            pub use stead_api::duration::{DurationError, format, parse, round};
        }

        pub mod filter {
            pub use stead_api::filter::{EvalError, FieldType as Shape, Filter, ParseError};
        }

        pub mod job {
            pub use stead_api::job::{
                Affinity, Constraint, ConsulConnect, Dict, Job, JobUi, JobUiLink, JobVersionTag,
                List, NetworkResource, Resources, Service, ServiceCheck, Spread, Task, TaskGroup,
            };

            pub mod connect {
                pub use stead_api::job::connect::{
                    ConsulConnect, ExposeConfig, ExposePath, Gateway, GatewayBindAddress,
                    GatewayIngress, GatewayListener, GatewayMesh, GatewayProxy, GatewayService,
                    GatewayTerminating, GatewayTls, GatewayTlsSds, HeaderModifiers, LinkedService,
                    MeshGateway, Proxy, SidecarService, SidecarTask, TransparentProxy, Upstream,
                };
            }

            pub mod constraint {
                pub use stead_api::job::constraint::{Affinity, Constraint, Spread, SpreadTarget};
            }

            pub mod group {
                pub use stead_api::job::group::{EphemeralDisk, ScalingPolicy, TaskGroup};
            }

            pub mod identity {
                pub use stead_api::job::identity::{Consul, Secret, Vault, WorkloadIdentity};
            }

            pub mod network {
                pub use stead_api::job::network::{CniConfig, DnsConfig, NetworkResource, Port};
            }

            pub mod policy {
                pub use stead_api::job::policy::{
                    DisconnectStrategy, MigrateStrategy, Multiregion, MultiregionRegion,
                    MultiregionStrategy, ParameterizedJobConfig, PeriodicConfig, ReschedulePolicy,
                    RestartPolicy, UpdateStrategy,
                };
            }

            pub mod resources {
                pub use stead_api::job::resources::{NumaResource, RequestedDevice, Resources};
            }

            pub mod service {
                pub use stead_api::job::service::{
                    CheckRestart, Service, ServiceCheck, ServiceWeights,
                };
            }

            pub mod task {
                pub use stead_api::job::task::{
                    Action, CsiPluginConfig, DispatchPayloadConfig, LogConfig, Task, TaskLifecycle,
                    TaskSchedule, TaskScheduleCron,
                };
            }

            pub mod template {
                pub use stead_api::job::template::{
                    ChangeScript, TaskArtifact, Template, WaitConfig,
                };
            }

            pub mod volume {
                pub use stead_api::job::volume::{MountOptions, VolumeMount, VolumeRequest};
            }
        }

        pub mod number {
            pub use stead_api::number::{
                ParseError, parse_bool, parse_int, parse_mode, parse_uint, quote,
            };
        }

        pub mod regexp {
            pub use stead_api::regexp::compile;
        }

        pub mod secure {
            pub use stead_cli::client::tls::TlsConfig;
        }

        pub mod size {
            pub use stead_api::size::{binary, parse};
        }

        pub mod snapshot {
            pub use stead_api::snapshot::{Snapshot, SnapshotError, write};
        }

        pub mod variable {
            pub use stead_api::variable::{Lock, Variable};
        }
    }

    pub mod jobspec {
        pub use stead_jobspec::{
            Diagnostic, EXAMPLE, Entry, Host, Inputs, LocalHost, MAX_SOURCE, NoFiles, ParseError,
            Position, ReadError, SHORT_EXAMPLE, Source, SourceLocation as Place, format_error,
            formatted, parse, parse_api_json, parse_plain, parse_policy, read_source, spread,
        };
    }

    pub mod scheduler {
        pub use stead_scheduler::{
            Algorithm, Config, Input, Lookup, NodeSet, Outcome, Preemption, schedule,
        };

        pub mod assign {
            pub use stead_scheduler::assign::ResourceAsk as Ask;
        }

        pub mod audit {
            pub use stead_scheduler::invariants::problems;
        }

        pub mod constraint {
            pub use stead_scheduler::constraint::{
                ConstraintCache as Compiled, DISTINCT_HOSTS, DISTINCT_PROPERTY, escapes_class,
                resolve, text,
            };
        }

        pub mod distinct {
            pub use stead_scheduler::distinct::{
                DistinctProperty, PropertySet as PropertyUse,
                has_distinct_hosts as wants_distinct_hosts,
            };
        }

        pub mod feasible {
            pub use stead_scheduler::feasible::{Requirements, computed_class, has_driver};
        }

        pub mod generic {
            pub use stead_scheduler::generic::schedule;
        }

        pub mod input {
            pub use stead_scheduler::input::{
                Algorithm, Config, Input, Lookup, NodeSet, Preemption, in_datacenters, may_host,
            };
        }

        pub mod outcome {
            pub use stead_scheduler::outcome::Outcome;
        }

        pub mod placer {
            pub use stead_scheduler::placer::{Placement as Placed, Placer, SelectOptions as Wish};
        }

        pub mod preempt {
            pub use stead_scheduler::preempt::{score, victims};
        }

        pub mod rank {
            pub use stead_scheduler::rank::{
                Score, affinities, affinity, anti_affinity, as_f64, packing,
            };
        }

        pub mod reconcile {
            pub use stead_scheduler::reconcile::{
                AllocSet as Set, Changes, PlaceRequest as Place, Reconciler, StopRequest as Stop,
                by_node, has_unconfirmed_stop as ended_unheard, ran_successfully,
            };

            pub mod reason {
                pub use stead_scheduler::reconcile::reason::{
                    LOST, MIGRATING, NOT_NEEDED, RECONNECTED, RESCHEDULED, TAINTED, UNKNOWN,
                    UPDATING,
                };
            }
        }

        pub mod reschedule {
            pub use stead_scheduler::reschedule::{
                delay, due, ended_at, next_delay, policy_of, tracker,
            };
        }

        pub mod seed {
            pub use stead_scheduler::rng::Rng as Sequence;
        }

        pub mod spread {
            pub use stead_scheduler::spread::Spreads;
        }

        pub mod system {
            pub use stead_scheduler::system::schedule;
        }

        pub mod updated {
            pub use stead_scheduler::inplace::{must_replace, templates_changed as are_rewritten};
        }

        pub mod version {
            pub use stead_scheduler::version::{
                Version, VersionConstraints as Conditions, VersionSyntax as Flavour,
            };
        }
    }

    pub mod state {
        pub use stead_state::{
            AclChange, Applied, ApplyError as Refusal, Change, Command, EventBatch, FirstPlan,
            Object, Operation as Intent, Reply, RestoreStep as Restoration, Row, RowError, RowKey,
            RowTable, State, StateEvent, Table, Topic, VersionKey, Watch, apply,
        };

        pub mod command {
            pub use stead_state::command::{
                AclChange, ApplyError as Refusal, Command, FirstPlan, LockOperation, NodeDrain,
                Operation as Intent, RekeyedVariable as SealedAgain, Reply, RowTable,
            };
        }

        pub mod disk {
            pub use stead_state::disk::{Disk, DiskError, Loaded};
        }

        pub mod restoration {
            pub use stead_state::restore::{RestoreChunk as Part, RestoreStep as Restoration};
        }

        pub mod watch {
            pub use stead_state::watch::{
                EventBatch, Subscription, SubscriptionEnd, Topic, Watch, WatchGuard as Waiting,
            };
        }
    }

    pub mod raft {
        pub use stead_raft::{
            Bootstrap, Leadership, LogError, Member, MemberChange, MemberStatus, MembershipError,
            NullTransport as Unconnected, OpenError, Peer, Progress, ProposeError, RaftConfig,
            RaftHandle, RaftStats, RecoveryError, Retention, Role, RpcError, RpcKind, Storage,
            Timing, Transport, TransportError, cancel_recovery as withdraw, has_cluster as belongs,
            named, open, peers_to_remove as given_up, prepare_recovery as prepare,
        };

        pub mod growth {
            pub use stead_raft::resize::{ServerStatus as Seat, Step, next};
        }
    }

    pub mod server {
        pub use stead_server::{
            AllocCursor as SeenAllocs, BrokerStats as Queues, DeploymentChanged, DeregisterJob,
            Dispatch, Dispatched, DryRun, ForceReschedule as Failed, JobChanged,
            LeaderEpoch as Reign, NodeAllocs, NodeChanged, NodeLease, Preserve as Kept, Proposed,
            PutVariable, RaftStats, RegisterJob, Restorable, SchedulerConfig, Server, ServerConfig,
            ServerError, ServerHealth, SetAllocHealth as Health, VariableConflict as Contested,
            Workload,
        };

        pub mod blocked {
            pub use stead_server::leader::evals::blocked_evals::{Action, BlockedEvals as Blocked};
        }

        pub mod deployments {
            pub use stead_server::leader::deployment_watcher::{
                Action, View, WatcherState as Memory, reconcile as look, rollback,
            };
        }

        pub mod dispatch {
            pub use stead_server::dispatch::Dispatch;
        }

        pub mod drainer {
            pub use stead_server::leader::drainer::{Step, View, deadline, reconcile as look};
        }

        pub mod eval_broker {
            pub use stead_server::leader::evals::eval_broker::{
                Action, Delivery, EvalBroker, WaiterId,
            };
        }

        pub mod gc {
            pub use stead_server::leader::gc::{
                Garbage, Thresholds, expired_tokens as ended_tokens, garbage, old_keys,
                unneeded_keys,
            };
        }

        pub mod heartbeats {
            pub use stead_server::leader::heartbeat::{HeartbeatConfig as Pace, Heartbeats};
        }

        pub mod periodic {
            pub use stead_server::leader::periodic::{Periodic, is_missed, overlaps};
        }

        pub mod touched {
            pub use stead_server::leader::triggers::{
                PendingTriggers as Expected, Triggers as Touched, pending_triggers as expect,
            };
        }
    }

    pub mod client {
        pub use stead_client::{
            ClientConfig, ClientDeps as Parts, ClientEndpoint as Local, ClientError,
            ClientHandle as Running, DesiredAllocs as Desired, InitializedClient as Prepared,
            Lease, StartError, Upstream, UpstreamError,
        };

        pub mod alloc {
            pub mod check {
                pub use stead_client::alloc::check::{
                    CheckKind as Question, ResolvedCheck as Planned,
                };
            }

            pub mod dir {
                pub use stead_client::alloc::dir::{AllocDir, DirError};
            }

            pub mod health {
                pub use stead_client::alloc::health::{
                    CheckHealth as Gate, HealthCriteria as Terms, HealthStatus as Verdict,
                    TaskHealth as Member, TemplateHealth as Templates, evaluate as look,
                };
            }

            pub mod lifecycle {
                pub use stead_client::alloc::lifecycle::{
                    Action, Event, Lifecycle, LifecycleHook as Role, TaskReport as Report,
                    TaskStatus as Stand,
                };
            }

            pub mod network {
                pub use stead_client::alloc::network::{
                    RequestError, host_networks, is_bridged, port_bindings as published,
                    reported_status as told, request, with_node_addresses, without_setup as bare,
                };
            }

            pub mod offer {
                pub use stead_client::alloc::registration::{
                    RegistrationContext as Ground, ResolvedService as Offer,
                    TaskAvailability as Presence, is_up, resolve_services as offers,
                };
            }

            pub mod status {
                pub use stead_client::alloc::status::{
                    derive, reported as told, stop_on_client_after as alone_for_at_most,
                };
            }
        }

        pub mod config {
            pub use stead_client::config::{
                ClientConfig, DnsConfig, HostNetwork, HostVolume, Overrides, Reserved,
            };
            pub use stead_model::NOMAD_VERSION;
        }

        pub mod fingerprint {
            pub use stead_client::fingerprint::{
                Address, Cpu, Fingerprint, Interface, addresses, detect as look, disk_usage,
                free_mb, interfaces,
            };
        }

        pub mod identity {
            pub use stead_client::identity::{Identity, IdentityError};
        }

        pub mod journal {
            pub use stead_client::journal::{
                AllocRow, Entry, Journal, JournalError, Recovered, TaskRow, Writer,
            };
        }

        pub mod local {
            pub use stead_client::endpoint::{
                AllocUsage, ClientEndpoint as Local, CoreUsage, CpuStats, DiskUsage, FileInfo,
                HostMemory, HostUsage, ImageUser, MemoryStats, OpenedFile, TaskUsage, Usage,
            };
        }

        pub mod metadata {
            pub use stead_client::metadata::Metadata;
        }

        pub mod reconcile {
            pub use stead_client::reconcile::{AllocDiff as Steps, LocalAlloc as Known, reconcile};
        }

        pub mod site {
            pub use stead_client::context::{
                ClientContext as Site, Settings, monotonic_now as steady, now,
                past_to_monotonic as recalled, sleep_until as until,
                sleep_until_monotonic as until_steady, step_clock as moment, wake_by as sooner,
            };
        }

        pub mod status {
            pub use stead_client::status::PendingUpdates as StatusBoard;
        }

        pub mod task {
            pub mod env {
                pub use stead_client::task::env::{
                    Dirs, EnvInputs as Scene, environment, identity, is_denied,
                };
            }

            pub mod event {
                pub use stead_client::task::event::{Exit, TaskEventKind as Happening};
            }

            pub mod interpolate {
                pub use stead_client::task::interpolate::Interpolator as Names;
            }

            pub mod lifecycle {
                pub use stead_client::task::lifecycle::{
                    Action, Event, Lifecycle, LifecycleConfig as Terms, ShutdownDelay as Delay,
                    StepClock as Moment, StopReason as Purpose,
                };
            }

            pub mod prepare {
                pub use stead_client::task::prepare::{PrepareError, TaskSandbox as Attached};
            }

            pub mod restart {
                pub use stead_client::task::restart::{
                    ExitReason as Ending, OnSuccess, RestartDecision as Verdict,
                    RestartTracker as Tracker, WITHIN_POLICY,
                };
            }

            pub mod signal {
                pub use stead_client::task::signal::number;
            }
        }

        pub mod template {
            pub mod change {
                pub use stead_client::template::change_mode::{
                    ChangeAction as Change, Debounce as Gathering, splay,
                };
            }

            pub mod mentions {
                pub use stead_client::template::alloc_refs::AllocRefs as Mentions;
            }

            pub mod place {
                pub use stead_client::template::paths::{ConfinedPath as Place, resolve as of};
            }
        }

        pub mod upstream {
            pub use stead_client::upstream::{
                DesiredAllocs as Desired, Lease, TaskIdentity as Asker, Upstream, UpstreamError,
                WatchQuery as Question, WatchResult as Told,
            };
        }

        pub mod workload {
            pub use stead_client::workload::TaskCredentials as Given;

            pub mod identity {
                pub use stead_client::workload::identity::{file, renewal, variable};
            }

            pub mod secret {
                pub use stead_client::workload::secret::{
                    Secret, missing, secrets, unknown, values,
                };
            }

            pub mod socket {
                pub use stead_client::workload::socket::TaskSocket;
            }
        }
    }

    pub mod driver {
        pub use stead_driver::{
            Device, Driver, DriverError, Drivers, EtcFiles, ExecEvent, ExecInput, ExecOutput,
            ExecRequest, ExecSession, ExitResult, Fingerprint, ImageRequirement as ImageNeed,
            ImageRoot, Isolation, LogPolicy, Mount, NetworkRequirement as NetworkNeed, Plan,
            ProcessId, RegistryAuth, Resources, Settings, StoredHandle, TaskConfig, TaskContext,
            TaskDirs, TaskHandle, TaskStats, TerminalSize, become_subreaper, gid, owner,
            static_config_error as flaw, uid,
        };

        pub mod shim {
            pub use stead_driver::shim::main;

            pub mod launch {
                pub use stead_driver::shim::launch::Program;
            }
        }
    }

    pub mod image {
        pub use stead_image::{
            Auth, CredentialsError, Digest, DigestError, Event, Image, ImageConfig, ImageError,
            LayerError, Name, Platform, PlatformError, Progress, PullPolicy, Reference,
            ReferenceError, RegistryConfig, RegistryError, Removed, Request, Store, StoreConfig,
            Summary, UnpackLimit, Upload, docker_login,
        };

        pub mod overlay {
            pub use stead_image::overlay::{OverlayError, mount, unmount};
        }
    }

    pub mod logs {
        pub use stead_driver::logs::Stream;

        pub mod follow {
            pub use stead_driver::logs::follow::{AtEnd, Follow, Origin, Piece};
        }

        pub mod rotate {
            pub use stead_driver::logs::rotate::{Policy, Writer};
        }
    }

    pub mod network {
        pub use stead_network::{
            ForwardingMode as Reach, Mode, Network, NetworkConfig, NetworkError, NetworkPlan,
            NetworkRequest, NetworkStatus, PortRequest, Protocols, Restored, Settings,
            firewall_advice, missing_features,
        };

        pub mod dns {
            pub use stead_network::dns::{PORT, advice, own_table, own_table_name, redirect};
        }

        pub mod files {
            pub use stead_network::etc_files::{
                HOST_RESOLV_CONFS, TaskFiles, first_reachable, nameservers, texts,
            };
        }

        pub mod holder {
            pub use stead_network::port_owner::{
                PortOwner as Holder, PortOwnerInfo as HeldBy, find,
            };
        }

        pub mod ipam {
            pub use stead_network::ipam::{Pool, Subnet4, Subnet6, SubnetError};
        }

        pub mod plan {
            pub use stead_network::plan::{Leases, PlanError, Settings, plan};
        }

        pub mod ports {
            pub use stead_network::ports::Ports;
        }

        pub mod request {
            pub use stead_network::types::{
                Address4, Address6, Attachment, BindScope as Scope, Dns, Mode, NetworkPlan,
                NetworkRequest, PlannedPort, PortBindings as Published, PortRequest, Protocol,
                Protocols,
            };
        }

        pub mod rules {
            pub use stead_network::rules::{
                Chain, DEFAULT_BRIDGE, Element, Expression, Family, ForwardingMode as Reach, Hook,
                Map, PROBE_PORT, ProbeTarget, Table, TableInput, elements, table, table_name,
            };
        }
    }

    pub mod artifact {
        pub use stead_client::artifact::{
            ArchiveError, ArtifactError, ArtifactFetcher as Artifacts, Limits, SourceError, Target,
            Warning as Note,
        };
    }

    pub mod autoscaler {}

    pub mod checks {
        pub use stead_client::checks::{Outcome, Probe, RootStore as Trust};

        pub mod probe {
            pub use stead_client::checks::probe::{
                GrpcProbe, HttpProbe, Outcome, Probe, run as ask,
            };
        }

        pub mod trust {
            pub use stead_client::checks::tls::{RootStore as Trust, Tls};
        }

        pub mod verdict {
            pub use stead_client::checks::state::{
                Action, Check, CheckConfig as Terms, Event, RestartThreshold as Patience,
            };
        }
    }

    pub mod device {}

    pub mod discovery {
        pub mod catalog {
            pub use stead_client::discovery::catalog::{instances, names};
        }

        pub mod dns {
            pub use stead_client::discovery::dns::{
                Domain, Instance, Listener, ServiceLookup as Surroundings, Transport,
            };

            pub mod answer {
                pub use stead_client::discovery::dns::answer::encode;
            }

            pub mod question {
                pub use stead_client::discovery::dns::question::{
                    Disposition as Packet, Domain, QueryTarget as Wanted, Question, read,
                };
            }
        }
    }

    pub mod secrets {
        pub use stead_server::secrets::{
            Credential, FileError, KeyEncryptionKey, Keyring, KeyringError, reveal,
        };

        pub mod access {
            pub use stead_server::secrets::implicit_acl::paths;
        }

        pub mod rules {
            pub use stead_server::secrets::validate::{check_items, check_lock, check_path};
        }

        pub mod token {
            pub use stead_model::jwt::{Algorithm, Claims, Token};
        }
    }

    pub mod template {
        pub use stead_template::{
            DENIED, DataResult as Answer, DataSource as Known, Dependencies as Reads, Dependency,
            DependencyStatus as Standing, InterfaceAddress, Rendering, Settings, SideFile,
            VariablePath as Place, check, find_addresses, render, show,
        };

        pub mod dependency {
            pub use stead_template::dependency::{
                Dependencies as Reads, Dependency, DependencyStatus as Standing,
                VariablePath as Place,
            };
        }

        pub mod environment {
            pub use stead_template::environment::parse;
        }

        pub mod go {
            pub use stead_template::go::{
                Fuel, Key, Library, Limits, List, MAX_TEXT, Map, MissingKey, Object, Options,
                Signature, Stage, Template, TemplateError, Text, Type, Value, format_float,
                parse_float, parse_int, parse_uint, print, quote, same,
            };
        }

        pub mod known {
            pub use stead_template::data_source::{
                DataResult as Answer, DataSource as Known, InterfaceAddress,
            };
        }
    }

    pub mod volume {
        pub use stead_client::volume::{Bind, VolumeError, binds};
    }

    pub mod http {
        pub use stead_http::{
            Acl, AgentInfoSource as Facts, AuthExpiry as Lasting, Body, Context,
            Forwarder as Others, Hop as Station, LeaderContact as Contact, Listener,
            NodeApi as Local, Router, Telemetry, answer, is_quorum_lost as says_lost, router,
            serve, serve_admin_socket as serve_root, serve_tasks,
        };

        pub mod local {
            pub use stead_http::node_api::{
                AllocRequest, ExecInput, ExecOutput, ExecRequest, ExecSession, FileChunk as Piece,
                FileInfo, FileStream as Pieces, NodeApi as Local, NodeApiError as LocalError,
                NodeApiResult as LocalResult, NodeRequest, Origin, ReadRequest,
            };
        }

        pub mod local_images {
            pub use stead_http::image_api::{
                Archive, ImageApi as Images, ImageEvent, ImageEvents, ImageInfo, ImageUser,
                LayerProgress, LayerStage, PullRequest, RegistryAuth, RemovedImages,
            };
        }

        pub mod onward {
            pub use stead_http::middleware::forward::{
                Destination as Whom, ForwardError as Unanswered, Forwarder as Others,
                Hop as Station, NO_LEADER, RPC_HOLD_TIMEOUT as HOLD, ResizeProgress as Grown,
                is_idempotent as changes_nothing,
            };
        }
    }

    pub mod sys {
        pub mod address {
            pub use stead_sys::address::server_rpc_addr as of_server;
        }

        pub mod clock {
            pub use stead_sys::clock::{
                ClockSample as Reading, monotonic, steady_nanos, unix_nanos, uptime,
            };
        }

        pub mod command {
            pub use stead_sys::command::command;
        }

        pub mod fs {
            pub use stead_sys::fs::{
                Owner, Resolve, anonymous_file as unnamed, explain_escape as explained,
                free_bytes as room, listen_in, make_dirs, open_beneath, open_in_root,
                preallocate_wal as stretch_wal, remove_with_temporaries as remove_written,
                reopen_regular_file as open_found, try_lock_file as hold, write_atomic,
            };
        }

        pub mod ids {
            pub use stead_sys::ids::{random_u64, uuid};
        }

        pub mod open_files {
            pub use stead_sys::open_files::{
                OpenFiles, ReserveFd as Spare, lacks_descriptors, raise_limit,
            };
        }

        pub mod report {
            pub use stead_sys::error::{ErrorKind as Kind, chain, multierror as several};
        }

        pub mod tar {
            pub use stead_image::tar::TarError;
        }

        pub mod tasks {
            pub use stead_sys::tasks::{
                CancellationToken as Stop, Persistent, TaskSet as Tasks, blocking,
                cpu_bound as at_length, runtime, shut_down, yield_to_ready as after_the_ready,
            };
        }

        pub mod tls {
            pub use stead_sys::insecure_tls::NoCertVerifier as Anybody;
        }

        pub mod tree {
            pub use stead_sys::remove_tree::remove;
        }

        pub mod watch {
            pub use stead_sys::inotify::{Wanted, Watch, Watched};
        }

        pub mod web {
            pub use stead_sys::http_client::{
                ClientBuildError as WayError, Download as Fetched, FetchError,
                HttpClientConfig as Way, TlsVerify as Trusted,
            };
        }
    }
}

// The modules below still exist in this crate, and each re-exports its aliases.

pub(crate) mod agent {
    pub use crate::agent::{
        ConfigReport as Checked, admin_address as root_address,
        default_port_admin_address as usual_port_address,
    };

    pub mod login {
        pub use crate::agent::registry_auth::{RegistryCredentials as Login, from_docker_config};
    }
}

pub(crate) mod agent_build {
    pub use crate::agent::build::{Agent as Built, ShutdownMode as Fate};
}

pub(crate) mod agent_config {
    pub use crate::agent::config::{
        HostFacts as Machine, SourceLocation as Place, resolve as settle,
    };
}

pub(crate) mod agent_run {
    pub use crate::agent::run::ConfigReport as Checked;
}

pub(crate) mod setup_doctor {
    pub use crate::setup::doctor::Severity as State;

    pub mod judge {
        pub use crate::setup::doctor::checks::{
            Facts, Finding, PortUse, Severity as State, evaluate as judge,
            tables_dropping_forwarded as dropping,
        };
    }
}

pub(crate) mod setup_install {
    pub use crate::setup::install::{
        execute as carry_out, inspect as look, local_address_for as address_towards,
    };
}

pub(crate) mod setup_plan {
    pub use crate::setup::plan::InstalledState as Found;
}
