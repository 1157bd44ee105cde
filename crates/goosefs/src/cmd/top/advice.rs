//! Formats the leader's diagnoses of slow reads, for `top` and the doctor.

use proto::admin::Diagnosis;
use serde_json::{Value, json};

pub fn to_text(diagnoses: &[Diagnosis]) -> String {
    let paragraphs = diagnoses.iter().map(|it| format!("{}\n  {}\n    {}\n", it.evidence, it.remedy, it.command));
    paragraphs.collect::<Vec<_>>().join("\n")
}

pub fn to_json(diagnoses: &[Diagnosis]) -> Value {
    let document = |it: &Diagnosis| json!({ "cause": it.cause, "evidence": it.evidence, "remedy": it.remedy, "command": it.command });
    diagnoses.iter().map(document).collect()
}
