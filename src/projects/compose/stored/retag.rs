//! Changes the tag of a service's image in a record, and keeps all other text.
//!
//! A tag can come from an anchor, a default or a value. So each occurrence is tried, and loading
//! the result shows whether it was the right one.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use crate::record::Definition;

/// Maximum number of occurrences that are tried for one service.
const MAX_ATTEMPTS: usize = 64;

/// Returns the image of each service, or `None` if the project does not load.
pub fn images(name: &str, definition: &Definition) -> Option<BTreeMap<String, String>> {
    let services = super::load(name, definition).ok()?.project.services;
    Some(services.iter().map(|it| (it.name.clone(), it.image.as_str().to_owned())).collect())
}

/// Splits an image into its repository, and its tag with any digest.
fn split(image: &str) -> Option<(&str, &str)> {
    let (repository, tag) = image.split('@').next()?.rsplit_once(':')?;
    (!tag.contains('/')).then_some((repository, image.get(repository.len() + 1..)?))
}

/// Gives the services in `tags` those tags. Returns `None` if no replacement does that without
/// changing the image of another service.
pub fn retag(
    name: &str,
    definition: &Definition,
    tags: &BTreeMap<String, String>,
) -> Option<Definition> {
    let (mut result, mut current) = (definition.clone(), images(name, definition)?);
    let mut wanted = current.clone();
    for (service, tag) in tags {
        wanted.insert(service.clone(), format!("{}:{tag}", split(current.get(service)?)?.0));
    }
    for (service, new) in tags {
        let old = split(current.get(service)?)?.1;
        if old == new {
            continue;
        }
        let accept = |candidate: Definition| {
            let found = images(name, &candidate)?;
            let is_right = wanted.iter().all(|(key, image)| {
                found.get(key) == Some(image)
                    || (key != service && found.get(key) == current.get(key))
            });
            is_right.then_some((candidate, found))
        };
        // A variable may hold only the number of a tag such as `v1.2-alpine`.
        let forms = [(old, new.as_str()), (number(old), number(new))];
        let next = forms.into_iter().find_map(|(old, new)| {
            replacements(&result, old, new).take(MAX_ATTEMPTS).find_map(accept)
        });
        (result, current) = next?;
    }
    Some(result)
}

fn number(tag: &str) -> &str {
    tag.trim_start_matches('v').split('-').next().unwrap_or(tag)
}

/// Returns a definition for each occurrence of `old` that is not a part of a longer number.
fn replacements<'a>(
    definition: &'a Definition,
    old: &'a str,
    new: &'a str,
) -> impl Iterator<Item = Definition> + 'a {
    let values = definition.values.0.iter().map(|(key, text)| (false, key, text));
    let files = definition.files.0.iter().map(|(key, text)| (true, key, text));
    files.chain(values).flat_map(move |(is_file, key, text)| {
        text.match_indices(old).filter_map(move |(at, _)| {
            let (before, after) = (&text[..at], &text[at + old.len()..]);
            let is_number = |c: char| c.is_ascii_digit() || c == '.';
            (!before.ends_with(is_number) && !after.starts_with(is_number)).then(|| {
                let mut changed = definition.clone();
                let texts = if is_file { &mut changed.files } else { &mut changed.values };
                texts.0.insert(key.clone(), format!("{before}{new}{after}"));
                changed
            })
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::MAIN_FILE;

    fn project([web, worker, value]: [&str; 3]) -> Definition {
        let mut definition = Definition::default();
        let text = format!(
            "# app:1.2\nservices:\n  worker:\n    image: {worker}\n  web:\n    image: {web}\n"
        );
        definition.files.0.insert(MAIN_FILE.to_owned(), text);
        definition.values.0.insert("TAG".to_owned(), value.to_owned());
        definition
    }

    #[test]
    fn only_the_source_of_the_tag_changes() {
        for (before, tag, after) in [
            (["app:1.2", "app:1.2", "1.2"], "2.0", Some(["app:2.0", "app:1.2", "1.2"])),
            (["app:${X:-1.2}", "db:1", ""], "2.0", Some(["app:${X:-2.0}", "db:1", ""])),
            (["app:v${TAG}-a", "db:1", "1.2"], "v2.0-a", Some(["app:v${TAG}-a", "db:1", "2.0"])),
            (["app:${TAG}", "db:${TAG}", "1.2"], "2.0", None),
        ] {
            let tags = BTreeMap::from([("web".to_owned(), tag.to_owned())]);
            assert_eq!(retag("shop", &project(before), &tags), after.map(project), "{before:?}");
        }
    }
}
