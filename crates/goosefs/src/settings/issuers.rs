//! Builds the OIDC issuers that a master trusts.

use super::{Error, Settings};
use oidc::{Issuer, Issuers, KeyLocation, KeySource, Mapping, Template};
use std::collections::BTreeSet;
use std::sync::Arc;

const PREFIX: &str = "goosefs.security.oidc.";

/// Returns the configured issuers. It reads their files, but contacts none of them.
pub fn trusted(settings: &Settings) -> Result<Arc<Issuers>, Error> {
    let keys = settings.below(PREFIX);
    let names: BTreeSet<&str> = keys.keys().filter_map(|key| key.split('.').next()).collect();
    let mut issuers: Vec<Issuer> = Vec::new();
    for name in names {
        let issuer = issuer(settings, name)?;
        if issuers.iter().any(|other| other.url == issuer.url) {
            return Err(settings.unusable(&key(name, "issuer"), "this issuer is configured under two names"));
        }
        issuers.push(issuer);
    }
    Ok(Arc::new(Issuers(issuers)))
}

fn issuer(settings: &Settings, name: &str) -> Result<Issuer, Error> {
    let url = issuer_url(settings, name)?;
    let audiences = settings.list(&key(name, "audience"));
    if audiences.is_empty() {
        return Err(settings.unusable(&key(name, "audience"), "name at least one audience"));
    }
    let location = match settings.word_if_set(&key(name, "keys.url")) {
        Some(url) => KeyLocation::Url { url, token_file: settings.absolute_path_if_set(&key(name, "token.file")) },
        None => KeyLocation::Discovery { issuer: url.clone() },
    };
    let source = KeySource { location, ca_file: settings.absolute_path_if_set(&key(name, "ca.file")) };
    source.check().map_err(|error| settings.unusable(&key(name, "issuer"), error.to_string()))?;
    Ok(Issuer::new(url, audiences, mapping(settings, name)?, source))
}

/// Defaults to the issuer of the master's own token, because a chart cannot know that of its Kubernetes cluster.
fn issuer_url(settings: &Settings, name: &str) -> Result<String, Error> {
    if let Some(url) = settings.word_if_set(&key(name, "issuer")) {
        return Ok(url);
    }
    let file_key = key(name, "token.file");
    let missing = || Error::Missing { key: key(name, "issuer"), hint: "set it to the `iss` claim of the tokens" };
    let file = settings.absolute_path_if_set(&file_key).ok_or_else(missing)?;
    let token = durable::read_small(file.as_ref(), durable::SMALL_FILE_BYTES_MAX)
        .map_err(|error| settings.unusable(&file_key, error.to_string()))?;
    oidc::unverified_issuer(token.trim_ascii()).map_err(|error| settings.unusable(&file_key, error.to_string()))
}

fn mapping(settings: &Settings, name: &str) -> Result<Mapping, Error> {
    let parse = |suffix: &str, text: &str| {
        Template::parse(text).ok_or_else(|| settings.unusable(&key(name, suffix), "braces must enclose a claim's name"))
    };
    let user = settings.word_if_set(&key(name, "user")).unwrap_or_else(|| format!("{name}_{{sub}}"));
    let groups = settings.list(&key(name, "groups"));
    Ok(Mapping {
        user: parse("user", &user)?,
        groups: groups.iter().map(|group| parse("groups", group)).collect::<Result<_, _>>()?,
    })
}

fn key(name: &str, suffix: &str) -> String {
    format!("{PREFIX}{name}.{suffix}")
}
