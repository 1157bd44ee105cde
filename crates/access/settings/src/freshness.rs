//! Parses a freshness policy, as `--freshness` and the root store's setting take it.

use crate::value::duration;
use crate::{Error, Settings};
use types::FreshnessPolicy;

const ROOT_KEY: &str = "goosefs.master.mount.table.root.freshness";

pub fn parse(text: &str) -> Result<FreshnessPolicy, String> {
    let text = text.trim().to_ascii_lowercase();
    // Other settings read a bare number as milliseconds, but `60` here is far more likely to mean seconds.
    let lacks_unit = text != "0" && text != "-1" && !text.ends_with(char::is_alphabetic);
    match (text.as_str(), duration(&text).filter(|_| !lacks_unit)) {
        ("default", _) => Ok(FreshnessPolicy::Unset),
        ("strict", _) => Ok(FreshnessPolicy::Strict),
        ("never", _) | (_, Some(None)) => Ok(FreshnessPolicy::Never),
        (_, Some(Some(age))) => Ok(FreshnessPolicy::within(age)),
        (_, None) => Err("expected strict, never, default, or a duration with a unit, such as 30s or 1h".to_owned()),
    }
}

/// Returns the policy of the root store.
pub fn root(settings: &Settings) -> Result<FreshnessPolicy, Error> {
    let text = settings.text(ROOT_KEY)?;
    text.map_or(Ok(FreshnessPolicy::Unset), |text| parse(&text).map_err(|reason| settings.unusable(ROOT_KEY, reason)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_round_trip_and_durations_need_a_unit() {
        for text in ["default", "strict", "never", "250ms", "90s", "5min", "2h", "7d"] {
            assert_eq!(parse(text).map(|policy| policy.to_string()).as_deref(), Ok(text));
        }
        assert_eq!(parse(" Strict "), parse("0"));
        assert_eq!(parse("-1"), Ok(FreshnessPolicy::Never));
        for text in ["", "60", "1.5", "-5s", "soon", "1e99d"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
