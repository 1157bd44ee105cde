//! The settings that AWS's SDKs read from the environment, `~/.aws/config` and `~/.aws/credentials`.

use super::{PROCESS, aws_env};
use reqsign_core::{Context, Error, Result};
use std::collections::HashMap;
use std::io::ErrorKind;

/// The values of a profile that are not empty. A nested value has a name such as `s3.endpoint_url`.
pub type Section = HashMap<String, String>;

pub struct AwsConfig {
    context: Context,
    /// Profiles are named `profile NAME`, whichever file they come from.
    sections: HashMap<String, Section>,
    /// The reason why a file that a variable names cannot be read.
    read_error: Option<String>,
}

impl AwsConfig {
    /// Reads the files with blocking calls. A missing file counts as empty.
    pub fn read(context: Context) -> AwsConfig {
        let mut config = AwsConfig { context, sections: HashMap::new(), read_error: None };
        config.read_file("AWS_CONFIG_FILE", "~/.aws/config", "");
        config.read_file("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials", "profile ");
        config
    }

    pub async fn load(context: &Context) -> Result<AwsConfig> {
        let context = context.clone();
        let config = tokio::task::spawn_blocking(move || AwsConfig::read(context)).await;
        config.map_err(|error| Error::unexpected("cannot read the AWS configuration").with_source(error))
    }

    /// Returns an environment variable unless it is empty.
    pub fn variable(&self, name: &str) -> Option<String> {
        aws_env::variable(&self.context, name)
    }

    pub fn profile_name(&self) -> String {
        aws_env::profile_name(&self.context)
    }

    /// Fails if a file cannot be read, or if a profile other than the default one is selected and does not exist.
    pub fn check_profile(&self) -> std::result::Result<(), String> {
        let name = self.profile_name();
        match &self.read_error {
            Some(reason) => Err(reason.clone()),
            None if name == "default" || self.profile(&name).is_some() => Ok(()),
            None => Err(format!(
                "the AWS profile {name:?} does not exist; correct its name, or add it to the AWS config file"
            )),
        }
    }

    pub fn profile(&self, name: &str) -> Option<&Section> {
        self.sections.get(&format!("profile {name}"))
    }

    pub fn sso_session(&self, name: &str) -> Option<&Section> {
        self.sections.get(&format!("sso-session {name}"))
    }

    /// Returns a setting such as `ca_bundle` from its variable, `AWS_CA_BUNDLE`, or else from the selected profile.
    pub fn setting(&self, name: &str) -> Option<String> {
        self.variable(&format!("AWS_{}", name.to_ascii_uppercase())).or_else(|| self.profile_value(name))
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.setting(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn region(&self) -> Option<String> {
        let region = self.variable("AWS_REGION").or_else(|| self.variable("AWS_DEFAULT_REGION"));
        region.or_else(|| self.profile_value("region"))
    }

    /// Returns the configured endpoint of a service such as `s3`.
    pub fn endpoint(&self, service: &str) -> Option<String> {
        if self.is_on("ignore_configured_endpoint_urls") {
            return None;
        }
        let services = self.profile_value("services").and_then(|name| self.sections.get(&format!("services {name}")));
        self.variable(&format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase()))
            .or_else(|| self.variable("AWS_ENDPOINT_URL"))
            .or_else(|| services?.get(&format!("{service}.endpoint_url")).cloned())
            .or_else(|| self.profile_value("endpoint_url"))
    }

    pub fn s3_endpoint(&self) -> Option<String> {
        self.endpoint("s3").or_else(|| self.variable("AWS_ENDPOINT")).or_else(|| self.variable("AWS_S3_ENDPOINT"))
    }

    pub fn profile_value(&self, name: &str) -> Option<String> {
        self.profile(&self.profile_name())?.get(name).cloned()
    }

    fn read_file(&mut self, variable: &str, default_path: &str, section_prefix: &str) {
        let named = self.variable(variable);
        let Some(path) = self.context.expand_home_dir(named.as_deref().unwrap_or(default_path)) else { return };
        match durable::read_small(path.as_ref(), durable::SMALL_FILE_BYTES_MAX) {
            Ok(bytes) => self.parse(&decode(&bytes), section_prefix),
            // A service often has no access to the home directory that it inherits.
            Err(error) if named.is_none() || error.kind() == ErrorKind::NotFound => {}
            Err(error) => self.read_error = Some(format!("cannot read {path}: {error}")),
        }
    }

    /// Adds the sections of a file. The format is INI, with nested values below a name that has no value.
    fn parse(&mut self, text: &str, section_prefix: &str) {
        let mut section = String::new();
        // The indentation and the name of the line that opened a nested block.
        let mut parent: Option<(usize, String)> = None;
        // The indentation of a command, which continues on lines that are indented further.
        let mut command_indentation = None;
        for line in text.trim_start_matches('\u{feff}').split(['\n', '\r']) {
            let content = line.trim_start();
            if content.is_empty() || content.starts_with(['#', ';']) {
                continue;
            }
            let indentation = line.len() - content.len();
            command_indentation = command_indentation.filter(|outer| indentation > *outer);
            if command_indentation.is_some() {
                let command = self.sections.entry(section.clone()).or_default().entry(PROCESS.to_owned());
                command.or_default().push_str(line);
            } else if let Some((title, _)) = content.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                let title = unquote(title).split_whitespace().collect::<Vec<_>>().join(" ");
                section = format!("{}{title}", if title == "default" { "profile " } else { section_prefix });
                self.sections.entry(section.clone()).or_default();
                parent = None;
            } else if let Some((name, value)) = content.split_once(['=', ':']) {
                parent = parent.filter(|(outer, _)| indentation > *outer);
                let prefix = parent.as_ref().map(|(_, name)| format!("{name}.")).unwrap_or_default();
                let name = format!("{prefix}{}", name.trim().to_ascii_lowercase());
                let value = if name == PROCESS {
                    command_indentation = Some(indentation);
                    value.trim()
                } else {
                    without_comment(value).trim().trim_matches(['"', '\''])
                };
                if !value.is_empty() {
                    self.sections.entry(section.clone()).or_default().insert(name, value.to_owned());
                } else if parent.is_none() {
                    parent = Some((indentation, name));
                }
            }
        }
    }
}

/// Decodes UTF-8, or the UTF-16 that PowerShell writes.
fn decode(bytes: &[u8]) -> String {
    let to_unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8_lossy(bytes).into_owned(),
    };
    let units: Vec<u16> = bytes.as_chunks::<2>().0.iter().copied().map(to_unit).collect();
    String::from_utf16_lossy(&units)
}

/// Removes the quotation marks from a title such as `profile 'my team'`.
fn unquote(title: &str) -> String {
    if title.trim_end().ends_with('\'') { title.replace('\'', "") } else { title.replace('"', "") }
}

fn without_comment(value: &str) -> &str {
    let start = [" #", "\t#", " ;", "\t;"].into_iter().filter_map(|marker| value.find(marker)).min();
    &value[..start.unwrap_or(value.len())]
}

/// Returns Amazon's regional endpoint of a service.
pub fn amazon_endpoint(service: &str, region: &str) -> String {
    let domain = match region.split('-').collect::<Vec<_>>()[..] {
        ["cn", ..] => "amazonaws.com.cn",
        ["eusc", ..] => "amazonaws.eu",
        ["us", "iso", ..] => "c2s.ic.gov",
        ["us", "isob", ..] => "sc2s.sgov.gov",
        ["us", "isof", ..] => "csp.hci.ic.gov",
        ["eu", "isoe", ..] => "cloud.adc-e.uk",
        _ => "amazonaws.com",
    };
    format!("https://{service}.{region}.{domain}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqsign_core::StaticEnv;

    const FILE: &str = "[default]\nservices = own\ns3 =\n  region = nested\nregion = outer # note\n#region = old\n\
                        endpoint_url = http://all\n[services own]\nsts =\n  endpoint_url = http://sts\n";

    fn config(text: &str, env: &[(&str, &str)]) -> AwsConfig {
        let envs = env.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let mut config = AwsConfig::read(Context::new().with_env(StaticEnv { home_dir: None, envs }));
        config.parse(text, "");
        config
    }

    #[test]
    fn variables_override_the_profile_and_a_service_overrides_the_common_endpoint() {
        assert_eq!(config(FILE, &[("AWS_REGION", "")]).region().as_deref(), Some("outer"));
        assert_eq!(config(FILE, &[]).endpoint("s3").as_deref(), Some("http://all"));
        assert_eq!(config(FILE, &[]).endpoint("sts").as_deref(), Some("http://sts"));
        let overridden = config(FILE, &[("AWS_ENDPOINT_URL", "common"), ("AWS_ENDPOINT_URL_S3", "own")]);
        assert_eq!(overridden.endpoint("s3").as_deref(), Some("own"));
        assert_eq!(overridden.endpoint("sts").as_deref(), Some("common"));
        assert_eq!(config(FILE, &[("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")]).endpoint("s3"), None);
    }

    #[test]
    fn fuzz_aws_config() {
        testkit::fuzz::fuzz("aws_config", &[FILE.as_bytes().to_vec()], |bytes| {
            let text = decode(bytes);
            assert!(config(&text, &[]).region().is_none_or(|region| text.contains(&region)));
        });
    }
}
