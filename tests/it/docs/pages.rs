//! Static checks of the pages: links, paths, HCL examples and test coverage of the procedures.

use std::collections::BTreeSet;
use std::path::Path;

use stead_testkit::docs::{Page, Section, code_spans, pages, root};
use stead_testkit::lab::Agent;

use crate::STEAD;

const INDEX: &str = "docs/README.md";
const WORD_BUDGET: usize = 50_000;

/// The pages below `docs/` that the messages and configuration files of releases name.
const RELEASED_LINKS: &str = "alerts backup-and-recovery backups configuration docker-socket nixos \
    public-server regions vault concepts/volumes guides/alerts guides/backups \
    guides/disaster-recovery guides/migration guides/nixos guides/proxmox guides/public-server \
    guides/regions guides/upgrade guides/vault reference/compose-reference reference/configuration \
    reference/docker-socket reference/mixed-versions";

/// Whether the page only links to the new place of its content.
fn is_redirect(page: &Page) -> bool {
    page.sections.iter().any(|section| section.heading == "Moved")
}

/// Returns the fragment that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

/// Returns the targets of the page's relative links.
fn links(page: &Page) -> impl Iterator<Item = &str> {
    let starts = page.sections.iter().flat_map(|section| section.prose.split("](").skip(1));
    starts.filter_map(|rest| rest.split(')').next()).filter(|target| !target.contains("://"))
}

#[test]
fn every_link_resolves() {
    let mut checked = 0;
    for page in pages() {
        for link in links(&page) {
            let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
            let own = Path::new(&page.path);
            let target = if file.is_empty() { own.into() } else { own.with_file_name(file) };
            assert!(root().join(&target).exists(), "{}: broken link {link}", page.path);
            if !fragment.is_empty() {
                let sections = Page::read(target.to_str().unwrap()).sections;
                let exists = sections.iter().any(|section| anchor(&section.heading) == fragment);
                assert!(exists, "{}: no heading for the link {link}", page.path);
            }
            checked += 1;
        }
    }
    assert!(checked > 50, "only {checked} links were found");
}

#[test]
fn every_repository_path_exists() {
    let prefixes = ["src/", "tests/", "examples/", "systemd/", ".ci/", ".crates/"];
    let mut checked = 0;
    for page in pages() {
        let spans = page.sections.iter().flat_map(|section| code_spans(&section.prose));
        let scripts = page.blocks().filter(|block| block.language == "sh");
        let code = spans.chain(scripts.map(|block| block.text.as_str()));
        for word in code.flat_map(str::split_whitespace) {
            if prefixes.iter().any(|prefix| word.starts_with(prefix)) {
                assert!(root().join(word).exists(), "{}: {word} does not exist", page.path);
                checked += 1;
            }
        }
    }
    assert!(checked > 50, "only {checked} paths were found");
}

#[test]
fn readme_is_short_and_links_to_the_index() {
    let lines = std::fs::read_to_string(root().join("README.md")).unwrap().lines().count();
    assert!(lines <= 120, "README.md has {lines} lines");
    let readme = Page::read("README.md");
    for target in [INDEX, "CHANGELOG.md", "docs/concepts/risks.md"] {
        assert!(links(&readme).any(|link| link == target), "no link to {target}");
    }
}

#[test]
fn the_manual_is_within_its_word_budget() {
    let exempt = ["CHANGELOG.md", "docs/internals/", "docs/reference/cli.md"];
    let words: usize = pages()
        .iter()
        .filter(|page| !exempt.iter().any(|prefix| page.path.starts_with(prefix)))
        .map(|page| std::fs::read_to_string(root().join(&page.path)).unwrap())
        .map(|text| text.split_whitespace().count())
        .sum();
    assert!(words <= WORD_BUDGET, "the manual has {words} words");
}

#[test]
fn the_links_in_released_messages_resolve() {
    for name in RELEASED_LINKS.split_whitespace() {
        let page = Page::read(&format!("docs/{name}.md"));
        assert!(!is_redirect(&page) || links(&page).next().is_some(), "{name} leads nowhere");
    }
    let recovery = Page::read("docs/guides/disaster-recovery.md");
    assert!(!recovery.section("Damaged or missing files").prose.is_empty());
}

/// Compares in both directions, so it also fails if `pages` misses a directory.
#[test]
fn index_lists_exactly_the_pages() {
    let index = Page::read(INDEX);
    let inside = links(&index).filter(|link| !link.starts_with("../"));
    let listed: BTreeSet<String> = inside.map(|link| format!("docs/{link}")).collect();
    let paths = pages().into_iter().filter(|page| !is_redirect(page)).map(|page| page.path);
    let found: BTreeSet<String> =
        paths.filter(|path| path.starts_with("docs/") && path != INDEX).collect();
    assert_eq!(listed, found);
}

#[test]
fn every_hcl_example_is_valid() {
    let agent = Agent::start(STEAD);
    let task = |body: &str| {
        let driver = if body.lines().any(|line| line.starts_with("config {")) {
            "driver = \"docker\""
        } else {
            "driver = \"exec\"\nconfig { command = \"/bin/true\" }"
        };
        format!("task \"t\" {{\n{driver}\n{body}}}\n")
    };
    let job = |group: &str| format!("job \"j\" {{\ngroup \"g\" {{\n{group}}}\n}}\n");
    let mut checked = 0;
    for page in pages() {
        // The procedure tests apply the files of a procedure, on hosts that have its addresses.
        let sections = page.sections.iter().filter(|section| section.steps.is_empty());
        let blocks = sections.flat_map(|section| &section.blocks);
        let blocks = blocks.filter(|block| !is_volume_specification(&block.text));
        let blocks = blocks.filter(|block| !is_scaling_policy(block.title()));
        for block in blocks.filter(|block| block.language == "hcl") {
            let text = block.text.clone();
            let (command, source): (&[&str], _) = match block.title() {
                Some("In a task") => (&["job", "validate"], job(&task(&text))),
                Some("In a group") => (&["job", "validate"], job(&(text + &task("")))),
                Some(file) if file.starts_with("/etc/stead/") => (&["config", "validate"], text),
                Some(_) => (&["job", "validate"], text),
                None => panic!("{}: HCL example without a title comment:\n{text}", page.path),
            };
            let file = agent.job("example.hcl", &source);
            let out = agent.cli(&[command, &[&file]].concat());
            let output = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
            // The reader creates this file, which is read after the settings are validated.
            let lacks_ca = output.contains("failed to read /etc/stead/family-ca.pem");
            let is_clean = (out.status.success() || lacks_ca) && !output.contains("no effect");
            assert!(is_clean, "{}:\n{source}\n{output}", page.path);
            checked += 1;
        }
    }
    assert!(checked > 5, "only {checked} examples were found");
}

#[test]
fn every_example_of_the_job_editor_is_valid() {
    let agent = Agent::start(STEAD);
    let files = std::fs::read_dir(root().join("src/interface/ui/pages/editor/examples")).unwrap();
    let files: Vec<_> = files.map(|entry| entry.unwrap().path()).collect();
    assert!(!files.is_empty());
    for file in files {
        let out = agent.cli(&["job", "validate", file.to_str().unwrap()]);
        let output = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
        assert!(out.status.success() && !output.contains("no effect"), "{file:?}:\n{output}");
    }
}

#[test]
fn every_volume_specification_is_valid() {
    let mut checked = 0;
    for page in pages() {
        for block in page.blocks().filter(|block| is_volume_specification(&block.text)) {
            let source = stead_jobspec::Source::new(&page.path, block.text.as_str());
            let spec = stead_jobspec::parse_volume(&source).unwrap();
            assert!(spec.warnings.is_empty(), "{:?}", spec.warnings);
            checked += 1;
        }
    }
    assert!(checked > 0, "no specification was found");
}

#[test]
fn every_scaling_policy_is_valid() {
    let mut settings = stead_autoscaler::settings::Settings::default();
    settings.sources.entry("prometheus".to_owned()).or_default().driver = "prometheus".to_owned();
    let page = Page::read("docs/guides/autoscaler.md");
    let mut checked = 0;
    for block in page.blocks().filter(|block| is_scaling_policy(block.title())) {
        let source = stead_jobspec::Source::new(&page.path, block.text.as_str());
        let json = stead_jobspec::parse_plain(&source, &stead_jobspec::NoFiles).unwrap();
        for policy in stead_autoscaler::policy::from_file(&page.path, &json, &settings) {
            let policy = policy.unwrap();
            assert!(policy.enabled && policy.warnings.is_empty(), "{policy:?}");
            checked += 1;
        }
    }
    assert!(checked > 1, "only {checked} policies were found");
}

fn is_scaling_policy(title: Option<&str>) -> bool {
    title.is_some_and(|file| file.starts_with("/etc/stead/policies/"))
}

/// Whether an example has a top-level `type` and `plugin_id` or `host_path`.
fn is_volume_specification(text: &str) -> bool {
    let has = |name: &str| text.lines().any(|line| line.starts_with(name));
    has("type ") && (has("plugin_id ") || has("host_path "))
}

#[test]
fn every_procedure_has_a_test() {
    let tests = [
        include_str!("membership.rs"),
        include_str!("procedures.rs"),
        include_str!("identity.rs"),
        include_str!("../migrate/guide.rs"),
        include_str!("../image/commands.rs"),
        include_str!("../backup/lost_server.rs"),
        include_str!("../moves/project.rs"),
        include_str!("../vault/engines.rs"),
    ]
    .concat();
    let has_commands = |section: &&Section| section.steps.iter().any(|s| !s.blocks.is_empty());
    for page in pages() {
        for section in page.sections.iter().filter(has_commands) {
            let is_run = tests.contains(&format!("{:?}", section.heading));
            // Needs dpkg and a real systemd, so `tests/vm/run.sh` runs it.
            let is_run_in_vm = section.heading == "Debian package";
            assert!(is_run || is_run_in_vm, "{}: no test runs {:?}", page.path, section.heading);
        }
    }
}
