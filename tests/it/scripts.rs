//! Suites in other languages, as tests, so that they share the queue, the timeouts and the tiers.

use std::process::Command;

use stead_testkit::{require_program, require_root};

use crate::STEAD;

pub(crate) fn run(interpreter: &str, arguments: &[&str]) {
    let mut command = Command::new(interpreter);
    let output = command.args(arguments).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{}{stdout}", String::from_utf8_lossy(&output.stderr));
    println!("{stdout}");
}

/// Runs the specs that `arguments` select. The script records its own skips.
fn playwright(environment: &[&str], output: &str, arguments: &[&str]) {
    let output = format!("--output={}/browser/{output}", env!("CARGO_TARGET_TMPDIR"));
    run(
        "env",
        &[environment, &["bash", "tests/browser/run.sh", STEAD, &output], arguments].concat(),
    );
}

#[test]
fn browser_journey() {
    playwright(&[], "journey", &["specs/journey.spec.js"]);
}

#[test]
fn browser_specs() {
    playwright(&[], "specs", &["--grep-invert=journey.spec.js"]);
}

fn owner_tasks(device: &str) {
    let has_programs = ["curl", "git", "jq", "openssl", "runc"].into_iter().all(require_program);
    let is_installed = |name| stead_testkit::conda_program(name).is_some();
    if has_programs && is_installed("pebble") && is_installed("buildkitd") {
        let setting = format!("STEAD_BROWSER_DEVICE={device}");
        playwright(&["STEAD_BROWSER_LAB=hosts", &setting], device, &[]);
    }
}

#[test]
fn browser_owner_tasks() {
    owner_tasks("desktop");
}

#[test]
fn browser_owner_tasks_on_a_phone() {
    owner_tasks("phone");
}

fn check_release(version: &str) {
    if require_root() && require_program("python3") {
        run("python3", &["tests/compat/check.py", STEAD, &format!("tests/compat/{version}")]);
    }
}

#[test]
fn data_of_release_0_1_0_is_read() {
    check_release("0.1.0");
}

#[test]
fn data_of_release_0_2_0_is_read() {
    check_release("0.2.0");
}

#[test]
fn data_of_release_0_3_0_is_read() {
    check_release("0.3.0");
}

#[test]
fn data_of_release_0_4_0_is_read() {
    if ["git", "xz"].into_iter().all(require_program) {
        check_release("0.4.0");
    }
}

fn catalog(name: &str) {
    scenario(&format!("catalog/{name}"));
}

pub(crate) fn scenario(name: &str) {
    if require_root() && ["busybox", "curl", "git", "jq"].into_iter().all(require_program) {
        run("bash", &["tests/differential/run.sh", STEAD, &format!("tests/{name}.sh")]);
    }
}

#[test]
fn catalog_entries_run_and_keep_their_data() {
    if require_program("micromamba") {
        catalog("entries");
    }
}

#[test]
fn catalog_dumps_can_be_imported() {
    if require_program("pg_ctlcluster") && require_program("micromamba") {
        catalog("dumps");
    }
}

#[test]
fn catalog_media_is_backed_up_only_on_request() {
    catalog("media");
}

#[test]
fn catalog_apps_get_no_needless_warning() {
    catalog("quiet-entries");
}

#[test]
fn catalog_of_usual_files_warns_once_and_names_restarts() {
    catalog("quiet-files");
}

#[test]
fn catalog_compose_and_git_apps_take_the_same_commands() {
    catalog("day");
}

#[test]
fn catalog_indexes_need_a_review() {
    catalog("indexes");
}

#[test]
fn catalog_updates_roll_back_with_their_database() {
    catalog("rollback");
}

/// Installs, backs up, updates and restores a catalog entry with its real program.
fn real_app(app: &str) {
    let can_run = require_root() && require_program("openssl");
    if can_run && stead_testkit::conda_program(&format!("{app}-layers")).is_some() {
        catalog(&format!("apps/{app}"));
    }
}

#[test]
fn real_app_actual() {
    real_app("actual");
}

#[test]
fn real_app_gitea() {
    real_app("gitea");
}

#[test]
fn real_app_home_assistant() {
    real_app("home-assistant");
}

#[test]
fn real_app_miniflux() {
    if require_program("pg_ctlcluster") {
        real_app("miniflux");
    }
}

#[test]
fn real_app_n8n() {
    real_app("n8n");
}

#[test]
fn real_app_ntfy() {
    real_app("ntfy");
}

#[test]
fn real_app_syncthing() {
    real_app("syncthing");
}

#[test]
fn real_app_wordpress() {
    real_app("wordpress");
}

#[test]
fn user_namespaces_keep_the_data_of_real_apps() {
    if ["pg_ctlcluster", "nginx", "s6-svscan"].into_iter().all(require_program) {
        scenario("user-namespaces/apps");
    }
}

#[test]
fn user_namespaces_are_the_default_only_for_new_projects() {
    scenario("user-namespaces/defaults");
}

#[test]
fn user_namespaces_have_the_exemptions_of_the_plan() {
    scenario("user-namespaces/exemptions");
}

#[test]
fn user_namespaces_do_not_change_what_a_container_sees() {
    scenario("user-namespaces/parity");
}

#[test]
fn user_namespaces_are_named_in_the_failures_that_they_cause() {
    scenario("user-namespaces/hints");
}

#[test]
fn user_namespaces_have_one_range_for_each_job() {
    scenario("user-namespaces/ranges");
}

#[test]
fn drivers_containerd() {
    scenario("drivers/containerd");
}

#[test]
fn drivers_java() {
    if require_program("javac") {
        scenario("drivers/java");
    }
}

#[test]
fn drivers_qemu() {
    if ["qemu-system-x86_64", "x86_64-linux-gnu-as"].into_iter().all(require_program) {
        scenario("drivers/qemu");
    }
}

#[test]
fn sleeping_apps_follow_commands() {
    scenario("sleeping/commands");
}

#[test]
fn sleeping_apps_are_backed_up_and_restored() {
    if require_program("pg_ctlcluster") {
        scenario("sleeping/backups");
    }
}

#[test]
fn sleeping_apps_verify_pushes_and_alert_only_if_they_cannot_wake() {
    scenario("sleeping/pushes");
}

fn release(name: &str, programs: &[&str]) {
    if ["apt-ftparchive", "gpg", "python3"].iter().chain(programs).copied().all(require_program) {
        run("bash", &[&format!("tests/release/{name}.sh")]);
    }
}

#[test]
fn release_install_script_runs_only_verified_binaries() {
    release("install", &["busybox", "curl", "sqv", "wget"]);
}

#[test]
fn release_repository_is_verified_by_apt() {
    release("apt", &[]);
}

#[test]
#[cfg(target_arch = "x86_64")]
fn release_is_built_from_a_clean_checkout() {
    if require_root() {
        release("steps", &["curl", "git", "micromamba"]);
    }
}
