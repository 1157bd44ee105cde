//! Keeps the secrets of a mistaken command line out of its error messages, which end up in logs and bug reports.
//!
//! Many parsers quote the argument that they refuse. This filter works on their output, so that none can be forgotten.

use crate::settings::table;
use std::sync::LazyLock;

const HIDDEN: &str = "***";

static OF_PROCESS: LazyLock<Secrets> =
    LazyLock::new(|| Secrets::in_arguments(std::env::args_os().map(|it| it.to_string_lossy().into_owned())));

/// Returns `message` without the secrets in this process's arguments.
pub fn hide(message: &str) -> String {
    OF_PROCESS.hide(message)
}

struct Secrets(Vec<Secret>);

/// The text includes the delimiters, so that a short secret does not match ordinary words.
struct Secret {
    text: String,
    replacement: String,
}

impl Secrets {
    fn in_arguments(arguments: impl Iterator<Item = String>) -> Secrets {
        let mut secrets = Vec::new();
        for argument in arguments {
            for password in argument.split("://").skip(1).filter_map(password_of) {
                secrets.push(Secret { text: format!(":{password}@"), replacement: format!(":{HIDDEN}@") });
            }
            for value in argument.split([',', '?', '&']).filter_map(secret_value_of) {
                secrets.push(Secret { text: format!("={value}"), replacement: format!("={HIDDEN}") });
            }
        }
        Secrets(secrets)
    }

    fn hide(&self, message: &str) -> String {
        self.0.iter().fold(message.to_owned(), |message, secret| {
            let escaped = secret.text.escape_debug().to_string();
            message.replace(&secret.text, &secret.replacement).replace(&escaped, &secret.replacement)
        })
    }
}

/// Takes a URL without its scheme. The password may contain slashes, as the secret keys of AWS do.
fn password_of(address: &str) -> Option<&str> {
    let (credential, _) = address.rsplit_once('@')?;
    let (user, password) = credential.split_once(':')?;
    let is_port = password.split_once(['/', ',']).is_some_and(|(port, _)| port.parse::<u16>().is_ok());
    (!user.contains(['/', '[']) && !is_port && !password.is_empty()).then_some(password)
}

/// Takes `NAME=VALUE`, which may follow a flag and its own `=`.
fn secret_value_of(word: &str) -> Option<&str> {
    word.match_indices('=').find_map(|(at, _)| {
        let name = word[..at].rsplit('=').next()?.trim_start_matches("-D");
        let value = &word[at + 1..];
        (is_secret_name(name) && !value.is_empty()).then_some(value)
    })
}

fn is_secret_name(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let is_of_another_tool = ["passwd", "_key", "-key", "sig", "signature"].iter().any(|end| lower.ends_with(end));
    !lower.ends_with("file") && (table::is_secret(name) || is_of_another_tool)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn echo(argument: &str) -> String {
        Secrets::in_arguments([argument.to_owned()].into_iter()).hide(&format!("bad {argument:?}"))
    }

    #[test]
    fn a_quoted_argument_loses_its_secret() {
        for argument in [
            "s3://user:hunter2@bucket/prefix",
            "s3://user:hunter2/+\"@x@bucket",
            "-ourl=https://user:hunter2@host,ro",
            "ro,secret_key=hunter2=,rw",
            "--attribute=s3a.secretKey=hunter2",
            "-Dgoosefs.security.token=hunter2",
            "https://account/container?sv=1&sig=hunter2",
        ] {
            assert!(!echo(argument).contains("hunter2"), "{}", echo(argument));
        }
    }

    #[test]
    fn other_arguments_are_quoted_as_they_are() {
        for argument in [
            "gfs://m1:9200/home/ann@example",
            "gfs://m1:9200,m2:9200/ann@example",
            "gfs://[::1]:9200/ann@example",
            "s3://bucket/12:00/ann@example",
            "abfss://container@account.dfs.core.windows.net",
            "user:ann@EXAMPLE:r--",
            "--secret-file=keys",
            "/table/day=1",
        ] {
            assert_eq!(echo(argument), format!("bad {argument:?}"));
        }
    }
}
