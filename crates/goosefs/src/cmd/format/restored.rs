//! Prints the contents of a restored backup.

use crate::output;
use ::master::Restored;

pub fn print(restored: &Restored, from: &str) {
    let written = output::time(restored.written, &jiff::tz::TimeZone::system());
    println!("Restored {} records as of {written}", restored.records);
    let tree = restored.tree;
    let facts = [
        ("Backup", from.to_owned()),
        ("Taken from", restored.origin.clone()),
        ("Files", format!("{} ({})", tree.files, output::size(tree.bytes))),
        ("Directories", tree.directories.to_string()),
    ];
    print!("{}", output::columns(&facts.map(|(name, value)| vec![name.to_owned(), value])));
    println!();
    for section in &restored.sections {
        println!("{}: {}", section.title, section.count);
        let printable = |row: &Vec<String>| row.iter().map(|cell| cell.replace(char::is_control, "?")).collect();
        let rows: Vec<Vec<String>> = section.rows.iter().map(printable).collect();
        for line in output::columns(&rows).lines() {
            println!("    {line}");
        }
        let omitted = section.count.saturating_sub(u64::try_from(rows.len()).unwrap_or(u64::MAX));
        if omitted > 0 {
            println!("    and {omitted} more");
        }
        if !section.note.is_empty() {
            println!("  {}", section.note);
        }
    }
    println!();
    if restored.suspended > 0 {
        println!(
            "{} tokens, access keys and deleting TTL rules are suspended: they may have been withdrawn since.",
            restored.suspended
        );
        println!("Review them with `goosefs fsadmin restored ls`, then run `goosefs fsadmin restored confirm`.");
    }
    println!("Every change to the metadata after {written} is lost. The under stores keep their objects.");
    println!("Later revocations are lost too: repeat them with `goosefs cert revoke` and `goosefs token revoke`.");
    println!("Also repeat any later `goosefs user disable` and `goosefs group remove`.");
    println!("With TLS, then run `goosefs fsadmin restored confirm` to admit ordinary users.");
    println!("Workers keep the blocks of later files: see `goosefs fsadmin quarantine ls`.");
}
