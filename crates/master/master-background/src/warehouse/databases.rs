//! Attaches databases and lists their tables.

use super::files::Files;
use super::{Tables, from_tables};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use master_shared::error::Error;
use meta::{Attachment, Feature, Op, TableOp};
use proto::admin::{AttachDatabaseRequest, AttachedDatabase, TableSummary};
use proto::convert::operation_id;
use tables::{AccessToken, Catalog, CatalogConfig, Table};
use types::{ErrorKind, OperationId, Principal};

const PARALLEL_TABLES: usize = 8;
const NAME_BYTES_MAX: usize = 256;

/// Keeps the OAuth token of an attachment between commands.
pub(super) struct Login {
    attachment: Attachment,
    token: AccessToken,
}

impl Tables {
    /// Checks the tables of a database, and then journals its attachment.
    pub fn attach<'a>(
        &'a self,
        principal: &'a Principal,
        request: AttachDatabaseRequest,
    ) -> BoxFuture<'a, Result<Vec<TableSummary>, Error>> {
        Box::pin(async move {
            // Nobody else may make the master connect to an address.
            self.fs.caller(principal).check_superuser("attach a database")?;
            self.fs.shared().check_feature(Feature::TABLES)?;
            let AttachedDatabase { name, kind, address, database } = request.database.unwrap_or_default();
            check_name(&name)?;
            let mut attachment = Attachment { kind, address, database, ..Attachment::default() };
            for (option, value) in request.options {
                if tables::is_secret(&option) {
                    let sealed = self.fs.key.seal(value.as_bytes(), &seal_context(&attachment, &option));
                    attachment.secrets.insert(option, sealed);
                } else {
                    attachment.options.insert(option, value);
                }
            }
            let catalog = self.open(principal, &attachment, AccessToken::default()).await?;
            let summaries = self.summaries(principal, &catalog).await?;
            if !request.ignore_problems {
                check_problems(&summaries)?;
            }
            let operation = request.operation.map(operation_id::from_admin);
            self.change(principal, operation, TableOp::Attach { name, attachment }).await?;
            Ok(summaries)
        })
    }

    pub async fn change(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: TableOp,
    ) -> Result<(), Error> {
        self.fs.submit(principal, operation, Op::Table(Box::new(op))).await.map(drop)
    }

    /// Lists the tables that the caller may read. Cost: one call to the catalog per table.
    pub fn list<'a>(
        &'a self,
        principal: &'a Principal,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<TableSummary>, Error>> {
        Box::pin(async move { self.summaries(principal, &self.catalog(principal, name).await?).await })
    }

    pub(super) async fn catalog(&self, principal: &Principal, name: &str) -> Result<Catalog, Error> {
        let state = self.fs.handle.read(meta::warehouse).await?;
        let attachment = state.attachment(name)?;
        let token = {
            let mut logins = self.logins.lock();
            logins.retain(|name, login| state.attachment(name).is_ok_and(|current| *current == login.attachment));
            let new_login = || Login { attachment: attachment.clone(), token: AccessToken::default() };
            logins.entry(name.to_owned()).or_insert_with(new_login).token.clone()
        };
        self.open(principal, attachment, token).await
    }

    async fn open(
        &self,
        principal: &Principal,
        attachment: &Attachment,
        access_token: AccessToken,
    ) -> Result<Catalog, Error> {
        let Attachment { kind, address, database, mut options, secrets } = attachment.clone();
        for (option, sealed) in secrets {
            let secret = self.fs.key.open(&sealed, &seal_context(attachment, &option)).map_err(|_| {
                Error::Refused(format!("the catalog's {option} was sealed with another cluster key; attach it again"))
            })?;
            options.insert(option, secret.expose_str().unwrap_or_default().to_owned());
        }
        Catalog::open(CatalogConfig { kind, address, database, options, access_token }, principal)
            .await
            .map_err(from_tables)
    }

    async fn summaries(&self, principal: &Principal, catalog: &Catalog) -> Result<Vec<TableSummary>, Error> {
        let files = &Files::new(&self.fs, principal).await?;
        let mut names = catalog.table_names().await.map_err(from_tables)?;
        names.sort();
        let mut checks = stream::iter(names).map(|name| check(files, catalog, name)).buffered(PARALLEL_TABLES).boxed();
        let mut summaries = Vec::new();
        while let Some(checked) = checks.next().await {
            summaries.extend(checked?);
        }
        Ok(summaries)
    }
}

pub(super) fn summary(files: &Files<'_>, name: String, table: &Table) -> TableSummary {
    let path = files.path(&table.location).map(|path| path.to_string()).unwrap_or_default();
    TableSummary { name, format: table.format().to_owned(), path, problem: table.warning().unwrap_or_default() }
}

/// Returns `None` for a table that the caller may not see.
async fn check(files: &Files<'_>, catalog: &Catalog, name: String) -> Result<Option<TableSummary>, Error> {
    let table = match catalog.table(name.clone()).await {
        Ok(table) => table,
        Err(error) => return Ok(Some(TableSummary { name, problem: error.to_string(), ..TableSummary::default() })),
    };
    let problem = match files.check_readable(&table).await {
        Ok(()) => String::new(),
        Err(error) if error.is_master_failure() => return Err(error),
        Err(error) if error.kind() == ErrorKind::Denied => return Ok(None),
        Err(error) => error.to_string(),
    };
    Ok(Some(TableSummary { problem, ..summary(files, name, &table) }))
}

fn check_name(name: &str) -> Result<(), Error> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(|it: char| it == '/' || it.is_control()) {
        let rule = format!("a database's name has 1 to {NAME_BYTES_MAX} bytes, without slashes or control characters");
        return Err(Error::Invalid(rule));
    }
    Ok(())
}

fn check_problems(summaries: &[TableSummary]) -> Result<(), Error> {
    let mut failed = summaries.iter().filter(|table| !table.problem.is_empty());
    let Some(TableSummary { name, problem, .. }) = failed.next() else { return Ok(()) };
    Err(Error::Refused(format!(
        "{} of {} tables cannot be loaded, which --ignore-sync-errors accepts; the first is {name}: {problem}",
        failed.count() + 1,
        summaries.len()
    )))
}

/// Binds a sealed secret to the address that may receive it.
fn seal_context(attachment: &Attachment, option: &str) -> Vec<u8> {
    format!("catalog {} {option}", attachment.address).into_bytes()
}
