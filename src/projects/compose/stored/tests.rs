use super::*;

const FILE: &str = "
services:
  web:
    image: bb:${TAG:-1}
    env_file: [.env, ../shared.env]
    environment: {A: $A, PASSED: null}
    volumes: [./data:/data, ~/media:/media]
";

fn pairs(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn captured(dotenv: &str) -> (Loaded, Definition) {
    let files = MemoryFiles::default().with("/srv/app/compose.yaml", FILE);
    let files = files.with("/srv/app/.env", dotenv).with("/srv/shared.env", "S=$INNER");
    let environment = pairs("TAG=2 PASSED=p HOME=/root INNER=i NOMAD_TOKEN=unused");
    let options =
        LoadOptions { directory: "/srv/app".into(), environment, ..LoadOptions::default() };
    capture(&files, &options, &[]).unwrap()
}

#[test]
fn a_record_has_only_the_used_values_and_gives_the_same_job() {
    let (loaded, definition) = captured("A=1\nTAG=3");
    assert_eq!(definition.values.0, pairs("A=1 TAG=2 PASSED=p HOME=/root INNER=i"));
    let options = Options { directory: Some("/srv/app".into()), ..Options::default() };
    let [direct, stored] = [loaded, load("app", &definition).unwrap()]
        .map(|it| crate::convert(&it.project, &options).unwrap());
    assert_eq!((direct.text, direct.variables), (stored.text, stored.variables));
}

#[test]
fn an_edit_stays_until_the_directory_changes_that_value() {
    let (mut last, mut next) = (captured("A=1\nB=1\nC=1\nD=1").1, captured("A=1\nB=3\nC=1\nD=3").1);
    last.values.0.extend(pairs("A=2 B=2 NEW=2"));
    last.values.0.remove("C");
    let merged = merge(&last, &mut next);
    assert_eq!([merged.kept.join(" "), merged.replaced.join(" ")], ["A C NEW", "B"]);
    let environment = load("app", &next).unwrap().project.services.remove(0).environment;
    let found = environment.into_iter().map(|(name, text)| (name, text.as_str().to_owned()));
    assert_eq!(found.collect::<BTreeMap<_, _>>(), pairs("A=2 B=3 D=3 NEW=2 PASSED=p S=i"));
}

#[test]
fn a_mounted_file_of_the_record_is_stored_outside_the_job() {
    let mut files = pairs("a.conf=hunter2 etc/b.conf=hunter3");
    let text = "services: {web: {image: bb, volumes: ['./a.conf:/a.conf:ro', './etc:/etc/app']}}";
    files.insert("compose.yaml".to_owned(), text.to_owned());
    let loaded = load("app", &Definition { files: Items(files), ..Definition::default() }).unwrap();
    let job = crate::convert(&loaded.project, &Options::default()).unwrap();
    assert!(job.text.contains("/etc/app/b.conf") && !job.text.contains("hunter"), "{}", job.text);
    assert_eq!((job.volumes.len(), job.variables["nomad/jobs/app/web"].0.len()), (1, 2));
}

fn pasted(text: &str) -> Definition {
    let files = Items([("compose.yaml".to_owned(), text.to_owned())].into());
    Definition { files, ..Definition::default() }
}

#[test]
fn a_new_value_that_nothing_uses_is_found() {
    for (keys, count) in [
        ("init: true", 1),
        ("environment: {A: fixed}", 1),
        ("command: $A", 0),
        ("environment: [A]", 0),
        ("env_file: .env", 0),
    ] {
        let old = pasted(&format!("services: {{web: {{image: bb, {keys}}}}}"));
        let new = Definition { values: Items(pairs("A=1 COMPOSE_PROFILES=a")), ..old.clone() };
        assert_eq!(unused_values("app", &old, &new).len(), count, "{keys}");
        assert_eq!(unused_values("app", &new, &new).len(), 0);
    }
}

#[test]
fn the_choice_to_hold_risks_reaches_the_job_and_its_reconstruction() {
    let job = draft("app", &pasted("x-stead-hold-risks: false\nservices: {web: {image: bb}}"));
    let again = crate::reconstruct::reconstruct(&job.unwrap(), &BTreeMap::new());
    let job = draft("app", &again).unwrap();
    assert_eq!(stead_model::job_meta::holds_risks(&job).value(), Some(false));
}
