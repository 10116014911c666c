//! New versions of an app: its image, its files, and the command that deploys them.

use std::fs;

use super::description::{App, DESCRIPTION, Source};
use super::files::File;
use super::server::Server;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    Good,
    /// It migrates the data, and exits.
    Bad,
}

/// Returns the number of a version such as `3` or `3-bad`.
pub(super) fn number(version: &str) -> i64 {
    version.trim_end_matches("-bad").parse().unwrap_or(0)
}

fn next_version(server: &Server, app: &App, release: Release) -> String {
    let mut expected = server.expected(&app.name);
    let suffix = if release == Release::Bad { "-bad" } else { "" };
    expected.published = format!("{}{suffix}", number(&expected.published) + 1);
    expected.published.clone()
}

/// Publishes a new image under the tag in the app's file.
pub(super) fn move_tag(server: &Server, app: &App, release: Release) {
    let version = next_version(server, app, release);
    server.images.push(app, &server.expected(&app.name).tag, &version);
}

/// Publishes a new image, and edits the app's files to use it.
pub(super) fn publish(server: &Server, app: &App, release: Release) {
    let version = next_version(server, app, release);
    let tag = if app.source == Source::Latest {
        "latest".into()
    } else {
        format!("1.{}", number(&version))
    };
    server.images.push(app, &tag, &version);
    server.expected(&app.name).tag = tag;
    save(server, app);
}

/// Fills in the placeholders that are the same for all apps.
pub(super) fn render(server: &Server, text: &str) -> String {
    text.replace("{registry}", &server.images.registry.host)
        .replace("{lab}", server.hosts.lab.to_str().unwrap())
}

/// Returns the place of the app's file. The lab's directory stands for the owner's computer.
pub(super) fn directory(server: &Server, app: &App) -> String {
    app.directory().unwrap_or_else(|| render(server, &format!("{{lab}}/{}", app.name)))
}

/// Writes the app's files, and commits them if it is from git.
pub(super) fn save(server: &Server, app: &App) {
    let (dir, mut expected) = (directory(server, app), server.expected(&app.name));
    let compose = ("compose.yaml", [&DESCRIPTION.preamble, expected.keys, &app.file].concat());
    let files = match app.source {
        Source::Job => vec![("job.hcl", app.file.clone())],
        Source::Build => vec![compose, ("Dockerfile", "FROM {image}\nRUN touch /built\n".into())],
        _ => vec![compose],
    };
    let image = format!("{{registry}}/apps/{}:{}", app.name, expected.tag);
    for (name, text) in files {
        let text = render(
            server,
            &text.replace("{image}", &image).replace("{version}", &expected.published),
        );
        let path = format!("{dir}/{name}");
        if app.directory().is_some() {
            let file = File::new(app.user, 0o644, Some(text));
            file.write(&server.hosts.on_disk(server.hosts.home(), &path));
            expected.files.insert(path, file);
        } else {
            fs::create_dir_all(&dir).and_then(|()| fs::write(path, text)).unwrap();
        }
    }
    if app.source == Source::Git {
        let commit = "git -c user.name=owner -c user.email=owner@example.com commit -qm Update";
        server
            .hosts
            .must(server.hosts.home(), &format!("cd {dir}; git init -q; git add .; {commit}"));
    }
}

/// Returns the script that deploys the app's files. Flags can be appended.
pub(super) fn deploy(server: &Server, app: &App) -> String {
    let name = &app.name;
    let command = match app.source {
        Source::File | Source::Import => "stead compose up -d".into(),
        Source::Latest => "stead compose pull; stead compose up -d".into(),
        Source::Build => "stead compose up -d -build".into(),
        Source::Pasted => format!("stead project apply {name} compose.yaml"),
        Source::Git => format!("stead git deploy {name}"),
        Source::Job => "stead job run job.hcl".into(),
    };
    format!("cd {}; {command}", directory(server, app))
}
