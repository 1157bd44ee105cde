//! Makes names that users chose safe to show in a terminal or a page, and to paste into a shell.

use std::ffi::OsStr;
use std::fmt::Write;

/// Escapes control characters and those that reorder text, which could disguise a name.
pub fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unsafe(c) {
            printable.extend(c.escape_default());
        } else {
            printable.push(c);
        }
    }
    printable
}

/// Quotes a name for a printed command, so that a shell passes exactly that name as one argument.
pub fn shell_word(name: impl AsRef<OsStr>) -> String {
    let name = name.as_ref();
    let is_plain = |c: char| c.is_alphanumeric() || "/._-:@=+".contains(c);
    match name.to_str() {
        // zsh expands a leading equals sign.
        Some(text) if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) => text.to_owned(),
        Some(text) if !text.contains(is_unsafe) => format!("'{}'", text.replace('\'', r"'\''")),
        Some(_) | None => {
            let mut word = String::from("$'");
            for byte in name.as_encoded_bytes() {
                if byte.is_ascii() && is_plain(char::from(*byte)) {
                    word.push(char::from(*byte));
                } else {
                    write!(word, "\\{byte:03o}").expect("a string accepts any text");
                }
            }
            word + "'"
        }
    }
}

fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStrExt;
    use std::process::Command;

    #[test]
    fn a_shell_reads_a_quoted_name_back() {
        let mut names: Vec<Vec<u8>> = (1..=u8::MAX).map(|byte| vec![byte, b'1', byte]).collect();
        let texts = ["", "my lake", "it's", "$(id)", "a\tb\n", "\u{1b}[31m", "é\u{202e}b", "数据", "{a,b}", "~"];
        names.extend(texts.map(Vec::from));
        let words: Vec<String> = names.iter().map(|name| shell_word(OsStr::from_bytes(name))).collect();
        assert!(words.iter().all(|word| printable(word) == *word));

        let script = format!("printf '%s\\0' {}", words.join(" "));
        let output = Command::new("bash").args(["-c", &script]).output().expect("bash is installed");
        let expected: Vec<u8> = names.iter().flat_map(|name| [name.as_slice(), b"\0"].concat()).collect();
        assert_eq!(output.stdout, expected);
    }
}
