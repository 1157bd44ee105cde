//! Sources of settings: `-D` flags, environment variables and one site file.
//!
//! Defines the search order for the site file and the variable names, including those of the official clients.

use super::Error;
use super::properties;
use super::table::{self, TABLE};
use super::text_file;
use std::fmt;
use std::path::{Path, PathBuf};

/// Name of the site file.
pub const SITE_FILE: &str = "goosefs-site.properties";

/// The source of a setting's value. Earlier variants take precedence over later ones.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Source {
    /// `-D key=value`.
    Flag,
    /// A command's own option, such as `--dir` of `goosefs local`.
    Option(&'static str),
    Variable(String),
    File {
        path: PathBuf,
        line: usize,
    },
    Default,
}

impl Source {
    /// The precedence of this kind of source; lower wins.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Source::Flag => 0,
            Source::Option(_) => 1,
            Source::Variable(_) => 2,
            Source::File { .. } => 3,
            Source::Default => 4,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Flag => f.write_str("-D"),
            Source::Option(name) => f.write_str(name),
            Source::Variable(name) => write!(f, "environment variable {name}"),
            Source::File { path, line } => write!(f, "{}:{line}", path.display()),
            Source::Default => f.write_str("default"),
        }
    }
}

/// One setting as it was read from its source, before validation.
#[derive(Clone, Debug)]
pub struct RawSetting {
    pub key: String,
    pub text: String,
    pub source: Source,
}

/// The external inputs from which the settings are loaded.
#[derive(Clone, Default, Debug)]
pub struct Inputs {
    /// `key=value`, as given with `-D`.
    pub flags: Vec<(String, String)>,
    /// All environment variables.
    pub variables: Vec<(String, String)>,
    /// The directories to search for the site file, in order. The first one that contains it is used.
    pub directories: Vec<PathBuf>,
    /// The path of the site file, if an environment variable names it.
    pub file: Option<PathBuf>,
}

impl Inputs {
    /// Collects the inputs of this process from `flags` and the environment.
    pub fn of_process(flags: Vec<(String, String)>) -> Inputs {
        let variables: Vec<_> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        let variable = |wanted: &str| {
            variables.iter().find(|(name, value)| name == wanted && !value.is_empty()).map(|(_, v)| PathBuf::from(v))
        };
        let conf = match variable("GOOSEFS_HOME") {
            Some(home) => home.join("conf"),
            None => PathBuf::from("conf"),
        };
        let directories = [
            variable("GOOSEFS_CONF_DIR"),
            Some(conf),
            variable("HOME").map(|home| home.join(".goosefs")),
            Some(PathBuf::from("/etc/goosefs")),
        ];
        let file = variable("GOOSEFS_CONFIG_FILE");
        Inputs { flags, directories: directories.into_iter().flatten().collect(), file, variables }
    }

    /// Returns all settings, highest precedence first, with warnings about unknown variables and likely mistakes.
    pub fn collect(&self) -> Result<(Vec<RawSetting>, Vec<String>), Error> {
        let mut raw_settings = Vec::new();
        for (key, text) in &self.flags {
            raw_settings.push(RawSetting { key: key.clone(), text: text.clone(), source: Source::Flag });
        }
        let mut warnings = Vec::new();
        for (name, text) in self.variables.iter().filter(|(name, text)| !is_service_link(name, text)) {
            warnings.extend(java_options_warning(name, text));
            match key_of_variable(name) {
                Variable::Key(key) if !text.is_empty() => {
                    raw_settings.push(RawSetting { key, text: text.clone(), source: Source::Variable(name.clone()) });
                }
                Variable::Key(_) | Variable::Other => {}
                Variable::Unknown => {
                    warnings.push(format!("environment variable {name} is not known and has no effect"))
                }
            }
        }
        match &self.file {
            Some(path) => raw_settings.extend(read_site_file(path)?),
            None => {
                if let Some(path) = self.directories.iter().map(|dir| dir.join(SITE_FILE)).find(|path| path.is_file()) {
                    raw_settings.extend(read_site_file(&path)?);
                }
            }
        }
        warnings.extend(raw_settings.iter().filter_map(syntax_warning));
        Ok((raw_settings, warnings))
    }
}

/// Returns whether Kubernetes set this variable for a Service. A Service named `goosefs-master-rpc` yields
/// `GOOSEFS_MASTER_RPC_PORT=tcp://…`, `…_PORT_9200_TCP_ADDR`, `…_SERVICE_HOST` and similar variables in every pod.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_protocol = |word: &str| ["tcp", "udp", "sctp"].iter().any(|known| known.eq_ignore_ascii_case(word));
    let words: Vec<&str> = name.split('_').collect();
    (name.ends_with("_PORT") && value.split_once("://").is_some_and(|(scheme, _)| is_protocol(scheme)))
        || words.windows(2).any(|pair| matches!(pair, ["SERVICE", "HOST" | "PORT"]))
        || words.windows(3).any(|three| three[0] == "PORT" && is_protocol(three[2]))
}

/// Returns a warning that lists the settings in a JVM options variable. Only the start scripts of Tencent's GooseFS
/// read such variables.
fn java_options_warning(name: &str, value: &str) -> Option<String> {
    if !name.starts_with("GOOSEFS_") || !name.ends_with("_JAVA_OPTS") {
        return None;
    }
    let keys = value.split_whitespace().filter_map(|option| Some(option.strip_prefix("-D")?.split_once('=')?.0));
    let keys = keys.filter(|key| key.starts_with("goosefs.") || key.starts_with("fs.")).collect::<Vec<_>>().join(", ");
    (!keys.is_empty())
        .then(|| format!("environment variable {name} has no effect; set {keys} in {SITE_FILE} or with -D"))
}

/// Returns a warning if a value in the site file has quotes or a trailing comment. Unlike a shell, the parser treats
/// both as part of the value.
fn syntax_warning(RawSetting { key, text, source }: &RawSetting) -> Option<String> {
    (matches!(source, Source::File { .. }) && has_shell_syntax(text)).then(|| {
        format!(
            "setting {key} ({source}): quotes and trailing comments are part of the value; remove them if unintended"
        )
    })
}

/// Returns whether a value, or an item of a list, has quotes or a trailing comment.
pub(super) fn has_shell_syntax(text: &str) -> bool {
    let has_quotes = text.split(',').any(|item| item.trim_start().starts_with(['"', '\'', '“', '‘']));
    let has_comment = text.split_whitespace().skip(1).any(|word| word.starts_with(['#', ';']) || word == "//");
    has_quotes || has_comment
}

fn read_site_file(path: &Path) -> Result<Vec<RawSetting>, Error> {
    let text = text_file::read(path, text_file::CONFIG_BYTES_MAX)
        .map_err(|source| Error::Unreadable { path: path.to_owned(), source })?;
    let properties = properties::parse(&text).map_err(|error| Error::BadLine {
        path: path.to_owned(),
        line: error.line,
        why: error.reason,
    })?;
    let mut raw_settings: Vec<RawSetting> = Vec::with_capacity(properties.len());
    for property in properties {
        // Trailing blanks and no-break spaces are invisible in an editor, and would end up in paths and credentials.
        let (key, text) = (property.key.trim().to_owned(), property.value.trim().to_owned());
        // As in Java, the last of two entries wins.
        raw_settings.retain(|earlier| earlier.key != key);
        raw_settings.push(RawSetting {
            key,
            text,
            source: Source::File { path: path.to_owned(), line: property.line },
        });
    }
    Ok(raw_settings)
}

/// The variable names that official clients and scripts use in addition to the regular form, `GOOSEFS_A_B` for
/// `goosefs.a.b`.
const SPECIAL_VARIABLES: &[(&str, &str)] = &[
    ("GOOSEFS_MASTER_ADDR", "goosefs.master.rpc.addresses"),
    ("GOOSEFS_AUTH_TYPE", "goosefs.security.authentication.type"),
    ("GOOSEFS_AUTH_USERNAME", "goosefs.security.login.username"),
    ("GOOSEFS_LOGIN_IMPERSONATION_USERNAME", "goosefs.security.login.impersonation.username"),
    ("GOOSEFS_AUTHORIZATION_PERMISSION_ENABLED", "goosefs.security.authorization.permission.enabled"),
    ("GOOSEFS_BLOCK_SIZE", "goosefs.user.block.size.bytes.default"),
    ("GOOSEFS_CHUNK_SIZE", "goosefs.user.network.data.transfer.chunk.size"),
    ("GOOSEFS_WRITE_TYPE", "goosefs.user.file.writetype.default"),
    ("GOOSEFS_FILE_METADATA_LOAD_TYPE", "goosefs.user.file.metadata.load.type"),
    ("GOOSEFS_FILE_METADATA_SYNC_INTERVAL", "goosefs.user.file.metadata.sync.interval"),
    ("GOOSEFS_METADATA_CACHE_ENABLED", "goosefs.user.metadata.cache.enabled"),
    ("GOOSEFS_METADATA_CACHE_EXPIRATION", "goosefs.user.metadata.cache.expiration.time"),
    ("GOOSEFS_METADATA_CACHE_MAX_SIZE", "goosefs.user.metadata.cache.max.size"),
    ("GOOSEFS_METRICS_PUSHGATEWAY_PUSH_INTERVAL_MS", "goosefs.metrics.pushgateway.push.interval"),
    ("GOOSEFS_MASTER_CONNECTION_POOL_SIZE", "goosefs.user.master.connection.pool.size"),
    ("GOOSEFS_MASTER_POOL_SCHEDULE", "goosefs.user.master.pool.schedule"),
    ("GOOSEFS_WORKER_CONNECTION_POOL_SIZE", "goosefs.user.worker.connection.pool.size"),
    ("GOOSEFS_TRANSPARENT_ACCELERATION_ENABLED", "goosefs.user.client.transparent_acceleration.enabled"),
    (
        "GOOSEFS_TRANSPARENT_ACCELERATION_COSRANGER_ENABLED",
        "goosefs.user.client.transparent_acceleration.cosranger.enabled",
    ),
    ("GOOSEFS_USER_METRICS_HEARTBEAT_INTERVAL_MS", "goosefs.user.metrics.heartbeat.interval"),
    ("USER_LOCAL_WRITE_UFS_CLIENT_ENABLED", "goosefs.user.local.write.ufs.client.enabled"),
];

/// Variables that control the search for the site file or a benchmark, and are not settings themselves.
const OTHER_VARIABLES: &[&str] = &["GOOSEFS_CONF_DIR", "GOOSEFS_CONFIG_FILE", "GOOSEFS_BENCH_PREFETCH_OFF"];

enum Variable {
    Key(String),
    /// The variable is known but is not a setting, or it is unrelated to GooseFS.
    Other,
    Unknown,
}

fn key_of_variable(name: &str) -> Variable {
    if let Some((_, key)) = SPECIAL_VARIABLES.iter().find(|(special, _)| *special == name) {
        return Variable::Key((*key).to_owned());
    }
    if !name.starts_with("GOOSEFS_") || OTHER_VARIABLES.contains(&name) || name.ends_with("_JAVA_OPTS") {
        return Variable::Other;
    }
    // Servers reload their settings every second, so only keys of the right length are converted.
    let is_named = |key: &&&str| key.len() == name.len() && variable_of_key(key) == name;
    for row in TABLE {
        if let Some(key) = row.aliases.iter().chain([&row.key]).find(is_named)
            && !row.is_pattern()
        {
            return Variable::Key((*key).to_owned());
        }
    }
    // The fixed prefix of a pattern may contain underscores. In the rest of the name, every underscore is read as a
    // dot.
    let instance = table::patterns().find_map(|row| {
        let prefix = row.key.split('{').next().unwrap_or_default();
        let rest = name.strip_prefix(&variable_of_key(prefix))?;
        let key = format!("{prefix}{}", rest.to_ascii_lowercase().replace('_', "."));
        row.matches(&key).then_some(key)
    });
    instance.map_or(Variable::Unknown, Variable::Key)
}

/// Returns the environment variable for a key, such as `GOOSEFS_A_B` for `goosefs.a.b`.
pub fn variable_of_key(key: &str) -> String {
    key.to_ascii_uppercase().replace(['.', '-'], "_")
}
