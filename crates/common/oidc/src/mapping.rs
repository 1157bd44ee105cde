//! Builds the names of a user and its groups from a token's claims.

use crate::Error;
use serde_json::Value;
use types::MAX_NAME_BYTES;

/// Together these limits keep a user's groups within the size of a worker ticket.
const GROUPS_MAX: usize = 1024;
const GROUPS_BYTES_MAX: usize = 16 << 10;
const TOO_MANY_GROUPS: Error = Error::Unmapped("it has more than 1,024 groups, or their names exceed 16 KiB");
const INCOMPLETE_GROUPS: Error = Error::Unmapped(
    "its issuer left out its groups, as Entra ID does beyond 200; have it send only the application's groups or roles",
);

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
    ///
    /// Refuses a token whose groups are not all known, because an ACL entry for a group can deny access.
    pub(crate) fn groups(&self, claims: &Value) -> Result<Vec<String>, Error> {
        let mut groups = Vec::new();
        for template in &self.groups {
            template.parts.iter().try_for_each(|part| check_complete(claims, &part.claim))?;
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
            if claim == "email" && !is_email_verified(claims) {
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

fn check_complete(claims: &Value, name: &str) -> Result<(), Error> {
    // OpenID Connect lists the claims that must be fetched elsewhere. Entra ID's implicit flow sets `hasgroups`.
    let outermost = name.split('/').next().unwrap_or(name);
    let is_elsewhere = [name, outermost].iter().any(|name| claims["_claim_names"].get(name).is_some());
    if is_elsewhere || (name == "groups" && is_true(&claims["hasgroups"])) {
        return Err(INCOMPLETE_GROUPS);
    }
    if items(claims, name).iter().any(|item| item.is_object() || item.is_array()) {
        return Err(Error::Claim(name.to_owned()));
    }
    Ok(())
}

/// Entra ID sends `xms_edov` instead of the standard claim.
fn is_email_verified(claims: &Value) -> bool {
    is_true(claims.get("email_verified").unwrap_or(&claims["xms_edov"]))
}

/// Some issuers send booleans as strings.
fn is_true(claim: &Value) -> bool {
    claim.as_bool() == Some(true) || matches!(claim.as_str(), Some("true" | "1"))
}

/// Returns the numbers and non-empty strings of a claim.
fn values(claims: &Value, name: &str) -> Vec<String> {
    let text = |item: &Value| match item {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    };
    items(claims, name).iter().filter_map(text).collect()
}

/// Finds a claim. Its name may contain slashes itself, as a URL does.
fn items<'a>(claims: &'a Value, name: &str) -> &'a [Value] {
    match claims.get(name).or_else(|| claims.pointer(&format!("/{name}"))) {
        Some(Value::Array(items)) => items,
        Some(item) => std::slice::from_ref(item),
        None => &[],
    }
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
        for sub in [json!(""), json!(true), json!(["a", "b"]), json!("a\nb"), json!("goosefs:cluster")] {
            assert!(mapping("{sub}").user(&json!({ "sub": sub })).is_err(), "{sub}");
        }
        for is_verified in [false, true] {
            let claims = json!({ "email": "ann@example.com", "email_verified": is_verified });
            assert_eq!(mapping("{email}").user(&claims).is_ok(), is_verified);
        }
    }

    #[test]
    fn entra_verifies_an_email_address_with_its_own_claim() {
        let is_accepted = |claims| mapping("{email}").user(&claims).is_ok();
        assert!(is_accepted(json!({ "email": "a@example.com", "xms_edov": true })));
        assert!(!is_accepted(json!({ "email": "a@example.com", "xms_edov": false })));
        assert!(!is_accepted(json!({ "email": "a@example.com", "xms_edov": true, "email_verified": false })));
    }

    #[test]
    fn omitted_groups_matter_only_if_they_are_mapped() {
        let claims = json!({ "_claim_names": { "groups": "src1" }, "roles": ["r", 7] });
        assert_eq!(mapping("{groups}").groups(&claims), Err(INCOMPLETE_GROUPS));
        assert_eq!(mapping("{roles}").groups(&claims).expect("complete"), ["r", "7"]);
    }

    #[test]
    fn groups_are_bounded() {
        for groups in [vec!["g".to_owned(); 1025], vec!["g".repeat(200); 100]] {
            assert_eq!(mapping("{groups}").groups(&json!({ "groups": groups })), Err(TOO_MANY_GROUPS));
        }
    }
}
