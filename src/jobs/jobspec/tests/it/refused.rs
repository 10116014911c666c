//! Every job file that Nomad's parser rejects must be rejected on the same line, with a source
//! excerpt.

use std::fs;

use stead_jobspec::ParseError;
use stead_testkit::{Report, conformance};

use super::support::{FolderHost, case, names, source};

#[test]
fn invalid_jobs_are_rejected_on_the_recorded_line() {
    let Some(folder) = conformance() else { return };
    let folder = folder.join("jobspec/bad");
    let mut report = Report::new("bad", include_str!("differences.txt"));
    let mut columns = 0;
    for name in names(&folder, ".txt") {
        let recorded = fs::read_to_string(folder.join(format!("{name}.txt"))).unwrap();
        // Skip cases that fail in `validate` or `run` and not in the parser.
        if !recorded.lines().next().unwrap().contains("run -output") {
            continue;
        }
        let case = case(&folder, &name);
        let host = FolderHost { folder: folder.clone(), home: case.home.clone() };
        let source = source(&folder, &name);
        let parsed = if let Some(error) = case.unreadable {
            Err(error)
        } else if case.json {
            stead_jobspec::parse_api_json(&source, &case.inputs)
        } else {
            stead_jobspec::parse(&source, &case.inputs, &host)
        };
        let problem = match parsed {
            Ok(_) => Some("accepted".to_owned()),
            Err(error) => {
                let theirs = locations(&recorded);
                let ours: Vec<String> = error.diagnostics.iter().map(place).collect();
                columns += usize::from(theirs.iter().any(|place| ours.contains(place)));
                // Nomad gives no location for some errors; any location is accepted then.
                let lines = |locations: &[String]| -> Vec<String> {
                    locations.iter().map(|p| line(p)).collect()
                };
                let fits =
                    theirs.is_empty() || lines(&theirs).iter().any(|l| lines(&ours).contains(l));
                (!fits).then(|| format!("rejected at {ours:?}, expected {theirs:?}: {error}"))
            }
        };
        report.add(&name, problem);
    }
    println!("bad: {columns} cases also match Nomad's columns");
    report.finish();
}

fn place(diagnostic: &stead_jobspec::Diagnostic) -> String {
    diagnostic.place.as_ref().map(ToString::to_string).unwrap_or_default()
}

fn line(place: &str) -> String {
    place.split(',').next().unwrap_or(place).to_owned()
}

/// Extracts the locations from a recorded error text.
fn locations(text: &str) -> Vec<String> {
    text.lines()
        .skip(1)
        .filter_map(|line| {
            let line = line.strip_prefix("unable to parse var file: ").unwrap_or(line);
            let (place, _) = line.split_once(": ")?;
            let numbers = place.rsplit(':').next()?;
            let real = numbers.contains(',') && numbers.starts_with(|c: char| c.is_ascii_digit());
            (real && !place.starts_with(":0,0")).then(|| place.to_owned())
        })
        .collect()
}

fn parse_error(text: &str) -> ParseError {
    let source = stead_jobspec::Source::new("web.hcl", text);
    stead_jobspec::parse(&source, &stead_jobspec::Inputs::default(), &stead_jobspec::NoFiles)
        .unwrap_err()
}

#[test]
fn several_errors_are_reported_at_once() {
    let error = parse_error(
        "job \"x\" {\n  prioritty = 5\n  group \"g\" {\n    count = \"many\"\n    task \"t\" {\n      volumes {}\n    }\n  }\n}\n",
    );
    let lines: Vec<usize> =
        error.diagnostics.iter().filter_map(|d| d.place.as_ref()).map(|p| p.start.line).collect();
    assert_eq!(lines, [2, 4, 6]);
    assert!(error.to_string().contains("Did you mean \"priority\"?"), "{error}");
}

#[test]
fn the_offending_line_is_shown_with_a_caret() {
    let error = parse_error("job \"x\" {\n  group \"g\" {\n\tcount = \"mäny\" + 1\n  }\n}\n");
    let shown = stead_jobspec::format_error(&error);
    assert_eq!(
        shown,
        "web.hcl:3,10-16: Invalid operand; Unsuitable value for left operand: a number is required.\n  \
         3 | \tcount = \"mäny\" + 1\n    | \t        ^^^^^^\n"
    );
}
