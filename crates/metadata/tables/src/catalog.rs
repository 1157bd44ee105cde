//! One database of a Hive metastore or an Iceberg REST catalog.

use crate::hive::Metastore;
use crate::rest::{AccessToken, RestCatalog};
use crate::storage::blocking;
use crate::{Error, Result, Table};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use types::Principal;

/// Has no `Debug`, because the options include credentials.
pub struct CatalogConfig {
    /// `hive` or `iceberg`.
    pub kind: String,
    pub address: String,
    pub database: String,
    pub options: BTreeMap<String, String>,
    pub access_token: AccessToken,
}

pub struct Catalog(Backend);

enum Backend {
    Hive(Metastore),
    Rest(Box<RestCatalog>),
}

/// Returns whether an option holds a credential.
pub fn is_secret(option: &str) -> bool {
    matches!(option, "token" | "credential") || option.starts_with("header.")
}

impl Catalog {
    /// A metastore is told the caller's name and groups. A REST catalog sees only the configured credential.
    pub fn open(config: CatalogConfig, caller: &Principal) -> BoxFuture<'_, Result<Catalog>> {
        Box::pin(async move {
            if config.address.contains(['@', '?']) {
                return Err(Error::invalid("a catalog's address must not contain a credential or a query; use -o"));
            }
            match config.kind.as_str() {
                "hive" => Ok(Catalog(Backend::Hive(Metastore::new(config, caller)?))),
                "iceberg" => Ok(Catalog(Backend::Rest(Box::new(RestCatalog::open(config).await?)))),
                other => Err(Error::invalid(format!("{other:?} is not a catalog type; use hive or iceberg"))),
            }
        })
    }

    pub fn table_names(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        match &self.0 {
            Backend::Hive(metastore) => {
                let metastore = metastore.clone();
                Box::pin(blocking(move || metastore.table_names()))
            }
            Backend::Rest(catalog) => Box::pin(catalog.table_names()),
        }
    }

    pub fn table(&self, name: String) -> BoxFuture<'_, Result<Table>> {
        match &self.0 {
            Backend::Hive(metastore) => {
                let metastore = metastore.clone();
                Box::pin(blocking(move || metastore.table(name)))
            }
            Backend::Rest(catalog) => Box::pin(catalog.table(name)),
        }
    }
}
