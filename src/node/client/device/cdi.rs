//! Parses specs of the Container Device Interface (CDI), in JSON or YAML.
//!
//! Hook programs are never run: they would work as root on the files of an untrusted image. The
//! hooks that `nvidia-ctk cdi generate` writes are translated into links and library directories.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde_json::Value;
use stead_driver::{Device, Mount};
use stead_sys::text;
use stead_yaml::{Documents, Node, Resolved};

/// Maximum size of a spec file.
pub const MAX_SPEC_BYTES: usize = 1 << 20;
/// Maximum number of YAML values after expanding aliases.
const MAX_VALUES: usize = 100_000;

/// One spec file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Spec {
    /// `vendor/class`, such as `nvidia.com/gpu`.
    pub(super) kind: String,
    pub(super) devices: BTreeMap<String, Edits>,
    /// Applied once if any of the devices is used.
    pub(super) common: Edits,
}

/// Changes to a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Edits {
    pub env: Vec<(String, String)>,
    pub nodes: Vec<Device>,
    pub mounts: Vec<Mount>,
    pub groups: Vec<u32>,
    /// Symlinks, as the path of the link and its content.
    pub links: Vec<(PathBuf, PathBuf)>,
    /// Whether the dynamic loader must find the mounted libraries by name.
    pub has_libraries: bool,
    /// Descriptions of the edits that cannot be applied.
    pub unsupported: Vec<String>,
}

impl Edits {
    pub(super) fn extend(&mut self, other: &Self) {
        self.env.extend_from_slice(&other.env);
        self.nodes.extend_from_slice(&other.nodes);
        self.mounts.extend_from_slice(&other.mounts);
        self.groups.extend_from_slice(&other.groups);
        self.links.extend_from_slice(&other.links);
        self.has_libraries |= other.has_libraries;
        self.unsupported.extend_from_slice(&other.unsupported);
    }
}

/// Parses a spec. The error names the line or the field.
pub fn parse(bytes: &[u8]) -> Result<Spec, String> {
    if bytes.len() > MAX_SPEC_BYTES {
        return Err(format!("the file is larger than {} MiB", MAX_SPEC_BYTES >> 20));
    }
    let text = text::normalize(bytes).map_err(|error| error.to_string())?;
    let yaml = || {
        let tree = stead_yaml::read(&text, Documents::One, MAX_VALUES);
        tree.map(|tree| to_json(&tree.root)).map_err(|error| error.to_string())
    };
    let document: Value = if text.trim_start().starts_with('{') {
        stead_sys::json::from_str(&text).or_else(|error| yaml().map_err(|_| error.to_string()))?
    } else {
        yaml()?
    };
    let root = Field { value: &document, path: String::new() };
    root.expect_keys(&["cdiVersion", "kind", "annotations", "devices", "containerEdits"])?;
    root.get("cdiVersion").text()?;
    let kind = root.get("kind").text()?;
    if kind.split('/').count() != 2 || kind.split('/').any(str::is_empty) {
        return Err(root.get("kind").invalid("`vendor/class`, such as `nvidia.com/gpu`"));
    }
    let mut devices = BTreeMap::new();
    for device in root.get("devices").items()? {
        device.expect_keys(&["name", "annotations", "containerEdits"])?;
        let name = device.get("name");
        if devices.insert(name.text()?, edits(&device.get("containerEdits"))?).is_some() {
            return Err(name.invalid("a name that no other device has"));
        }
    }
    if devices.is_empty() {
        return Err(root.get("devices").invalid("at least one device"));
    }
    Ok(Spec { kind, devices, common: edits(&root.get("containerEdits"))? })
}

/// Converts YAML. Scalars stay text, so that a device named `0` or `on` keeps its name.
fn to_json(node: &Node) -> Value {
    match node {
        Node::Scalar(scalar) if scalar.resolve() == Resolved::Null => Value::Null,
        Node::Scalar(scalar) => Value::String(scalar.text.to_string()),
        Node::Sequence(items) => items.iter().map(to_json).collect(),
        Node::Mapping(entries) => Value::Object(
            entries.iter().map(|(key, value)| (key.text.to_string(), to_json(value))).collect(),
        ),
    }
}

/// A value with its location in the spec.
struct Field<'a> {
    value: &'a Value,
    path: String,
}

impl Field<'_> {
    /// Keys match in any case, as in the reference implementation.
    fn get(&self, key: &str) -> Self {
        let mut entries = self.value.as_object().into_iter().flatten();
        let found = entries.find(|(name, _)| name.eq_ignore_ascii_case(key));
        let dot = if self.path.is_empty() { "" } else { "." };
        let path = format!("{}{dot}{key}", self.path);
        Self { value: found.map_or(&Value::Null, |(_, value)| value), path }
    }

    fn invalid(&self, expected: &str) -> String {
        let path = if self.path.is_empty() { "document" } else { &self.path };
        let problem = if self.value.is_null() { "missing" } else { "invalid" };
        format!("{problem} `{path}`: expected {expected}")
    }

    fn expect_keys(&self, known: &[&str]) -> Result<(), String> {
        let object = self.value.as_object().ok_or_else(|| self.invalid("an object"))?;
        let is_known = |key: &&String| known.iter().any(|one| one.eq_ignore_ascii_case(key));
        object.keys().find(|key| !is_known(key)).map_or(Ok(()), |key| {
            let path = self.get(&text::excerpt(key)).path;
            Err(format!("unknown key `{path}`: expected one of {}", known.join(", ")))
        })
    }

    fn items(&self) -> Result<Vec<Self>, String> {
        if self.value.is_null() {
            return Ok(Vec::new());
        }
        let items = self.value.as_array().ok_or_else(|| self.invalid("a list"))?;
        let field = |(at, value)| Self { value, path: format!("{}[{at}]", self.path) };
        Ok(items.iter().enumerate().map(field).collect())
    }

    fn text(&self) -> Result<String, String> {
        match self.value {
            Value::String(text) if !text.contains(char::is_control) => Ok(text.clone()),
            Value::Number(number) => Ok(number.to_string()),
            _ => Err(self.invalid("one line of text")),
        }
    }

    fn text_or(&self, default: &str) -> Result<String, String> {
        if self.value.is_null() || *self.value == "" { Ok(default.to_owned()) } else { self.text() }
    }

    fn texts(&self) -> Result<Vec<String>, String> {
        self.items()?.iter().map(Self::text).collect()
    }

    fn absolute_path(&self) -> Result<PathBuf, String> {
        let path = self.text().ok().map(PathBuf::from).filter(|path| is_absolute(path));
        path.ok_or_else(|| self.invalid("an absolute path without `..`"))
    }
}

fn is_absolute(path: &Path) -> bool {
    path.is_absolute() && path.components().all(|part| part != Component::ParentDir)
}

fn edits(field: &Field<'_>) -> Result<Edits, String> {
    let mut edits = Edits::default();
    if field.value.is_null() {
        return Ok(edits);
    }
    let known =
        ["env", "deviceNodes", "mounts", "hooks", "additionalGids", "intelRdt", "netDevices"];
    field.expect_keys(&known)?;
    for entry in field.get("env").items()? {
        let text = entry.text()?;
        let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
        let (name, value) = pair.ok_or_else(|| entry.invalid("`NAME=value`"))?;
        edits.env.push((name.to_owned(), value.to_owned()));
    }
    for entry in field.get("deviceNodes").items()? {
        edits.nodes.push(device_node(&entry)?);
    }
    for entry in field.get("mounts").items()? {
        add_mount(&entry, &mut edits)?;
    }
    for entry in field.get("hooks").items()? {
        add_hook(&entry, &mut edits)?;
    }
    for entry in field.get("additionalGids").items()? {
        edits.groups.push(entry.text()?.parse().map_err(|_| entry.invalid("a group ID"))?);
    }
    let others = ["intelRdt", "netDevices"].map(|key| field.get(key));
    let used = others.iter().filter(|other| !other.value.is_null());
    edits.unsupported.extend(used.map(|other| format!("`{}`", other.path)));
    Ok(edits)
}

/// The type, numbers, mode and owner are always those of the host's node.
fn device_node(field: &Field<'_>) -> Result<Device, String> {
    field.expect_keys(&[
        "path",
        "hostPath",
        "permissions",
        "type",
        "major",
        "minor",
        "fileMode",
        "uid",
        "gid",
    ])?;
    let (path, host) = (field.get("path"), field.get("hostPath"));
    let container_path = path.absolute_path()?;
    if !container_path.starts_with("/dev") {
        return Err(path.invalid("a path in /dev"));
    }
    let has_host_path = !host.text_or("")?.is_empty();
    let host_path = if has_host_path { host.absolute_path()? } else { container_path.clone() };
    let permissions = field.get("permissions").text_or("rwm")?;
    if permissions.chars().any(|letter| !"rwm".contains(letter)) {
        return Err(field.get("permissions").invalid("any of `r`, `w` and `m`"));
    }
    Ok(Device { host_path, container_path, permissions })
}

fn add_mount(field: &Field<'_>, edits: &mut Edits) -> Result<(), String> {
    field.expect_keys(&["hostPath", "containerPath", "type", "options"])?;
    let (kind, options) = (field.get("type").text_or("bind")?, field.get("options").texts()?);
    let has = |wanted: [&str; 2]| options.iter().any(|option| wanted.contains(&option.as_str()));
    if kind != "bind" && !has(["bind", "rbind"]) {
        edits.unsupported.push(format!("a mount of type `{}`", text::excerpt(&kind)));
        return Ok(());
    }
    edits.mounts.push(Mount {
        source: field.get("hostPath").absolute_path()?,
        target: field.get("containerPath").absolute_path()?,
        read_only: has(["ro", "rro"]),
        follows_host: has(["slave", "rslave"]),
    });
    Ok(())
}

fn add_hook(field: &Field<'_>, edits: &mut Edits) -> Result<(), String> {
    field.expect_keys(&["hookName", "path", "args", "env", "timeout"])?;
    let (program, args) = (field.get("path").absolute_path()?, field.get("args").texts()?);
    if !program.ends_with("nvidia-ctk") && !program.ends_with("nvidia-cdi-hook") {
        edits.unsupported.push(format!("the hook `{}`", program.display()));
        return Ok(());
    }
    let mut words = args.iter().skip(1).map(String::as_str).skip_while(|word| *word == "hook");
    match words.next() {
        Some("update-ldcache" | "create-soname-symlinks") => edits.has_libraries = true,
        Some("create-symlinks") => {
            let links = words.map(|word| word.strip_prefix("--link=").unwrap_or(word));
            for (content, link) in links.filter_map(|word| word.split_once("::")) {
                if content.is_empty() || !is_absolute(Path::new(link)) {
                    return Err(field.get("args").invalid("links such as `target::/path/link`"));
                }
                edits.links.push((link.into(), content.into()));
            }
        }
        // The others are optional, or work around problems of other runtimes.
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const YAML: &str = "\
---
cdiVersion: 0.7.0
kind: nvidia.com/gpu
devices:
  - name: 0
    containerEdits:
      additionalGids: [44]
      deviceNodes:
        - {path: /dev/nvidia0, major: 195, fileMode: 438}
containerEdits:
  env: [A=b=c]
  hooks:
    - hookName: createContainer
      path: /usr/bin/nvidia-ctk
      args: [nvidia-ctk, hook, create-symlinks, --link, 'libcuda.so.1::/usr/lib/libcuda.so']
    - hookName: createContainer
      path: /usr/bin/nvidia-cdi-hook
      args: [nvidia-cdi-hook, update-ldcache, --folder, /usr/lib]
  mounts:
    - {hostPath: /opt/libcuda.so.5, containerPath: /usr/lib/libcuda.so.5, options: [ro, bind]}
";

    #[test]
    fn yaml_and_json_give_the_same_spec_in_any_encoding() {
        let spec = parse(YAML.as_bytes()).unwrap();
        assert_eq!(spec.devices["0"].groups, [44]);
        assert_eq!(spec.devices["0"].nodes[0].host_path, Path::new("/dev/nvidia0"));
        assert_eq!(spec.common.env, [("A".to_owned(), "b=c".to_owned())]);
        assert_eq!(spec.common.links, [("/usr/lib/libcuda.so".into(), "libcuda.so.1".into())]);
        assert!(spec.common.has_libraries && spec.common.mounts[0].read_only);
        let json = to_json(&stead_yaml::read(YAML, Documents::One, 1000).unwrap().root);
        let windows = format!("\u{feff}{}", YAML.replace('\n', "\r\n"));
        for text in [json.to_string().replace("\"44\"", "44"), windows] {
            assert_eq!(parse(text.as_bytes()).as_ref(), Ok(&spec));
        }
    }

    #[test]
    fn errors_name_the_field() {
        for (from, to, expected) in [
            ("path: /dev/nvidia0", "path: nvidia0", "deviceNodes[0].path`: expected an absolute"),
            ("  mounts:", "  mount:", "unknown key `containerEdits.mount`"),
            ("[44]", "[video]", "`devices[0].containerEdits.additionalGids[0]`"),
            ("kind: nvidia.com/gpu", "kind: gpu", "invalid `kind`"),
            ("cdiVersion: 0.7.0", "", "missing `cdiVersion`"),
            ("[A=b=c]", "[A=b", "line"),
        ] {
            let error = parse(YAML.replace(from, to).as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn other_hook_programs_are_unsupported() {
        let spec = parse(YAML.replace("/usr/bin/nvidia-ctk", "/bin/setup").as_bytes()).unwrap();
        assert_eq!(spec.common.unsupported, ["the hook `/bin/setup`"]);
    }
}
