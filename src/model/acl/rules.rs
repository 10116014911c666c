//! ◆ The words of a policy, and what the short ones stand for.

use serde::{Deserialize, Serialize};

use crate::go_json;

/// An enum whose variants are words of the language.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name { $(#[serde(rename = $word)] $variant,)* }

        impl $name {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// As it is written.
            pub fn word(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }

            /// The one that is written so.
            pub fn named(word: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.word() == word)
            }
        }
    };
}

words! {
    /// What may be done in a namespace.
    Capability {
        Deny = "deny",
        ListJobs = "list-jobs",
        ParseJob = "parse-job",
        ReadJob = "read-job",
        SubmitJob = "submit-job",
        DispatchJob = "dispatch-job",
        ReadLogs = "read-logs",
        ReadFs = "read-fs",
        AllocExec = "alloc-exec",
        AllocNodeExec = "alloc-node-exec",
        AllocLifecycle = "alloc-lifecycle",
        CsiRegisterPlugin = "csi-register-plugin",
        CsiWriteVolume = "csi-write-volume",
        CsiReadVolume = "csi-read-volume",
        CsiListVolume = "csi-list-volume",
        CsiMountVolume = "csi-mount-volume",
        ListScalingPolicies = "list-scaling-policies",
        ReadScalingPolicy = "read-scaling-policy",
        ReadJobScaling = "read-job-scaling",
        ScaleJob = "scale-job",
        SubmitRecommendation = "submit-recommendation",
        SentinelOverride = "sentinel-override",
        HostVolumeCreate = "host-volume-create",
        HostVolumeRegister = "host-volume-register",
        HostVolumeRead = "host-volume-read",
        HostVolumeDelete = "host-volume-delete",
        HostVolumeWrite = "host-volume-write",
        RegisterJob = "register-job",
        RevertJob = "revert-job",
        DeregisterJob = "deregister-job",
        PurgeJob = "purge-job",
        EvaluateJob = "evaluate-job",
        PlanJob = "plan-job",
        TagJobVersion = "tag-job-version",
        StableJob = "stable-job",
        FailDeployment = "fail-deployment",
        PauseDeployment = "pause-deployment",
        PromoteDeployment = "promote-deployment",
        UnblockDeployment = "unblock-deployment",
        CancelDeployment = "cancel-deployment",
        SetAllocHealthDeployment = "set-alloc-health-deployment",
        GcAllocation = "gc-allocation",
        PauseAllocation = "pause-allocation",
        ForcePeriodicJob = "force-periodic-job",
        DeleteServiceRegistration = "delete-service-registration",
    }
}

words! {
    /// What may be done with variables.
    VariableCapability {
        Deny = "deny",
        List = "list",
        Read = "read",
        Write = "write",
        Destroy = "destroy",
    }
}

words! {
    /// What may be done with a node pool.
    NodePoolCapability {
        Deny = "deny",
        Read = "read",
        Write = "write",
        Delete = "delete",
    }
}

words! {
    /// What may be done with a volume of a host.
    HostVolumeCapability {
        Deny = "deny",
        MountReadonly = "mount-readonly",
        MountReadwrite = "mount-readwrite",
    }
}

words! {
    /// What may be done with the servers.
    OperatorCapability {
        Deny = "deny",
        LicenseRead = "license-read",
        SnapshotSave = "snapshot-save",
        KeyringRead = "keyring-read",
        KeyringRotate = "keyring-rotate",
        KeyringDelete = "keyring-delete",
    }
}

words! {
    /// How much may be done with something that has no names: nodes, the agent. The later includes the earlier.
    Level {
        Deny = "deny",
        List = "list",
        Read = "read",
        Write = "write",
    }
}

/// The short words for namespaces. Nomad: `scale` holds something that `read` does not.
pub fn namespace_policy(word: &str) -> Option<Vec<Capability>> {
    use Capability::{
        AllocExec, AllocLifecycle, CsiListVolume, CsiMountVolume, CsiReadVolume, CsiWriteVolume,
        Deny, DispatchJob, HostVolumeCreate, HostVolumeRead, ListJobs, ListScalingPolicies,
        ParseJob, ReadFs, ReadJob, ReadJobScaling, ReadLogs, ReadScalingPolicy, ScaleJob,
        SubmitJob, SubmitRecommendation,
    };
    const READ: [Capability; 9] = [
        ListJobs,
        ParseJob,
        ReadJob,
        CsiListVolume,
        CsiReadVolume,
        ReadJobScaling,
        ListScalingPolicies,
        ReadScalingPolicy,
        HostVolumeRead,
    ];
    const WRITE: [Capability; 11] = [
        ScaleJob,
        SubmitJob,
        DispatchJob,
        ReadLogs,
        ReadFs,
        AllocExec,
        AllocLifecycle,
        CsiMountVolume,
        CsiWriteVolume,
        SubmitRecommendation,
        HostVolumeCreate,
    ];
    const SCALE: [Capability; 6] = [
        ListScalingPolicies,
        ReadScalingPolicy,
        ReadJobScaling,
        ScaleJob,
        ReadJob,
        SubmitRecommendation,
    ];
    Some(match word {
        "deny" => vec![Deny],
        "read" => READ.to_vec(),
        "write" => [READ.as_slice(), WRITE.as_slice()].concat(),
        "scale" => SCALE.to_vec(),
        _ => return None,
    })
}

/// The same for node pools.
pub fn node_pool_policy(word: &str) -> Option<Vec<NodePoolCapability>> {
    use NodePoolCapability::{Delete, Deny, Read, Write};
    Some(match word {
        "deny" => vec![Deny],
        "read" => vec![Read],
        "write" => vec![Delete, Read, Write],
        _ => return None,
    })
}

/// The same for volumes of hosts.
pub fn host_volume_policy(word: &str) -> Option<Vec<HostVolumeCapability>> {
    use HostVolumeCapability::{Deny, MountReadonly, MountReadwrite};
    Some(match word {
        "deny" => vec![Deny],
        "read" => vec![MountReadonly],
        "write" => vec![MountReadonly, MountReadwrite],
        _ => return None,
    })
}

/// The same for the servers.
pub fn operator_policy(word: &str) -> Option<Vec<OperatorCapability>> {
    use OperatorCapability::{
        Deny, KeyringDelete, KeyringRead, KeyringRotate, LicenseRead, SnapshotSave,
    };
    Some(match word {
        "deny" => vec![Deny],
        "read" => vec![LicenseRead, KeyringRead],
        "write" => vec![LicenseRead, KeyringRead, SnapshotSave, KeyringRotate, KeyringDelete],
        _ => return None,
    })
}

/// What goes with a capability without being named.
pub fn implied(capability: Capability) -> &'static [Capability] {
    use Capability::{
        HostVolumeCreate, HostVolumeDelete, HostVolumeRead, HostVolumeRegister, HostVolumeWrite,
    };
    if capability == HostVolumeCreate {
        &[HostVolumeRead]
    } else if capability == HostVolumeRegister {
        &[HostVolumeCreate, HostVolumeRead]
    } else if capability == HostVolumeWrite {
        &[HostVolumeRegister, HostVolumeCreate, HostVolumeDelete, HostVolumeRead]
    } else {
        &[]
    }
}

/// What a policy says. Names may hold `*`; what nobody speaks of is not allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Rules {
    /// Of namespaces.
    #[serde(with = "go_json")]
    pub namespaces: Vec<NamespaceRule>,
    /// Of node pools.
    #[serde(with = "go_json")]
    pub node_pools: Vec<Rule<NodePoolCapability>>,
    /// Of volumes of hosts.
    #[serde(with = "go_json")]
    pub host_volumes: Vec<Rule<HostVolumeCapability>>,
    /// Of the agents.
    pub agent: Option<LevelRule>,
    /// Of the nodes.
    pub node: Option<LevelRule>,
    /// Of the servers.
    pub operator: Option<OperatorRule>,
    /// Of quotas.
    pub quota: Option<LevelRule>,
    /// Of CSI plugins.
    pub plugin: Option<LevelRule>,
}

/// What may be done in namespaces.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NamespaceRule {
    /// Which.
    pub name: String,
    /// The short word, if one was written.
    pub policy: String,
    /// All that it stands for, and what was written out.
    #[serde(with = "go_json")]
    pub capabilities: Vec<Capability>,
    /// What may be done with the variables there.
    pub variables: Option<VariablesRule>,
}

/// What may be done with variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VariablesRule {
    /// By path.
    #[serde(with = "go_json")]
    pub paths: Vec<PathRule>,
}

/// What may be done with the variables at paths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PathRule {
    /// Which.
    pub path_spec: String,
    /// What.
    #[serde(with = "go_json")]
    pub capabilities: Vec<VariableCapability>,
}

/// What may be done with things of a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Rule<C> {
    /// Which.
    pub name: String,
    /// The short word, if one was written.
    pub policy: String,
    /// All that it stands for, and what was written out.
    pub capabilities: Vec<C>,
}

/// How much may be done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LevelRule {
    /// So much.
    pub policy: Level,
}

/// What may be done with the servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OperatorRule {
    /// The short word, if one was written: how much may be done with their settings.
    pub policy: String,
    /// All that it stands for, and what was written out.
    #[serde(with = "go_json")]
    pub capabilities: Vec<OperatorCapability>,
}
