//! Rules that a restore has suspended.

use super::Finding;
use client::SuspendedRules;
use serde_json::json;
use std::time::Duration;
use types::FreshnessPolicy;

pub fn finding(suspended: SuspendedRules) -> Finding {
    let (mut text, mut ttls, mut keys) = (String::new(), Vec::new(), Vec::new());
    for rule in suspended.ttls {
        let lifetime = FreshnessPolicy::within(Duration::from_millis(rule.ttl_ms.max(1)));
        text.push_str(&format!("    TTL {}: deletes files after {lifetime}\n", rule.path.escape_debug()));
        ttls.push(json!({ "path": rule.path, "ttlMs": rule.ttl_ms, "user": rule.user }));
    }
    for key in suspended.access_keys {
        text.push_str(&format!("    access key {} of {}\n", key.id, key.user.escape_debug()));
        keys.push(json!({ "id": key.id, "user": key.user }));
    }
    let mut tokens = Vec::new();
    for token in suspended.tokens {
        text.push_str(&format!("    token {} of {}\n", token.id, token.user.escape_debug()));
        tokens.push(json!({ "id": token.id, "user": token.user }));
    }
    if let unlisted @ 1.. = suspended.token_count.saturating_sub(tokens.len() as u64) {
        text.push_str(&format!("    and {unlisted} more tokens; see goosefs token ls\n"));
    }
    if suspended.logins {
        text.push_str("    logins with a certificate, Kerberos or OIDC, except those of superusers;\n");
        text.push_str("        repeat any later goosefs user disable and goosefs cert revoke\n");
    }
    if !text.is_empty() {
        text.insert_str(0, "Suspended by a restore, because they may have been withdrawn after the backup:\n");
        text.push_str(
            "Remove the unwanted ones with goosefs fs unsetTtl, goosefs s3key revoke and goosefs token revoke, then \
             run goosefs fsadmin restored confirm.\n",
        );
    }
    Finding::new(
        "no restored rule awaits confirmation",
        text,
        json!({ "ttls": ttls, "accessKeys": keys, "tokens": tokens, "logins": suspended.logins }),
    )
}
