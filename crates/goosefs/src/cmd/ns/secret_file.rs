//! The `--secret-file` option, which keeps credentials out of the process list and the shell's history.

use crate::settings::text_file::{self, CONFIG_BYTES_MAX};
use std::io::{self, Read as _};
use std::path::Path;
use types::Secret;

pub const HELP: &str =
    "Credentials from a file of KEY=VALUE lines, from standard input (-), or from a directory with one file per key";

#[derive(Clone, Default, Debug)]
pub struct SecretFile(pub Vec<(String, Secret)>);

/// Reads the credentials at `path`. An error never quotes them.
pub fn read(path: &str) -> Result<SecretFile, String> {
    let secrets = match Path::new(path) {
        _ if path == "-" => read_stdin().and_then(|text| parse(&text)),
        directory if directory.is_dir() => read_directory(directory),
        file => text_file::read(file, CONFIG_BYTES_MAX).and_then(|text| parse(&text)),
    };
    match secrets.map_err(|error| error.to_string())? {
        secrets if secrets.is_empty() => Err("it holds no credentials".to_owned()),
        secrets => Ok(SecretFile(secrets)),
    }
}

fn read_stdin() -> io::Result<String> {
    let mut input = io::stdin().take(CONFIG_BYTES_MAX + 1);
    let text = io::read_to_string(&mut input)?;
    if input.limit() == 0 { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(text) }
}

/// Reads a directory such as a Kubernetes Secret's volume, whose hidden entries are not keys.
fn read_directory(directory: &Path) -> io::Result<Vec<(String, Secret)>> {
    let mut secrets = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let key = entry.file_name().to_string_lossy().into_owned();
        if !key.starts_with('.') {
            let value = text_file::read(&entry.path(), CONFIG_BYTES_MAX)
                .map_err(|error| io::Error::other(format!("cannot read {key}: {error}")))?;
            secrets.push((key, Secret::new(value.trim())));
        }
    }
    Ok(secrets)
}

fn parse(text: &str) -> io::Result<Vec<(String, Secret)>> {
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let parse_line = |(number, line): (u32, &str)| {
        let entry = crate::cmd::parse_key_value(line);
        let (key, value) = entry.map_err(|error| io::Error::other(format!("line {number}: {error}")))?;
        Ok((key, Secret::new(without_shell_syntax(&value))))
    };
    lines.map(parse_line).collect()
}

/// Removes the quotes around a value, and a comment after it.
fn without_shell_syntax(value: &str) -> &str {
    for quote in ['"', '\''] {
        if let Some((quoted, rest)) = value.strip_prefix(quote).and_then(|rest| rest.split_once(quote))
            && (rest.is_empty() || rest.trim_start().starts_with('#'))
        {
            return quoted;
        }
    }
    let comment = [" #", "\t#"].into_iter().filter_map(|marker| value.find(marker)).min();
    value[..comment.unwrap_or(value.len())].trim_end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_comments_are_no_part_of_a_secret() {
        for value in ["a#b", "'a#b'", "\"a#b\" # old: 'c'", "a#b  # rotated", "a#b\t#"] {
            assert_eq!(without_shell_syntax(value), "a#b");
        }
        assert_eq!(without_shell_syntax("'a #b'"), "a #b");
        assert_eq!(without_shell_syntax("'a'b"), "'a'b");
    }

    #[test]
    fn fuzz_secret_file() {
        testkit::fuzz::fuzz("secret_file", &[b"# keys\n\na = b=\r\nc=d".to_vec()], |bytes| {
            match parse(&String::from_utf8_lossy(bytes)) {
                Ok(secrets) => assert!(secrets.iter().all(|(key, _)| !key.is_empty() && !key.contains('='))),
                Err(error) => assert_eq!(error.to_string().replace(char::is_numeric, ""), "line : expected key=value"),
            }
        });
    }
}
