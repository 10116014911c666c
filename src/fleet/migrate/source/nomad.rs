//! Nomad's API, where it differs from [`stead_api_client::v1`].

use stead_api_client::{Ignored, routes, views};

routes! {
    quotas() = GET "quotas" -> Vec<Stub>;
    sentinel_policies() = GET "sentinel/policies" -> Vec<Stub>;
}

views! { "PascalCase"
    /// An entry of any list. Each kind has some of these fields.
    struct Stub {
        id: String, name: String, namespace: String, path: String, parent_id: String,
        status: String, stop: bool, auth_method: String, lock: Option<Ignored>,
        scheduler_configuration: Option<Ignored>,
    }
    struct Variable { items: stead_model::Items }
    struct Policy { name: String, rules: String, job_acl: Option<stead_model::acl::JobAcl> }
    /// All fields are `None` for a job that does not exist.
    struct JobVersion {
        version: Option<u64>, job_modify_index: Option<u64>, stop: Option<bool>,
        version_tag: Option<Ignored>,
    }
    struct Members { server_region: String }
}
