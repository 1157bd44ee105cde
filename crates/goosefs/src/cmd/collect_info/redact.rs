//! Removes secrets from text: the values that this process knows, and anything that has the form of a credential.
//!
//! Servers neither log nor report secrets, so this is a second defence. When in doubt, it removes too much.

use crate::settings::{HIDDEN, Settings, table, text_file, tls};
use regex::Regex;
use std::cmp::Reverse;

/// A shorter value is removed only after its name, because it also occurs in ordinary text.
const VALUE_BYTES_MIN: usize = 6;
/// Parts of the names of environment variables that hold secrets.
const SECRET_VARIABLES: [&str; 7] = ["SECRET", "PASS", "TOKEN", "KEY", "CREDENTIAL", "SAS", "CONNECTION_STRING"];
/// The forms of credentials. The first group of a match is kept.
const FORMS: [&str; 6] = [
    // Private keys, including one whose first line has been cut off.
    r"(?s)()-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*-----|\z)",
    r"(?m)()^(?:[A-Za-z0-9+/=]+\r?\n)+-----END",
    // A name and a value. The value may contain blanks and quotes, so the rest of the line goes too.
    r#"(?i)((?:secret|passw|token|credential|authorization|cookie|signature|[?&]sig|(?:access|account|api|customer|encryption|private)[._-]?key)[a-z0-9._-]*[\\"']* *[=:] *).+"#,
    r"(?i)(bearer +)\S+",
    // A user and password in a URL.
    r"(://)[^\s/@:]*:\S*@",
    // Our tokens, JSON Web Tokens, and the key ids of AWS, Tencent Cloud and Alibaba Cloud.
    r"()(?:gfs1\.|eyJ|AKIA|ASIA|AKID|LTAI)[A-Za-z0-9._-]{12,}",
];

/// It does not implement `Debug`, because it holds secrets.
pub struct Redactor {
    /// The longest comes first, since one may contain another.
    values: Vec<String>,
    forms: [Regex; FORMS.len()],
}

impl Redactor {
    pub fn new(settings: &Settings) -> Redactor {
        let mut values = Vec::new();
        for (key, value) in settings.below("").into_iter().filter(|(key, _)| may_be_secret(key)) {
            values.push(value);
            // A secret that an editor has wrapped onto its own line is read as a key.
            if !key.contains('.') {
                values.push(key);
            }
        }
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().to_ascii_uppercase();
            if SECRET_VARIABLES.iter().any(|part| name.contains(part)) {
                values.push(value.to_string_lossy().into_owned());
            }
        }
        let files = [tls::TOKEN_FILE, "goosefs.security.secret.key.file"].map(|key| settings.absolute_path_if_set(key));
        for file in files.into_iter().flatten() {
            let text = text_file::read(&file, text_file::CONFIG_BYTES_MAX).unwrap_or_default();
            values.extend(text.split_whitespace().max_by_key(|word| word.len()).map(str::to_owned));
        }
        values.retain(|value| value.len() >= VALUE_BYTES_MIN);
        values.sort_by_key(|value| Reverse(value.len()));
        Redactor { values, forms: FORMS.map(|form| Regex::new(form).expect("the forms are valid")) }
    }

    pub fn redact(&self, text: &str) -> String {
        // Forms come first: a value such as "secret" would otherwise remove the names by which they are found.
        let replacement = format!("${{1}}{HIDDEN}");
        let mut text = text.to_owned();
        for form in &self.forms {
            text = form.replace_all(&text, &replacement).into_owned();
        }
        self.values.iter().fold(text, |text, value| text.replace(value, HIDDEN))
    }
}

/// Returns whether a setting is a secret, or is unknown and so may be a misspelt one.
pub fn may_be_secret(key: &str) -> bool {
    let is_listed = table::find(key).is_some_and(|row| !row.key.ends_with("{rest}"));
    let is_plain_option = ufs::known_properties().iter().any(|it| key.ends_with(it.name) && !ufs::is_secret(it.name));
    table::is_secret(key) || !(is_listed || is_plain_option)
}
