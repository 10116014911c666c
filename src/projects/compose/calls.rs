//! The rows of the API client whose types this crate defines. Internal, with no stable API.

use serde::Deserialize;
use stead_api_client::{Ignored, routes};

use crate::access::Access;
use crate::catalog::{Details, Found, IndexStatus, Review};
pub use crate::deploy::api::Adapter;
use crate::record::{Applied, Preview, Summary, UserNamespaces, Version, View};

/// An image with the parts of its configuration that projects use. An older node reports fewer.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Image {
    #[serde(rename = "ID")]
    pub id: String,
    pub platform: Option<String>,
    pub size: Option<serde_json::Number>,
    pub created: Option<String>,
    pub exposed_ports: Vec<String>,
    pub volumes: Vec<String>,
    pub has_healthcheck: bool,
}

routes! {
    inspect_image() = GET "client/images/inspect" -> Image;
    user_namespaces() = GET "projects/user-namespaces" -> UserNamespaces;
    projects() = GET "projects" -> Vec<Summary>;
    project(name) = GET "project/*" -> View;
    edit_project(name) = PUT "project/*" -> Applied;
    delete_project(name) = DELETE "project/*" -> Applied;
    down_project(name) = PUT "project/*/down" -> Applied;
    plan_project(name) = PUT "project/*/plan" -> Preview;
    restart_project(name) = PUT "project/*/restart" -> Applied;
    start_project(name) = PUT "project/*/start" -> Applied;
    stop_project(name) = PUT "project/*/stop" -> Applied;
    project_access(name) = GET "project/*/access" -> Access;
    project_versions(name) = GET "project/*/versions" -> Vec<Version>;

    apps() = GET "apps" -> Found;
    app() = GET "app" -> Details;
    install_app() = PUT "app/install" -> Applied;
    plan_app() = PUT "app/plan" -> Review;
    indexes() = GET "apps/indexes" -> Vec<IndexStatus>;
    add_index(name) = PUT "apps/index/*" -> IndexStatus;
    remove_index(name) = DELETE "apps/index/*" -> Ignored;
    refresh_index(name) = PUT "apps/index/*/refresh" -> IndexStatus;
}
