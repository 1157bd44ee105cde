//! Loads settings and validates them before anything starts.
//!
//! The sources are, from highest to lowest precedence: `-D` flags, a command's own options, environment variables, the
//! site file, and the defaults in the settings [`table`]. The crate expands `${key}` references, and records each
//! value's source for error messages.

pub mod client;
pub mod compatibility;
mod document;
pub mod embedded;
pub mod freshness;
pub mod kerberos;
mod limits;
mod machine;
mod nearest;
pub mod network;
mod properties;
pub mod security;
mod source;
pub mod stores;
pub mod table;
pub mod text_file;
pub mod tls;
pub mod value;
pub mod zookeeper;

pub use document::markdown;
pub use limits::Limits;
pub use machine::Machine;
pub use source::{Inputs, SITE_FILE, Source};
pub use table::Role;
pub use value::Value;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The maximum nesting depth of `${key}` references.
const MAX_REFERENCE_DEPTH: usize = 8;
/// The text that is shown in place of a secret.
pub const HIDDEN: &str = "******";

/// An error in loading or using the settings. In each variant, `why` holds the reason and `from` the source of the
/// value.
#[derive(thiserror::Error, Debug)]
pub enum Error {
    #[error("cannot read settings from {}: {source}; fix or remove the file", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{}:{line} is not valid properties syntax: {why}", path.display())]
    BadLine { path: PathBuf, line: usize, why: &'static str },
    #[error("setting {key} = \"{value}\" ({source}) is not valid: expected {expected}", source = .from)]
    BadValue { key: String, value: String, from: Source, expected: String },
    #[error("setting {key} ({source}) is not known{}; correct or remove it", suggestion(.nearest), source = .from)]
    Unknown { key: String, from: Source, nearest: Option<&'static str> },
    #[error("setting {key} is not known{}", suggestion(.nearest))]
    NoSuchKey { key: String, nearest: Option<&'static str> },
    #[error("setting {key} ({source}) refers to ${{{reference}}}, which {why}", source = .from)]
    Reference { key: String, from: Source, reference: String, why: &'static str },
    #[error("{first} and {second} both set {key}, to different values; keep one")]
    Conflict { key: String, first: Source, second: Source },
    #[error("setting {key} is required but not set; {hint}")]
    Missing { key: String, hint: &'static str },
    #[error("setting {key} = \"{value}\" ({source}) cannot be used: {why}", source = .from)]
    Unusable { key: String, value: String, from: Source, why: String },
    #[error(transparent)]
    Security(#[from] rpc::security::ConfigError),
    #[error(transparent)]
    Kerberos(#[from] ::kerberos::Error),
}

fn suggestion(key: &Option<&'static str>) -> String {
    key.map_or(String::new(), |key| format!("; the closest match is {key}"))
}

/// The text of one setting and its source.
#[derive(Clone, Debug)]
struct Entry {
    text: String,
    source: Source,
}

/// All settings of one process. [`Settings::load`] checks that every value parses and every reference resolves.
#[derive(Clone, Debug)]
pub struct Settings {
    entries: BTreeMap<String, Entry>,
    warnings: Vec<String>,
    /// Values from the site file or the environment that a command's option replaced.
    replaced: BTreeMap<String, Entry>,
    inputs: Inputs,
    /// The working directory at the first load. A mount leaves it, but keeps reading the same files.
    directory: PathBuf,
    /// The values that the command has set, in order.
    inserted: Vec<(String, Entry)>,
    machine: Machine,
}

impl Settings {
    /// Reads and validates all settings. Keeps unknown keys, because it depends on the role whether they are errors;
    /// see [`Settings::check_for_server`].
    pub fn load(inputs: &Inputs) -> Result<Settings, Error> {
        let (mut raw_settings, warnings) = inputs.collect()?;
        // Sort by precedence, so that the first entry of a key wins. Within one source a key takes precedence over its
        // aliases. Flags are the exception: they keep their order, and the last one wins.
        raw_settings
            .sort_by_key(|raw| (raw.source.rank(), raw.source != Source::Flag && canonical(&raw.key) != raw.key));
        let (entries, replaced, inserted) = Default::default();
        let directory = std::env::current_dir().unwrap_or_default();
        let machine = Machine::of_process();
        let mut settings =
            Settings { entries, warnings, replaced, inputs: inputs.clone(), directory, inserted, machine };
        for raw in raw_settings {
            let key = canonical(&raw.key);
            match settings.entries.get(&key) {
                None => {
                    settings.entries.insert(key, Entry { text: raw.text, source: raw.source });
                }
                Some(earlier) if earlier.source.rank() == raw.source.rank() => {
                    if raw.source == Source::Flag {
                        settings.entries.insert(key, Entry { text: raw.text, source: raw.source });
                    } else if earlier.text != raw.text && raw.key != key {
                        let (alias, source) = (raw.key, raw.source);
                        let warning = format!("setting {alias} ({source}) has no effect: {key} takes precedence");
                        settings.warnings.push(warning);
                    } else if earlier.text != raw.text {
                        return Err(Error::Conflict { key, first: earlier.source.clone(), second: raw.source });
                    }
                }
                Some(_) => {}
            }
        }
        settings.check_values()?;
        Ok(settings)
    }

    /// Reads the site file again, and applies the same flags, variables and values of the command.
    pub fn reload(&self) -> Result<Settings, Error> {
        let mut inputs = self.inputs.clone();
        inputs.file.iter_mut().chain(&mut inputs.directories).for_each(|path| *path = self.directory.join(&*path));
        let mut settings =
            Settings { directory: self.directory.clone(), machine: self.machine, ..Settings::load(&inputs)? };
        for (key, Entry { text, source }) in &self.inserted {
            settings.place(key, text.clone(), source.clone());
        }
        settings.check_values().map(|()| settings)
    }

    /// Returns the settings that were given with `-D`, in order.
    pub fn flags(&self) -> &[(String, String)] {
        &self.inputs.flags
    }

    /// Like [`Settings::reload`], with further `-D` settings, which override all others.
    pub fn with_flags(&self, flags: impl IntoIterator<Item = (String, String)>) -> Result<Settings, Error> {
        let mut extended = self.clone();
        extended.inputs.flags.extend(flags);
        extended.reload()
    }

    fn check_values(&self) -> Result<(), Error> {
        for key in self.entries.keys() {
            if let Some(row) = table::find(key).filter(|row| row.role != Role::Nobody) {
                self.parse(key, row)?;
            }
        }
        Ok(())
    }

    /// Fails on an unknown `goosefs.master.*`, `goosefs.worker.*` or `goosefs.security.*` key.
    pub fn check_for_server(&self) -> Result<(), Error> {
        let unknown = self.unknown().find(|(key, _)| is_server_key(key));
        match unknown {
            Some((key, entry)) => {
                Err(Error::Unknown { key: key.clone(), from: entry.source.clone(), nearest: nearest_key(key) })
            }
            None => Ok(()),
        }
    }

    /// Fails if quotes or a trailing comment in the site file would become part of a new directory's name. An existing
    /// directory of that name is accepted, because it may hold data.
    pub fn check_new_paths(&self) -> Result<(), Error> {
        for (key, entry) in &self.entries {
            if !matches!(entry.source, Source::File { .. }) || !source::has_shell_syntax(&entry.text) {
                continue;
            }
            let paths = match table::find(key).filter(|row| row.role != Role::Nobody).map(|row| row.kind) {
                Some(value::Kind::Path) => Vec::from_iter(self.word_if_set(key)),
                Some(value::Kind::List) if key.ends_with(".path") || key.ends_with(".dir") => self.list(key),
                _ => continue,
            };
            if !paths.iter().all(|path| Path::new(path).exists()) {
                let reason = "quotes and trailing comments would be part of the path; remove the quotes, and put a \
                              comment on a line of its own";
                return Err(self.unusable(key, reason));
            }
        }
        Ok(())
    }

    fn unknown(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.entries.iter().filter(|(key, _)| table::find(key).is_none())
    }

    /// Returns warnings about the settings, such as unknown keys and variables, shadowed aliases and likely syntax
    /// mistakes.
    pub fn warnings(&self) -> Vec<String> {
        let unknown = self.unknown().map(|(key, entry)| {
            format!("setting {key} ({}) is not known and has no effect{}", entry.source, suggestion(&nearest_key(key)))
        });
        self.warnings.iter().cloned().chain(unknown).collect()
    }

    /// Returns warnings about configured paths that a command's option overrides.
    pub fn overridden(&self) -> Vec<String> {
        let warning = |(key, Entry { text, source }): (&String, &Entry)| {
            let (option, used) = (self.source(key), self.shown_text(key));
            (Path::new(&value::expand_home(text)) != Path::new(&used)).then(|| {
                format!(
                    "setting {key} = \"{text}\" ({source}) is overridden by {option}, which sets it to {used}; to use \
                     the configured value, stop the server, move any existing data there and pass -D{key}={text}"
                )
            })
        };
        self.replaced.iter().filter_map(warning).collect()
    }

    /// Builds the error for a well-formed value that cannot be used.
    pub fn unusable(&self, key: &str, reason: impl Into<String>) -> Error {
        Error::Unusable { key: key.to_owned(), value: self.shown_text(key), from: self.source(key), why: reason.into() }
    }

    /// Returns the keys whose values differ from those in `earlier`, in sorted order.
    pub fn changed_since(&self, earlier: &Settings) -> Vec<String> {
        let keys: BTreeSet<&String> = self.entries.keys().chain(earlier.entries.keys()).collect();
        let has_changed = |key: &&String| {
            let text = |settings: &Settings| settings.resolve(key, MAX_REFERENCE_DEPTH).unwrap_or_default();
            text(self) != text(earlier)
        };
        keys.into_iter().filter(has_changed).cloned().collect()
    }

    /// Sets a value from a command's own option. Only `-D` takes precedence over it.
    pub fn set_by_option(&mut self, option: &'static str, key: &str, text: impl Into<String>) -> Result<(), Error> {
        self.insert(key, text.into(), Source::Option(option))
    }

    /// Sets a command-specific default. Any value that the user set takes precedence over it.
    pub fn set_default(&mut self, key: &str, text: impl Into<String>) -> Result<(), Error> {
        self.insert(key, text.into(), Source::Default)
    }

    /// Returns the resources from which the value `auto` is derived.
    pub fn machine(&self) -> Machine {
        self.machine
    }

    /// Keeps the derived limits of servers modest, because they run beside a user's job.
    pub fn share_host(&mut self) {
        self.machine.is_shared = true;
    }

    /// Returns these settings with their limits derived from `machine`.
    pub fn for_machine(&self, machine: Machine) -> Settings {
        Settings { machine, ..self.clone() }
    }

    /// Sets `key` unless its current value has a higher precedence than `source`, and validates all values again.
    fn insert(&mut self, key: &str, text: String, source: Source) -> Result<(), Error> {
        self.place(key, text, source);
        self.check_values()
    }

    fn place(&mut self, key: &str, text: String, source: Source) {
        self.inserted.push((key.to_owned(), Entry { text: text.clone(), source: source.clone() }));
        let is_replaceable = |old: &Entry| old.source >= source || (source == Source::Default && old.text.is_empty());
        if self.entries.get(key).is_none_or(is_replaceable) {
            let old = Entry { text: self.shown_text(key), source: self.source(key) };
            if source != Source::Default && old.source != Source::Default {
                self.replaced.insert(key.to_owned(), old);
            }
            self.entries.insert(key.to_owned(), Entry { text, source });
        }
    }

    /// Returns the source of the value of `key`.
    pub fn source(&self, key: &str) -> Source {
        self.entries.get(&canonical(key)).map_or(Source::Default, |entry| entry.source.clone())
    }

    /// Returns the text of `key` with its references expanded, or `None` if it is unset and has no default.
    ///
    /// Errors: the key is unknown, or a reference cannot be resolved.
    pub fn text(&self, key: &str) -> Result<Option<String>, Error> {
        let key = canonical(key);
        if table::find(&key).is_none() && !self.entries.contains_key(&key) {
            return Err(Error::NoSuchKey { nearest: nearest_key(&key), key });
        }
        let text = self.resolve(&key, MAX_REFERENCE_DEPTH)?;
        Ok((!text.is_empty()).then_some(text))
    }

    /// Returns the text of the canonical `key`, or its default, with references expanded up to `depth` levels. The text
    /// is empty if the key has neither.
    fn resolve(&self, key: &str, depth: usize) -> Result<String, Error> {
        self.expand(key, depth, &|_, text| text)
    }

    /// Works like [`Settings::resolve`], and passes the text of `key` and of each referenced key through `filter`.
    fn expand(&self, key: &str, depth: usize, filter: &dyn Fn(&str, String) -> String) -> Result<String, Error> {
        let row = table::find(key);
        // `key=` selects the default, except for a list, which may be empty.
        let is_list = row.is_some_and(|row| row.kind == value::Kind::List);
        let entry = self.entries.get(key).filter(|entry| is_list || !entry.text.trim().is_empty());
        let text = entry.map_or(row.map_or("", |row| row.default), |entry| &entry.text);
        if text.trim().eq_ignore_ascii_case(limits::AUTO)
            && let Some(derived) = Limits::derive(&self.machine).text_of(key)
        {
            return Ok(derived);
        }
        let reference_error = |reference: &str, reason| Error::Reference {
            key: key.to_owned(),
            from: self.source(key),
            reference: reference.to_owned(),
            why: reason,
        };
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            let Some((reference, after)) = after.split_once('}') else { break };
            if depth == 0 {
                return Err(reference_error(reference, "refers back to itself or is nested too deeply"));
            }
            if table::find(reference).is_none() && !self.entries.contains_key(reference) {
                return Err(reference_error(reference, "is not a known setting"));
            }
            out.push_str(before);
            out.push_str(&self.expand(&canonical(reference), depth - 1, filter)?);
            rest = after;
        }
        out.push_str(rest);
        Ok(filter(key, out))
    }

    fn parse(&self, key: &str, row: &table::Setting) -> Result<Option<Value>, Error> {
        let text = self.resolve(key, MAX_REFERENCE_DEPTH)?;
        if text.trim().is_empty() {
            return Ok(None);
        }
        let hide = |text: String| if table::is_secret(key) { HIDDEN.to_owned() } else { text };
        row.kind.parse(&text).map(Some).map_err(|expected| Error::BadValue {
            key: key.to_owned(),
            value: hide(text),
            from: self.source(key),
            expected,
        })
    }

    /// Returns the parsed value of `key`, or `None` if it is unset. Panics if `key` is not in the settings table.
    pub fn value(&self, key: &str) -> Option<Value> {
        let key = canonical(key);
        let row = table::find(&key).expect("callers request only keys of the settings table");
        self.parse(&key, row).expect("values are validated on load, and defaults by a test")
    }

    /// Lists the keys of the settings table and all keys that are set, in sorted order, each with its displayable text
    /// and its source.
    pub fn shown(&self) -> Vec<(String, String, Source)> {
        let mut keys: Vec<String> =
            table::TABLE.iter().filter(|row| !row.is_pattern()).map(|row| row.key.to_owned()).collect();
        for level in 0..self.count("goosefs.worker.tieredstore.levels") {
            let instances = table::TABLE.iter().filter(|row| row.key.contains("level{x}"));
            keys.extend(instances.map(|row| row.key.replace("{x}", &level.to_string())));
        }
        keys.extend(self.entries.keys().cloned());
        keys.sort();
        keys.dedup();
        keys.into_iter()
            .map(|key| {
                let (text, source) = (self.shown_text(&key), self.source(&key));
                (key, text, source)
            })
            .collect()
    }

    /// Returns the text of `key` for display, with a secret replaced by [`HIDDEN`], also where a reference names it.
    pub fn shown_text(&self, key: &str) -> String {
        let hide =
            |key: &str, text: String| if table::is_secret(key) && !text.is_empty() { HIDDEN.to_owned() } else { text };
        hide(key, self.expand(&canonical(key), MAX_REFERENCE_DEPTH, &hide).unwrap_or_default())
    }

    /// Returns the keys that are set and start with `prefix`, with the prefix removed, and their texts.
    pub fn below(&self, prefix: &str) -> BTreeMap<String, String> {
        let keys = self.entries.keys().filter_map(|key| Some((key.strip_prefix(prefix)?, key)));
        keys.map(|(rest, key)| (rest.to_owned(), self.resolve(key, MAX_REFERENCE_DEPTH).unwrap_or_default())).collect()
    }
}

/// Typed accessors. Each requires a key that the settings table declares with the matching kind, and panics otherwise.
impl Settings {
    /// Returns a size in bytes, or `None` if the key is unset.
    pub fn bytes_if_set(&self, key: &str) -> Option<u64> {
        self.value(key).map(|value| match value {
            Value::Bytes(bytes) => bytes,
            other => wrong_kind(key, &other),
        })
    }

    /// Returns a size in bytes. The key must have a default.
    pub fn bytes(&self, key: &str) -> u64 {
        self.bytes_if_set(key).unwrap_or_else(|| no_default(key))
    }

    /// Returns a duration, or `None` if the setting is disabled with -1.
    pub fn duration_or_off(&self, key: &str) -> Option<Duration> {
        match self.value(key) {
            Some(Value::Duration(time)) => time,
            Some(other) => wrong_kind(key, &other),
            None => no_default(key),
        }
    }

    /// Returns a duration that cannot be disabled. Fails if the value is -1.
    pub fn duration(&self, key: &str) -> Result<Duration, Error> {
        self.duration_or_off(key).ok_or_else(|| Error::BadValue {
            key: key.to_owned(),
            value: "-1".into(),
            from: self.source(key),
            expected: "a duration; this setting cannot be disabled".into(),
        })
    }

    /// Returns a boolean. The key must have a default.
    pub fn switch(&self, key: &str) -> bool {
        match self.value(key) {
            Some(Value::Bool(on)) => on,
            Some(other) => wrong_kind(key, &other),
            None => no_default(key),
        }
    }

    /// Returns an integer. The key's range must not include negative numbers.
    pub fn count(&self, key: &str) -> u64 {
        match self.value(key) {
            Some(Value::Int(number)) => u64::try_from(number).expect("the key's range has no negative numbers"),
            Some(other) => wrong_kind(key, &other),
            None => no_default(key),
        }
    }

    pub fn port(&self, key: &str) -> u16 {
        u16::try_from(self.count(key)).expect("the settings table bounds ports")
    }

    pub fn ratio(&self, key: &str) -> f64 {
        match self.value(key) {
            Some(Value::Ratio(ratio)) => ratio,
            Some(other) => wrong_kind(key, &other),
            None => no_default(key),
        }
    }

    /// Returns a text, path or choice, or `None` if the key is unset.
    pub fn word_if_set(&self, key: &str) -> Option<String> {
        self.value(key).map(|value| match value {
            Value::Text(text) => text,
            other => wrong_kind(key, &other),
        })
    }

    /// Returns a text, path or choice. The key must have a default.
    pub fn word(&self, key: &str) -> String {
        self.word_if_set(key).unwrap_or_else(|| no_default(key))
    }

    pub fn path(&self, key: &str) -> PathBuf {
        self.word(key).into()
    }

    /// Returns a path that stays valid if the working directory changes, or `None` if the key is unset.
    pub fn absolute_path_if_set(&self, key: &str) -> Option<PathBuf> {
        self.word_if_set(key).map(|path| self.directory.join(path))
    }

    /// Returns the items of a comma-separated list, which is empty if the key is unset.
    pub fn list(&self, key: &str) -> Vec<String> {
        match self.value(key) {
            Some(Value::List(items)) => items,
            Some(other) => wrong_kind(key, &other),
            None => Vec::new(),
        }
    }

    /// Returns a list of hosts and ports, which is empty if the key is unset.
    pub fn addresses(&self, key: &str) -> Vec<(String, u16)> {
        match self.value(key) {
            Some(Value::Addresses(addresses)) => addresses,
            Some(other) => wrong_kind(key, &other),
            None => Vec::new(),
        }
    }
}

fn wrong_kind(key: &str, value: &Value) -> ! {
    panic!("{key} is read as a different type than the settings table declares: {value:?}")
}

fn no_default(key: &str) -> ! {
    panic!("{key} is required, but has no default in the settings table")
}

/// Returns the canonical spelling of `key`, replacing an alias with the key that it stands for.
fn canonical(key: &str) -> String {
    match table::find(key) {
        Some(row) if !row.is_pattern() => row.key.to_owned(),
        Some(_) | None => key.to_owned(),
    }
}

fn is_server_key(key: &str) -> bool {
    ["goosefs.master.", "goosefs.worker.", "goosefs.security."].iter().any(|prefix| key.starts_with(prefix))
}

fn nearest_key(key: &str) -> Option<&'static str> {
    nearest::nearest(key, table::TABLE.iter().map(|row| row.key))
}

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;
