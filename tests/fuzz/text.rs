//! Fuzzes the decoding of text files and the parsers of environment files, login and route
//! tags. A value that is quoted as JSON must be read back unchanged.
//! A log must have the same lines however it is split into chunks.
//!
//! The same bytes are the output of a task in the web UI's terminal.

use stead_sys::text;
use stead_template::environment::{self, Options};

pub(crate) fn run(bytes: &[u8]) {
    stead_ui::fuzz::job_texts(bytes);
    stead_ui::fuzz::terminal(bytes);
    stead_proxy::fuzz::request(bytes);
    stead_proxy::fuzz::connection(bytes);
    stead_proxy::fuzz::http3(bytes);
    stead_proxy::fuzz::proxy_header(bytes);
    stead_gossip::fuzz(bytes);
    stead_mesh::fuzz(bytes);
    stead_transfer::fuzz(bytes);
    // The first byte is the size of the chunks.
    stead_ui::fuzz::check_log_lines(bytes, bytes.first().map_or(1, |size| usize::from(*size)));
    let stored = stead_model::consul::encode_items(bytes, 1);
    assert_eq!(stead_model::consul::decode_items(&stored), Ok((bytes.to_vec(), 1)));
    let Ok(text) = text::normalize(bytes) else { return };
    assert!(!text::escape_controls(&text, &[]).contains(char::is_control));
    stead_alert::config::fuzz(&text);
    stead_apps::fuzz::check(&text);
    stead_autoscaler::hetzner::fuzz(&text);
    drop(stead_builder::ignore::Rules::parse(&text).map(|rules| rules.excludes("a/b")));
    stead_compose::fuzz::check(&text);
    assert!(!stead_git::address::parse_url(&text).is_ok_and(|url| url.password().is_some()));
    assert!(!stead_git::webhook::is_authentic(&"a\nb".to_owned().into(), bytes));
    stead_backup::target::fuzz::check(&text);
    drop(text.parse::<stead_backup::RecoveryKey>());
    drop(stead_backup::Excludes::new(std::slice::from_ref(&text)));
    for key in ["stead_backup_exclude", "stead_backup_dump", "stead_backup_dump_timeout"] {
        drop(stead_backup::options::check_value(key, &text));
    }
    for (key, _) in stead_model::standby::KEYS {
        drop(stead_model::standby::Settings::parse(&[(key.to_owned(), text.clone())].into()));
    }
    assert!(!stead_model::sleep::parse_after(&text).is_ok_and(|after| after.0 <= 0));
    if let Ok(paths) = stead_model::sleep::parse_paths(&text) {
        assert!(paths.iter().all(|path| stead_model::sleep::is_ignored(&paths, path)));
        assert_eq!(stead_model::sleep::parse_paths(&paths.join(",")), Ok(paths));
    }
    stead_login::fuzz::parse(&text);
    drop(stead_acme::x509::read_own(&text, &text, 0));
    stead_migrate::vault::fuzz::policy(&text);
    stead_ingress::fuzz::check(&text);
    drop(stead_connect::identity::of_certificate(bytes, "a.stead"));
    drop(stead_connect::identity::of_uri(&text, "a.stead"));
    if let Ok(id) = stead_connect::intentions::parse(&text, "default") {
        let text = stead_connect::intentions::format(&id);
        assert_eq!(stead_connect::intentions::parse(&text, "other"), Ok(id));
    }
    stead_remote::destination::fuzz(&text);
    stead_update::fuzz(&text);
    stead_autoscaler::fuzz(&text);
    stead_docker::fuzz::request(&text);
    stead_migrate::traefik::fuzz(&text);
    drop((
        stead_model::consul::check_key(&text),
        stead_model::consul::ServiceAddress::parse(&text),
    ));
    if let Ok(path) = stead_model::vault::clean_path(&text) {
        let query = stead_model::vault::Query::List { path: path.clone() };
        let mount = stead_model::vault::Mount::infer(&query, &path, false);
        assert!(mount.contains(&mount.locate(&query, &path).path));
    }
    let items = stead_model::Items([("stead.vault".to_owned(), text.clone())].into());
    assert!(stead_model::vault::KvSecret::from_items(items).to_items().is_ok());
    let secrets: Vec<&str> = text.split('=').take(4).collect();
    for is_lenient in [false, true] {
        drop(environment::parse_with(&text, Options { secrets: &secrets, is_lenient }));
    }
    if !text.contains('\0') {
        let parsed = environment::parse(&format!("A={}", serde_json::json!(text)));
        assert_eq!(parsed, Ok(vec![("A".to_owned(), text)]));
    }
}
