//! The rows of the API client whose types this crate defines. Internal, with no stable API.

use stead_api_client::{Ignored, routes};

use crate::catalog::{Details, Found, IndexStatus, Review};
use crate::record::{Applied, Preview, Summary, Version, View};

routes! {
    projects() = GET "projects" -> Vec<Summary>;
    project(name) = GET "project/*" -> View;
    edit_project(name) = PUT "project/*" -> Applied;
    delete_project(name) = DELETE "project/*" -> Applied;
    plan_project(name) = PUT "project/*/plan" -> Preview;
    restart_project(name) = PUT "project/*/restart" -> Applied;
    start_project(name) = PUT "project/*/start" -> Applied;
    stop_project(name) = PUT "project/*/stop" -> Applied;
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
