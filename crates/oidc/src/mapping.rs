//! Builds the names of a user and its groups from a token's claims.

use crate::Error;
use serde_json::Value;
use types::MAX_NAME_BYTES;

/// Together these limits keep a user's groups within the size of a worker ticket.
const GROUPS_MAX: usize = 1024;
const GROUPS_BYTES_MAX: usize = 16 << 10;
const TOO_MANY_GROUPS: Error = Error::Unmapped("it has more than 1,024 groups, or their names exceed 16 KiB");

#[derive(Debug)]
pub struct Mapping {
    pub user: Template,
    pub groups: Vec<Template>,
}

/// A name in which `{claim}` or `{claim/member}` stands for a value from the token.
#[derive(Debug)]
pub struct Template {
    prefix: String,
    parts: Vec<Part>,
}

#[derive(Debug)]
struct Part {
    claim: String,
    suffix: String,
}

impl Mapping {
    pub(crate) fn user(&self, claims: &Value) -> Result<String, Error> {
        if let Some(part) = self.user.parts.iter().find(|part| values(claims, &part.claim).len() != 1) {
            return Err(Error::Claim(part.claim.clone()));
        }
        Ok(self.user.expand(claims)?.concat())
    }

    /// Returns the groups in the order of their templates. An absent claim gives no group.
    pub(crate) fn groups(&self, claims: &Value) -> Result<Vec<String>, Error> {
        let mut groups = Vec::new();
        for template in &self.groups {
            groups.extend(template.expand(claims)?);
        }
        if groups.len() > GROUPS_MAX || groups.iter().map(String::len).sum::<usize>() > GROUPS_BYTES_MAX {
            return Err(TOO_MANY_GROUPS);
        }
        Ok(groups)
    }
}

impl Template {
    /// Returns `None` unless each pair of braces encloses the name of a claim.
    pub fn parse(text: &str) -> Option<Template> {
        let mut pieces = text.split('{');
        let prefix = pieces.next().filter(|prefix| !prefix.contains('}'))?.to_owned();
        let part = |piece: &str| {
            let (claim, suffix) = piece.split_once('}')?;
            (!claim.is_empty() && !suffix.contains('}')).then(|| Part { claim: claim.into(), suffix: suffix.into() })
        };
        Some(Template { prefix, parts: pieces.map(part).collect::<Option<_>>()? })
    }

    /// Returns one name for each combination of the claims' values.
    fn expand(&self, claims: &Value) -> Result<Vec<String>, Error> {
        let mut names = vec![self.prefix.clone()];
        for Part { claim, suffix } in &self.parts {
            let values = values(claims, claim);
            if names.len() * values.len() > GROUPS_MAX {
                return Err(TOO_MANY_GROUPS);
            }
            // Some issuers let their users enter any address.
            if claim == "email" && claims["email_verified"].as_bool() != Some(true) {
                return Err(Error::Unmapped("its email address is not verified"));
            }
            names = names
                .iter()
                .flat_map(|name| values.iter().map(move |value| format!("{name}{value}{suffix}")))
                .collect();
        }
        if names.iter().any(|name| name.len() > MAX_NAME_BYTES || pki::check_holder_name(name).is_err()) {
            return Err(Error::Unmapped("a name is reserved, exceeds 255 bytes or has a control character"));
        }
        Ok(names)
    }
}

/// Returns the non-empty strings of a claim. Its name may contain slashes itself, as a URL does.
fn values<'a>(claims: &'a Value, name: &str) -> Vec<&'a str> {
    let items = match claims.get(name).or_else(|| claims.pointer(&format!("/{name}"))) {
        Some(Value::Array(items)) => items.as_slice(),
        Some(item) => std::slice::from_ref(item),
        None => &[],
    };
    items.iter().filter_map(Value::as_str).filter(|text| !text.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn mapping(text: &str) -> Mapping {
        let template = || Template::parse(text).expect("a template");
        Mapping { user: template(), groups: vec![template()] }
    }

    #[test]
    fn templates_expand_nested_claims_and_lists() {
        let claims = json!({ "a.io": { "team": "t" }, "urn:x/roles": ["r", "s"], "sub": "{sub}" });
        for (template, expected) in
            [("all", "all"), ("k_{a.io/team}_{sub}", "k_t_{sub}"), ("{urn:x/roles}!", "r! s!"), ("k_{absent}", "")]
        {
            assert_eq!(mapping(template).groups(&claims).expect("valid names").join(" "), expected);
        }
        assert!(["{", "}", "{}", "{a}}", "{{a}"].into_iter().all(|text| Template::parse(text).is_none()));
    }

    #[test]
    fn a_user_needs_exactly_one_valid_name() {
        for sub in [json!(""), json!(7), json!(["a", "b"]), json!("a\nb"), json!("goosefs:cluster")] {
            assert!(mapping("{sub}").user(&json!({ "sub": sub })).is_err(), "{sub}");
        }
        for is_verified in [false, true] {
            let claims = json!({ "email": "ann@example.com", "email_verified": is_verified });
            assert_eq!(mapping("{email}").user(&claims).is_ok(), is_verified);
        }
    }

    #[test]
    fn groups_are_bounded() {
        for groups in [vec!["g".to_owned(); 1025], vec!["g".repeat(200); 100]] {
            assert_eq!(mapping("{groups}").groups(&json!({ "groups": groups })), Err(TOO_MANY_GROUPS));
        }
    }
}
