//! Builds the web UI's configuration, including the settings that it may display.

use super::{Error, HIDDEN, Settings, Source, table};
use master::{ShownSetting, UiConfig, without_userinfo};

/// The minimum length of a secret that is searched for in other values. Shorter secrets would match unrelated values.
const EMBEDDED_SECRET_BYTES_MIN: usize = 6;

pub fn config(settings: &Settings) -> Result<UiConfig, Error> {
    let session_lifetime = settings.duration("goosefs.master.web.session.lifetime")?;
    Ok(UiConfig { session_lifetime, settings: displayed_settings(settings), doctor: None })
}

/// Lists the keys and displayed values of the settings that are not at their defaults.
pub fn explicit_settings(settings: &Settings) -> Vec<(String, String)> {
    let explicit = displayed_settings(settings).into_iter().filter(|setting| setting.source.is_some());
    explicit.map(|setting| (setting.key, setting.value)).collect()
}

/// Lists the settings with their secrets hidden. A value can also contain a secret through a `${key}` reference or in a
/// URL.
fn displayed_settings(settings: &Settings) -> Vec<ShownSetting> {
    let secrets = settings.below("").into_iter().filter(|(key, _)| table::is_secret(key)).map(|(_, value)| value);
    let secrets: Vec<String> = secrets.filter(|secret| secret.len() >= EMBEDDED_SECRET_BYTES_MIN).collect();
    let setting = |(key, value, source): (String, String, Source)| {
        let row = table::find(&key);
        let is_hidden = !is_known(&key) || secrets.iter().any(|secret| value.contains(secret.as_str()));
        ShownSetting {
            value: if is_hidden { HIDDEN.to_owned() } else { without_userinfo(&value) },
            source: (source != Source::Default).then(|| source.to_string()),
            description: match row {
                Some(row) if row.role == table::Role::Nobody => format!("No effect: {}", row.about),
                Some(row) => row.about.to_owned(),
                None => "Unknown setting; it has no effect.".to_owned(),
            },
            key,
        }
    };
    let is_relevant = |(key, _, source): &(String, String, Source)| {
        *source != Source::Default || table::find(key).is_some_and(|row| row.role != table::Role::Nobody)
    };
    settings.shown().into_iter().filter(is_relevant).map(setting).collect()
}

/// Returns false for a key that may be a misspelled credential. The table accepts store options under any name.
fn is_known(key: &str) -> bool {
    let is_store_option = || ufs::known_properties().iter().any(|property| key.ends_with(property.name));
    table::find(key).is_some_and(|row| !row.key.ends_with("{rest}") || is_store_option())
}
