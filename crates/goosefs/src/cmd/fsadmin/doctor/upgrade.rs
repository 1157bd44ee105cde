//! A reminder that the feature level is held. That is the operator's choice, so it does not affect the exit code.

use super::Finding;
use proto::admin::GetUpgradeResponse;
use serde_json::json;

pub fn finding(upgrade: GetUpgradeResponse) -> Finding {
    let GetUpgradeResponse { feature_level, supported_feature_level, is_held } = upgrade;
    let text = if is_held {
        format!(
            "The upgrade is not final: the feature level is held at {feature_level} of {supported_feature_level}.\n\
             Once you no longer need to roll back, run goosefs fsadmin upgrade finalize.\n"
        )
    } else {
        String::new()
    };
    let document =
        json!({ "held": is_held, "featureLevel": feature_level, "supportedFeatureLevel": supported_feature_level });
    Finding { healthy_summary: "the feature level is not held", is_healthy: true, text, document }
}
