//! Tests of the loader. `tests/it/compose` compares it with Docker Compose.

mod diagnostics;
mod properties;

use std::path::Path;
use std::time::Duration;

use super::{LoadOptions, Loaded, MemoryFiles, load};
use crate::project::{
    Condition, FileContent, HealthTest, MountKind, Part, RestartCondition, Service, Source, Ulimit,
};
use crate::{Diagnostic, Text};

fn options() -> LoadOptions {
    LoadOptions { directory: "/srv/app".into(), ..LoadOptions::default() }
}

fn memory(files: &[(&str, &str)]) -> MemoryFiles {
    let add = |files: MemoryFiles, (path, text): &(&str, &str)| {
        files.with(Path::new("/srv/app").join(path), *text)
    };
    files.iter().fold(MemoryFiles::default(), add)
}

fn load_files(files: &[(&str, &str)]) -> Result<Loaded, Vec<Diagnostic>> {
    load(&memory(files), &options())
}

/// Returns a file whose service `web` has `keys`, which start on line 4.
fn web(keys: &str) -> String {
    format!("services:\n  web:\n    image: app\n    {}\n", keys.replace('\n', "\n    "))
}

fn service(keys: &str, dotenv: &str) -> Service {
    load_files(&[("compose.yaml", &web(keys)), (".env", dotenv)])
        .unwrap()
        .project
        .services
        .remove(0)
}

fn redacted(words: &[Text]) -> Vec<String> {
    words.iter().map(Text::redacted).collect()
}

#[test]
fn values_record_the_parts_that_came_from_variables() {
    let keys = "environment: [\"URL=db://${NAME:-app}:$PASSWORD@db\", PASSWORD]\n\
                command: serve --password=\"$PASSWORD\" $FLAGS\n\
                healthcheck: {test: check $PASSWORD $$HOME}";
    let web = service(keys, "PASSWORD='a b'\nFLAGS=-x -y");
    assert_eq!(web.environment["URL"].as_str(), "db://app:a b@db");
    assert_eq!(web.environment["URL"].redacted(), "db://app:${PASSWORD}@db");
    assert_eq!(web.environment["PASSWORD"].redacted(), "${PASSWORD}");
    assert_eq!(
        redacted(web.command.as_ref().unwrap()),
        ["serve", "--password=${PASSWORD}", "${FLAGS}", "${FLAGS}"]
    );
    let HealthTest::Shell(script) = &web.healthcheck.as_ref().unwrap().test else {
        panic!("{web:?}")
    };
    assert_eq!(script.redacted(), "check ${PASSWORD} $HOME");
    assert!(!format!("{web:?}").contains("a b"));
}

#[test]
fn each_value_names_its_source() {
    let compose = web("env_file: app.env\nenvironment: [SHELL_VALUE, DOT]");
    let files = memory(&[
        ("compose.yaml", &compose),
        (".env", "DOT=1\nSHELL_VALUE=2"),
        ("app.env", "\nFILE=3"),
    ]);
    let environment = [("SHELL_VALUE".to_owned(), "4".to_owned())].into();
    let project = load(&files, &LoadOptions { environment, ..options() }).unwrap().project;
    let values = &project.services[0].environment;
    for (name, source, value) in [
        ("DOT", Source::DotEnv, "1"),
        ("FILE", Source::EnvFile("app.env".into()), "3"),
        ("SHELL_VALUE", Source::Process, "4"),
    ] {
        let [Part::Variable(variable, text)] = values[name].parts()[..] else { panic!("{name}") };
        assert_eq!((&variable.source, text), (&source, value));
    }
    assert_eq!(values["FILE"].location.to_string(), "app.env:2:1");
}

#[test]
fn keys_become_typed_fields() {
    let web = service(
        "restart: on-failure:3\ncpu_quota: 50000\nmem_limit: 1.5k\nulimits: {nofile: 7}\n\
         tmpfs: /run/:size=1m,mode=1777,ro,noexec\nvolumes: [./data:/data]\ngpus: all\n\
         healthcheck: {interval: 1d1m}\ndeploy: {replicas: 2}\nexpose: [53/udp]\n\
         ports: [{target: 1, x-stead-public: 'true'}]",
        "",
    );
    let restart = web.restart.as_ref().unwrap();
    assert_eq!((restart.condition, restart.max_attempts), (RestartCondition::OnFailure, Some(3)));
    assert_eq!((web.resources.cpu_limit, web.resources.memory_limit), (Some(0.5), Some(1536)));
    assert_eq!(web.ulimits["nofile"], Ulimit { soft: 7, hard: 7 });
    assert!(
        matches!(&web.volumes[0].kind, MountKind::Bind { source, is_relative: true, create_host_path: true, .. } if source == Path::new("/srv/app/data"))
    );
    let tmpfs = MountKind::Tmpfs {
        size: Some(1 << 20),
        mode: Some(0o1777),
        options: vec!["noexec".to_owned()],
    };
    assert_eq!(
        (&web.volumes[1].kind, &*web.volumes[1].target, web.volumes[1].read_only),
        (&tmpfs, "/run", true)
    );
    assert_eq!(
        (web.device_requests[0].count, &*web.device_requests[0].capabilities[0]),
        (None, "gpu")
    );
    assert_eq!(web.healthcheck.as_ref().unwrap().interval, Some(Duration::from_mins(24 * 60 + 1)));
    assert_eq!((web.deploy.replicas, web.expose[0].0.first), (Some(2), 53));
    assert_eq!(web.location_of("deploy.replicas").to_string(), "compose.yaml:12:14");
    assert_eq!(web.ports[0].extensions["x-stead-public"].value, true);
}

#[test]
fn services_keep_their_order_and_use_secrets() {
    let compose = "services:\n  z: {image: a, links: [b], secrets: [key, {source: token, mode: '0400'}]}\n  \
                   b: {image: a}\nsecrets: {key: {file: key.txt}, token: {environment: TOKEN}}";
    let loaded =
        load_files(&[("compose.yaml", compose), ("key.txt", "k\r\n"), (".env", "TOKEN=hidden")])
            .unwrap();
    assert!(!loaded.to_yaml().contains("hidden"));
    let project = loaded.project;
    let first = &project.services[0];
    assert_eq!(
        (&*first.name, &*first.depends_on[0].service, first.depends_on[0].condition),
        ("z", "b", Condition::Started)
    );
    assert_eq!(
        (&*first.secrets[1].target, first.secrets[1].mode),
        ("/run/secrets/token", Some(0o400))
    );
    assert!(
        matches!(&project.secrets["key"].content, FileContent::File { bytes: Some(bytes), .. } if bytes == b"k\r\n")
    );
    assert!(
        matches!(&project.secrets["token"].content, FileContent::Text(text) if text.redacted() == "${TOKEN}")
    );
}

#[test]
fn files_are_found_in_a_parent_directory() {
    let files = memory(&[
        ("docker-compose.yml", &web("hostname: $A")),
        ("docker-compose.override.yml", &web("user: $A")),
        (".env", "A=parent"),
    ]);
    let project = load(&files, &LoadOptions { directory: "/srv/app/sub".into(), ..options() })
        .unwrap()
        .project;
    assert_eq!(
        (&*project.name, &*project.directory, project.files.len()),
        ("app", Path::new("/srv/app"), 2)
    );
    assert_eq!(project.services[0].user.as_ref().unwrap().as_str(), "parent");
}

#[test]
fn options_override_the_settings_in_dotenv() {
    let files = memory(&[
        (
            "sub/a.yml",
            "services: {a: {image: $A, profiles: [one]}, b: {image: b, profiles: [two]}}",
        ),
        ("b.yml", "services: {a: {volumes: [./data:/data]}}"),
        ("sub/.env", "A=unused"),
        (
            "prod.env",
            "A=prod\nCOMPOSE_PROFILES=two\nCOMPOSE_PROJECT_NAME=unused\nCOMPOSE_FILE=unused",
        ),
    ]);
    let options = LoadOptions {
        files: vec!["sub/a.yml".into(), "b.yml".into()],
        env_files: vec!["prod.env".into()],
        name: Some("given".to_owned()),
        profiles: vec!["one".to_owned()],
        ..options()
    };
    let project = load(&files, &options).unwrap().project;
    assert_eq!((&*project.name, project.services[0].image.as_str()), ("given", "prod"));
    assert_eq!(project.disabled_services, ["b"]);
    assert!(
        matches!(&project.services[0].volumes[0].kind, MountKind::Bind { source, .. } if source == Path::new("/srv/app/sub/data"))
    );
}

#[test]
fn encodings_and_line_endings_do_not_matter() {
    type Encode = fn(&str) -> Vec<u8>;
    let (compose, dotenv) = (web("command: |\n  a\n  é $A\nhostname: $B"), "A=1\nB=\"x\ny\"\n");
    let expected = load_files(&[("compose.yaml", &compose), (".env", dotenv)]).unwrap().to_json();
    let encodings: [Encode; 4] = [
        |text| format!("\u{feff}{text}").into_bytes(),
        |text| text.replace('\n', "\r\n").into_bytes(),
        |text| text.replace('\n', "\r").into_bytes(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];
    for encode in encodings {
        let files = MemoryFiles::default().with("/srv/app/compose.yaml", encode(&compose));
        assert_eq!(
            load(&files.with("/srv/app/.env", encode(dotenv)), &options()).unwrap().to_json(),
            expected
        );
    }
}

#[test]
fn every_key_is_in_the_manual() {
    use super::schema::{PROJECT, Shape};
    fn missing(shape: &Shape, manual: &str) -> Vec<&'static str> {
        match shape.long_form() {
            Shape::List(shape) | Shape::Named(shape) => missing(shape, manual),
            Shape::Object(fields) => {
                let is_named = |name: &str| {
                    ["`", "."].iter().any(|start| manual.contains(&format!("{start}{name}`")))
                };
                let own = fields.iter().map(|field| field.name).filter(|name| !is_named(name));
                own.chain(fields.iter().flat_map(|field| missing(&field.shape, manual))).collect()
            }
            _ => Vec::new(),
        }
    }
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/compose-reference.md");
    assert_eq!(missing(&PROJECT, &std::fs::read_to_string(path).unwrap()), [""; 0]);
}
