//! Reads a file that is valid only as HCL 1, the language of Nomad's configuration.
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_jobspec::agent_config::{self, Content, Item};

use super::super::error::ConfigError;
use super::super::schema;
use super::{Reader, Setting};

impl Reader<'_> {
    pub(super) fn hcl1(&mut self) -> Result<(), ConfigError> {
        let items = agent_config::parse(self.text).map_err(|(at, reason)| ConfigError::Syntax {
            place: self.location(Some(at..at)),
            reason,
        })?;
        self.items(items, &[]);
        Ok(())
    }

    fn items(&mut self, items: Vec<Item>, above: &[String]) {
        for Item { name, offset, content } in items {
            let mut path = above.to_vec();
            path.push(name);
            self.content(content, path, offset);
        }
    }

    fn content(&mut self, content: Content, path: Vec<String>, at: usize) {
        let is_body = |item: &Content| matches!(item, Content::Body(_));
        match content {
            Content::Body(items) if items.is_empty() => self.empty_block(path, Some(at..at)),
            Content::Body(items) => self.items(items, &path),
            Content::List(list) if schema::has_children(&path) && list.iter().all(is_body) => {
                for body in list {
                    self.content(body, path.clone(), at);
                }
            }
            content @ (Content::List(_) | Content::Scalar(_)) => {
                let location = self.location(Some(at..at));
                self.found.push(Setting { path, value: value(content), location });
            }
        }
    }
}

fn value(content: Content) -> Value {
    match content {
        Content::Scalar(value) => value,
        Content::List(list) => list.into_iter().map(value).collect(),
        Content::Body(items) => {
            items.into_iter().map(|item| (item.name, value(item.content))).collect()
        }
    }
}
