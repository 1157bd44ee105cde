//! Formats the leader's diagnoses of slow reads, for `top` and the doctor.

use crate::cmd::mount;
use crate::settings::Settings;
use proto::admin::Diagnosis;
use serde_json::{Value, json};
use std::path::Path;

/// Rewrites the advice for a user who has reached the cluster through a mount, whose `settings` are given.
pub fn adapt_to_mount(diagnoses: &mut [Diagnosis], mount_point: &Path, settings: &Settings) {
    let directory = types::shell_word(mount_point);
    let is_private = mount::is_private(settings);
    for diagnosis in diagnoses {
        let arguments = diagnosis.command.trim_start_matches("goosefs ");
        match diagnosis.cause.as_str() {
            "cache-too-small" | "saturated-worker" if is_private => {
                diagnosis.remedy = match diagnosis.cause.as_str() {
                    "cache-too-small" => "Unmount, and mount again with a larger --cache-size:",
                    _ => {
                        "Spread the job over more hosts. If the disks are the cause, you can instead unmount, and \
                         mount again with a --cache-dir on a faster disk:"
                    }
                }
                .to_owned();
                diagnosis.command = format!("goosefs umount {directory}");
            }
            // This command starts a server on another host.
            "saturated-worker" => {}
            _ if arguments.starts_with("master ") => {}
            _ => diagnosis.command = format!("goosefs --mount {directory} {arguments}"),
        }
        if is_private && diagnosis.cause == "rechecks" {
            diagnosis.evidence += " To avoid that in later mounts, pass --freshness to `goosefs mount`.";
        }
    }
}

pub fn to_text(diagnoses: &[Diagnosis]) -> String {
    let paragraphs = diagnoses.iter().map(|it| format!("{}\n  {}\n    {}\n", it.evidence, it.remedy, it.command));
    paragraphs.collect::<Vec<_>>().join("\n")
}

pub fn to_json(diagnoses: &[Diagnosis]) -> Value {
    let document = |it: &Diagnosis| json!({ "cause": it.cause, "evidence": it.evidence, "remedy": it.remedy, "command": it.command });
    diagnoses.iter().map(document).collect()
}
