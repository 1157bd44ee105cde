//! Maps principals to user names by `auth_to_local` rules, with the results of Hadoop's default mechanism.
//!
//! A rule is `DEFAULT` or `RULE:[COUNT:FORMAT](FILTER)s/PATTERN/REPLACEMENT/g/L`. Every part after the brackets is
//! optional. Patterns match bytes, so that `\w` and `(?i)` cover only ASCII, as in Java.

mod java_pattern;
mod template;
#[cfg(test)]
mod tests;

use crate::Error;
use regex::bytes::{Regex, RegexBuilder};
use template::Template;

const COMPILED_PATTERN_BYTES_MAX: usize = 256 << 10;
const SYNTAX: &str = "expected DEFAULT or RULE:[COUNT:FORMAT](FILTER)s/PATTERN/REPLACEMENT/";

/// A list of rules, of which the first that matches decides.
#[derive(Debug)]
pub struct Rules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    /// Maps a principal of the default realm to its first component.
    Default,
    Rewrite(Rewrite),
}

#[derive(Debug)]
struct Rewrite {
    component_count: usize,
    format: Template,
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    lowercases: bool,
}

#[derive(Debug)]
struct Substitution {
    pattern: Regex,
    replacement: Template,
    is_global: bool,
}

impl Rules {
    /// Parses rules. White space between them is optional, because a continued line of a site file has none.
    pub fn parse(text: &str) -> Result<Rules, Error> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let start = rest;
            let invalid = |why| Error::BadRule { rule: start.chars().take(80).collect(), why };
            rules.push(Rule::parse(&mut rest).map_err(invalid)?);
            rest = rest.trim_start();
        }
        Ok(Rules(rules))
    }

    /// Returns the user name of `NAME@REALM` or `NAME/INSTANCE@REALM`.
    pub fn user_name(&self, principal: &str, default_realm: &str) -> Result<String, Error> {
        let unmapped = |why: &str| Error::Unmapped { principal: principal.to_owned(), why: why.to_owned() };
        let (name, realm) = principal.split_once('@').unwrap_or((principal, ""));
        let parts: Vec<_> = std::iter::once(realm).chain(name.split('/').take(3)).collect();
        // A backslash escapes a separator, so the parts would not be the real components.
        if parts.len() > 3 || parts.iter().any(|part| part.is_empty() || part.contains(['@', '/', '\\'])) {
            return Err(unmapped("it is neither NAME@REALM nor NAME/INSTANCE@REALM"));
        }
        let user = self.0.iter().find_map(|rule| match rule {
            Rule::Default => (realm == default_realm).then(|| parts[1].to_owned()),
            Rule::Rewrite(rewrite) => rewrite.apply(&parts),
        });
        let user = user.ok_or_else(|| unmapped("no rule matches it"))?;
        if user.contains(['@', '/', char::REPLACEMENT_CHARACTER]) {
            return Err(unmapped(&format!("a rule maps it to {user:?}, which is not a simple name")));
        }
        pki::check_holder_name(&user).map_err(|error| unmapped(&error.to_string()))?;
        Ok(user)
    }
}

impl Rule {
    fn parse(rest: &mut &str) -> Result<Rule, String> {
        if skip(rest, "DEFAULT") {
            // Hadoop accepts the flag here, and ignores it.
            lowercase_flag(rest);
            return Ok(Rule::Default);
        }
        if !skip(rest, "RULE:[") {
            return Err(SYNTAX.to_owned());
        }
        let component_count = until(rest, ':')?.parse().map_err(|_| SYNTAX)?;
        let format = Template::format(until(rest, ']')?, component_count)?;
        let filter = if skip(rest, "(") {
            Some(compile(&format!("^(?:{})$", java_pattern::translate(until(rest, ')')?)?))?)
        } else {
            None
        };
        let substitution = if skip(rest, "s/") { Some(Substitution::parse(rest)?) } else { None };
        Ok(Rule::Rewrite(Rewrite { component_count, format, filter, substitution, lowercases: lowercase_flag(rest) }))
    }
}

impl Rewrite {
    /// Applies the rule to the realm, followed by the components. Returns `None` if it does not match.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() - 1 != self.component_count {
            return None;
        }
        let mut name = self.format.expand(|index| parts[index].as_bytes());
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }
        if let Some(substitution) = &self.substitution {
            name = substitution.apply(&name);
        }
        let name = String::from_utf8_lossy(&name);
        Some(if self.lowercases { name.to_lowercase() } else { name.into_owned() })
    }
}

impl Substitution {
    fn parse(rest: &mut &str) -> Result<Substitution, String> {
        let pattern = compile(&java_pattern::translate(until(rest, '/')?)?)?;
        let replacement = Template::replacement(until(rest, '/')?, pattern.captures_len() - 1)?;
        Ok(Substitution { pattern, replacement, is_global: skip(rest, "g") })
    }

    /// Replaces like Java, which unlike `Regex::replace_all` also finds an empty match directly after another match.
    fn apply(&self, name: &[u8]) -> Vec<u8> {
        let (mut result, mut copied, mut next) = (Vec::new(), 0, 0);
        while next <= name.len()
            && let Some(groups) = self.pattern.captures_at(name, next)
        {
            let found = groups.get(0).expect("group 0 is the match");
            result.extend(&name[copied..found.start()]);
            result.extend(self.replacement.expand(|index| groups.get(index).map_or(&[][..], |group| group.as_bytes())));
            (copied, next) = (found.end(), found.end() + usize::from(found.is_empty()));
            if !self.is_global {
                break;
            }
        }
        result.extend(&name[copied..]);
        result
    }
}

fn compile(pattern: &str) -> Result<Regex, String> {
    let compiled = RegexBuilder::new(pattern).unicode(false).size_limit(COMPILED_PATTERN_BYTES_MAX).build();
    compiled.map_err(|error| error.to_string().lines().last().unwrap_or_default().replace("error: ", ""))
}

fn lowercase_flag(rest: &mut &str) -> bool {
    skip(rest, "/");
    skip(rest, "L")
}

/// Consumes `prefix`, and returns whether it was present.
fn skip(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).inspect(|after| *rest = after).is_some()
}

/// Consumes the next `end`, and returns the text before it.
fn until<'a>(rest: &mut &'a str, end: char) -> Result<&'a str, &'static str> {
    let (text, after) = rest.split_once(end).ok_or(SYNTAX)?;
    *rest = after;
    Ok(text)
}
