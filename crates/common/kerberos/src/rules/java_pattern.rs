//! Translates a pattern of `java.util.regex` into the syntax of the `regex` crate, with Unicode mode off.

use std::str::Chars;

/// Java's names of the POSIX classes, which cover only ASCII.
const POSIX_CLASSES: [&str; 13] = [
    "Alnum", "Alpha", "ASCII", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space", "Upper",
    "XDigit",
];

enum Item {
    /// An unescaped character, whose meaning depends on its position.
    Plain(char),
    Literal(char),
    /// A translated set of characters, which is valid inside and outside a class.
    Set(String),
    /// The letter or digit of any other escape. The `regex` crate refuses those that it does not support.
    Escape(char),
}

pub(super) fn translate(pattern: &str) -> Result<String, String> {
    let items = split(pattern)?;
    let mut rest = items.as_slice();
    let mut translated = String::new();
    while let Some(item) = rest.split_off_first() {
        translated += &match item {
            Item::Plain('[') => with_needed_mode(class(&mut rest)?),
            Item::Plain(character) => character.to_string(),
            Item::Literal(character) => literal(*character),
            Item::Set(set) => with_needed_mode(set.clone()),
            Item::Escape(letter) => format!(r"\{letter}"),
        };
    }
    Ok(translated)
}

/// Translates a class after its opening bracket. In Java, a hyphen that cannot form a range is a literal.
fn class(rest: &mut &[Item]) -> Result<String, String> {
    let mut text = String::from("[");
    let mut depth = 1_usize;
    while depth > 0 {
        let is_first = text.ends_with(['[', '^']);
        match rest.split_off_first().ok_or("unclosed character class")? {
            Item::Plain('[') => {
                depth += 1;
                text.push('[');
            }
            Item::Plain(']') if !is_first => {
                depth -= 1;
                text.push(']');
            }
            Item::Plain('^') if text.ends_with('[') => text.push('^'),
            Item::Plain('&') if matches!(rest.first(), Some(Item::Plain('&'))) => {
                *rest = &rest[1..];
                text.push_str("&&");
            }
            Item::Plain(first) | Item::Literal(first) => {
                text += &literal(*first);
                if let Some(last) = range_end(rest) {
                    *rest = &rest[2..];
                    text.push('-');
                    text += &literal(last);
                }
            }
            Item::Set(set) => text += set,
            Item::Escape(letter) => text.extend(['\\', *letter]),
        }
    }
    Ok(text)
}

fn range_end(rest: &[Item]) -> Option<char> {
    match rest {
        [_, Item::Plain('[' | ']'), ..] => None,
        [Item::Plain('-'), Item::Plain(last) | Item::Literal(last), ..] => Some(*last),
        _ => None,
    }
}

/// Turns Unicode mode on for a set that has more than ASCII.
fn with_needed_mode(set: String) -> String {
    if set.is_ascii() && !set.contains(r"\p") { set } else { format!("(?u:{set})") }
}

fn literal(character: char) -> String {
    if character.is_ascii() { format!(r"\x{:02x}", u32::from(character)) } else { character.to_string() }
}

fn split(pattern: &str) -> Result<Vec<Item>, String> {
    let mut items = Vec::new();
    let mut rest = pattern.chars();
    while let Some(character) = rest.next() {
        if character != '\\' {
            items.push(Item::Plain(character));
        } else if let Some(quotation) = rest.as_str().strip_prefix('Q') {
            let (quoted, after) = quotation.split_once(r"\E").unwrap_or((quotation, ""));
            items.extend(quoted.chars().map(Item::Literal));
            rest = after.chars();
        } else {
            items.push(escape(&mut rest).ok_or("malformed escape sequence")?);
        }
    }
    Ok(items)
}

/// Parses an escape after its backslash.
fn escape(rest: &mut Chars<'_>) -> Option<Item> {
    let letter = rest.next()?;
    let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
    let set = |members: &str| Item::Set(format!("[{negation}{members}]"));
    let code = |digits: &str, radix| char::from_u32(u32::from_str_radix(digits, radix).ok()?).map(Item::Literal);
    Some(match letter {
        'd' | 'D' => set("[:digit:]"),
        'h' | 'H' => set("[:blank:]"),
        's' | 'S' => set("[:space:]"),
        'w' | 'W' => set("[:word:]"),
        'p' | 'P' => set(&property(argument(rest, 1)?)),
        'x' => code(argument(rest, 2)?, 16)?,
        'u' => code(argument(rest, 4)?, 16)?,
        '0' => {
            let digits_max = if rest.as_str() < "4" { 3 } else { 2 };
            let digits = rest.clone().take(digits_max).take_while(|digit| digit.is_digit(8)).count();
            code(argument(rest, digits)?, 8)?
        }
        't' => Item::Literal('\t'),
        // The two differ only before a line break.
        'Z' => Item::Escape('z'),
        _ if letter.is_ascii_alphanumeric() => Item::Escape(letter),
        _ => Item::Literal(letter),
    })
}

/// Consumes a text in braces, or else one of `length` bytes.
fn argument<'a>(rest: &mut Chars<'a>, length: usize) -> Option<&'a str> {
    let (text, after) = match rest.as_str().strip_prefix('{') {
        Some(braced) => braced.split_once('}')?,
        None => rest.as_str().split_at_checked(length)?,
    };
    *rest = after.chars();
    Some(text)
}

fn property(name: &str) -> String {
    match name {
        _ if POSIX_CLASSES.contains(&name) => format!("[:{}:]", name.to_ascii_lowercase()),
        "javaLetterOrDigit" => r"\p{L}\p{Nd}".to_owned(),
        _ => format!(r"\p{{{}}}", name.strip_prefix("java").unwrap_or(name)),
    }
}
