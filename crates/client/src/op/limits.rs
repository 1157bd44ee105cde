//! Sets and lists limits, for the `limit` command. These calls are not part of the stable API.

use crate::{FileSystem, Result};
use proto::admin::{LimitChange, LimitRow, LimitScopeKind, ListLimitsRequest, SetLimitsRequest};

impl FileSystem {
    /// Errors: Denied unless the caller is a superuser; NotFound for an unknown namespace.
    #[doc(hidden)]
    pub async fn set_limits(&self, scope: LimitScopeKind, name: &str, changes: Vec<LimitChange>) -> Result<()> {
        let request =
            SetLimitsRequest { scope: scope.into(), name: name.to_owned(), changes, operation: self.new_operation() };
        self.shared.master.call("set", "limits", request).await.map(drop)
    }

    /// Returns the limits and the usage that the caller may see.
    #[doc(hidden)]
    pub async fn limits(&self) -> Result<Vec<LimitRow>> {
        Ok(self.shared.master.call("list", "limits", ListLimitsRequest {}).await?.rows)
    }
}
