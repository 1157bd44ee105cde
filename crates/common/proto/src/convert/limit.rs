//! The names of the scopes of limits.

use crate::admin::LimitScopeKind;

/// Returns the name in reports and in the labels of metrics.
pub fn scope_name(scope: LimitScopeKind) -> &'static str {
    match scope {
        LimitScopeKind::Unspecified => "unknown",
        LimitScopeKind::Cluster => "cluster",
        LimitScopeKind::DefaultUser => "default-user",
        LimitScopeKind::User => "user",
        LimitScopeKind::Namespace => "namespace",
    }
}
