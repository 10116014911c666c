//! Requests and responses of `/v1/backup/setup` and `/v1/checklist`.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::acl::Secret;

use crate::{BackupConfig, BackupConfigRequest, BackupOperation};

/// A backup target in separate fields. Empty secrets keep the stored ones for the same server.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupTargetForm {
    /// `directory`, `s3` or `sftp`.
    pub kind: String,
    /// The endpoint of S3, or the `host[:port]` of SFTP.
    pub server: String,
    /// The directory, or `bucket[/prefix]`.
    pub path: String,
    /// The access key of S3, or the user of SFTP.
    pub user: String,
    /// The secret key of S3, or the password of SFTP.
    pub secret: Secret,
    pub private_key: Secret,
    /// Fingerprint of the SFTP server's host key.
    pub host_key: String,
    pub region: String,
    /// Additional CA certificates for S3, in PEM.
    pub certificates: String,
    pub append_only: bool,
}

/// The response of `GET /v1/backup/setup`: the stored settings without secrets, or the defaults.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupSetup {
    pub target: Option<BackupTargetForm>,
    pub config: BackupConfig,
}

/// The body of `PUT /v1/backup/setup` and `PUT /v1/backup/setup/test`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupSetupRequest {
    pub target: BackupTargetForm,
    /// Its `target` is ignored.
    pub settings: BackupConfigRequest,
}

/// The response of `PUT /v1/backup/setup/test`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupSetupTest {
    #[serde(rename = "URL")]
    pub url: String,
    /// Whether the target has a repository, which the key has opened.
    pub has_repository: bool,
    /// A new recovery key, if neither the cluster nor the request has one. It is not stored.
    pub new_key: Secret,
    /// Fingerprint of a host key that the operator has yet to confirm.
    pub new_host_key: String,
    pub warnings: Vec<String>,
}

/// The response of `GET /v1/checklist`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Checklist {
    pub is_dismissed: bool,
    pub has_backups: bool,
    /// The test restore that runs or waits, or else the newest one of the current repositories.
    pub test_restore: Option<BackupOperation>,
}
