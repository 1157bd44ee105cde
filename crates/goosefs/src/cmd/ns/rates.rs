//! The rate limits that apply to a namespace, with their usage.

use client::{FileSystem, Namespace, RateStatus};
use serde_json::{Value, json};
use types::{ErrorKind, RateKind};

/// Returns the limits of the namespace and of the cluster. A master of an earlier release has none.
pub async fn fetch(fs: &FileSystem, namespace: &Namespace) -> client::Result<Vec<RateStatus>> {
    let mut rates = match fs.rates().await {
        Err(error) if error.kind() == ErrorKind::Unimplemented => Vec::new(),
        rates => rates?,
    };
    rates.retain(|rate| rate.path.as_deref().is_none_or(|path| path == namespace.path.as_str()));
    Ok(rates)
}

pub fn to_json(rate: &RateStatus) -> Value {
    json!({
        "scope": scope(rate),
        "kind": rate.kind,
        "limitPerSecond": rate.limit_per_second,
        "currentPerSecond": rate.current_per_second,
        "total": rate.total,
        "throttledSeconds": rate.throttled.as_secs_f64(),
    })
}

pub fn format_text(rate: &RateStatus) -> String {
    let counts_bytes = RateKind::from_name(&rate.kind).is_some_and(RateKind::counts_bytes);
    let amount = |amount: u64| if counts_bytes { types::size(amount) } else { amount.to_string() };
    format!(
        "Rate{{scope={}, kind={}, current={}/s, limit={}/s, throttled={:.1}s}}",
        scope(rate),
        rate.kind,
        amount(rate.current_per_second.round() as u64),
        amount(rate.limit_per_second),
        rate.throttled.as_secs_f64()
    )
}

fn scope(rate: &RateStatus) -> &'static str {
    if rate.path.is_some() { "namespace" } else { "cluster" }
}
