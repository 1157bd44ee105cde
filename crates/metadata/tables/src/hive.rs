//! A blocking client for the few calls that resolve a table in a Hive metastore.

mod layout;
mod wire;

use crate::partition::{Column, PartitionKey, Partitioning};
use crate::snapshot::FilesByPartition;
use crate::table::Format;
use crate::value::Kind;
use crate::{CatalogConfig, Error, Result, Selection, Snapshot, Table};
use layout::{Layout, symlink_format};
use types::{ErrorKind, Principal};
use wire::{Argument, Connection, KERBEROS_REFUSAL, Value};

const PARTITIONS_PER_CALL: usize = 300;
/// Without this capability, a metastore refuses to describe insert-only transactional tables.
const INSERT_ONLY_TABLES: i32 = 2;
/// Ends the location that Spark records for a table that Hive cannot read.
const SPARK_PLACEHOLDER: &str = "__PLACEHOLDER__";

// Field numbers in hive_metastore.thrift.
const RESULT_TABLE: i16 = 1;
const TABLE_STORAGE: i16 = 7;
const TABLE_PARTITION_COLUMNS: i16 = 8;
const TABLE_PARAMETERS: i16 = 9;
const COLUMN_NAME: i16 = 1;
const COLUMN_TYPE: i16 = 2;
const STORAGE_LOCATION: i16 = 2;
const STORAGE_INPUT_FORMAT: i16 = 3;
const STORAGE_SERDE: i16 = 7;
const SERDE_PARAMETERS: i16 = 3;
const PARTITION_VALUES: i16 = 1;
const PARTITION_STORAGE: i16 = 6;

#[derive(Clone)]
pub(crate) struct Metastore {
    /// Each is `host:port`. They are tried in order.
    servers: Vec<String>,
    database: String,
    caller: Principal,
}

#[derive(Clone)]
pub(crate) struct HiveTable {
    metastore: Metastore,
    name: String,
    columns: Partitioning,
    layout: Layout,
}

impl Metastore {
    pub(crate) fn new(config: CatalogConfig, caller: &Principal) -> Result<Metastore> {
        if config.options.keys().any(|key| key.contains("kerberos") || key.contains("sasl")) {
            return Err(Error::invalid(KERBEROS_REFUSAL));
        }
        if let Some(option) = config.options.keys().next() {
            return Err(Error::invalid(format!("a Hive metastore takes no options; remove {option}")));
        }
        let server = |uri: &str| match uri.trim().strip_prefix("thrift://") {
            Some(server) if server.contains(':') => Ok(server.trim_end_matches('/').to_owned()),
            _ => Err(Error::invalid(format!("{uri:?} is not a metastore's address such as thrift://host:9083"))),
        };
        let servers = config.address.split(',').map(server).collect::<Result<_>>()?;
        Ok(Metastore { servers, database: config.database, caller: caller.clone() })
    }

    pub(crate) fn table_names(&self) -> Result<Vec<String>> {
        let mut connection = self.connect()?;
        let arguments = [Argument::Text(&self.database)];
        // The list of a missing database would just be empty.
        let found = connection.call("get_database", &arguments);
        found.map_err(|error| error.context(format!("cannot find the database {}", self.database)))?;
        Ok(connection.call("get_all_tables", &arguments)?.texts())
    }

    pub(crate) fn table(self, name: String) -> Result<Table> {
        let table = self.fetch_table(&name)?;
        let parameters = table.field(TABLE_PARAMETERS);
        let storage = table.field(TABLE_STORAGE);
        let is_delta = parameters.get("spark.sql.sources.provider").eq_ignore_ascii_case("delta");
        let mut location = storage.field(STORAGE_LOCATION).text();
        let spark_path = storage.field(STORAGE_SERDE).field(SERDE_PARAMETERS).get("path");
        if !spark_path.is_empty() && (is_delta || location.is_empty() || location.ends_with(SPARK_PLACEHOLDER)) {
            location = spark_path;
        }
        let format = match Layout::of(&table, location) {
            _ if location.is_empty() => Format::View,
            Layout::Iceberg => Format::Iceberg { metadata_file: parameters.get("metadata_location").to_owned() },
            Layout::Delta => Format::Delta { log: None },
            layout @ (Layout::Plain | Layout::Versioned(_) | Layout::Foreign(_)) => {
                let column =
                    |it: &Value| Column::identity(it.field(COLUMN_NAME).text(), Kind::of(it.field(COLUMN_TYPE).text()));
                let columns =
                    Partitioning::new(table.field(TABLE_PARTITION_COLUMNS).items().iter().map(column).collect());
                Format::Hive(HiveTable { metastore: self, name, columns, layout })
            }
        };
        Ok(Table::new(location, format))
    }

    /// Hive 2.3 added `get_table_req`, and 4.0.1 removed `get_table`.
    fn fetch_table(&self, name: &str) -> Result<Value> {
        let mut connection = self.connect()?;
        let capabilities = [Argument::Integers(&[INSERT_ONLY_TABLES])];
        let request = [Argument::Text(&self.database), Argument::Text(name), Argument::Struct(&capabilities)];
        match connection.call("get_table_req", &[Argument::Struct(&request)]) {
            Err(error) if error.kind() == ErrorKind::Unimplemented => connection.call("get_table", &request[..2]),
            result => Ok(result?.field(RESULT_TABLE).clone()),
        }
    }

    fn connect(&self) -> Result<Connection> {
        let identity = [Argument::Text(&self.caller.user), Argument::Texts(&self.caller.groups)];
        let mut failures = Vec::new();
        for server in &self.servers {
            match Connection::open(server).and_then(|mut it| it.call("set_ugi", &identity).map(|_| it)) {
                Ok(connection) => return Ok(connection),
                Err(error) => failures.push(format!("cannot use the metastore at {server}: {error}")),
            }
        }
        Err(Error::failed(failures.join("; ")))
    }
}

impl HiveTable {
    pub(crate) fn warning(&self) -> Option<String> {
        let Layout::Versioned(format) = self.layout else { return None };
        Some(format!("this {format} table is treated as plain directories, including its obsolete files"))
    }

    /// Cost: the names of all partitions in one call, and the records of only the selected ones.
    pub(crate) fn resolve(&self, location: String, selection: &Selection) -> Result<Snapshot> {
        if let Layout::Foreign(reader) = &self.layout {
            return Err(Error::unsupported(reader));
        }
        let mut directories = FilesByPartition::new();
        if self.columns.current.is_empty() {
            directories.insert(PartitionKey(Vec::new()), vec![location]);
            return Snapshot::select(directories, &self.columns, selection);
        }
        let mut connection = self.metastore.connect()?;
        let database = Argument::Text(&self.metastore.database);
        let table = Argument::Text(&self.name);
        let names = connection.call("get_partition_names", &[database, table, Argument::Short(-1)])?.texts();
        let partition_count = names.len();
        let keyed = names.into_iter().map(|name| (self.columns.parse_key(&name), name)).collect();
        let selected: Vec<String> = selection.apply(&self.columns, keyed)?.into_iter().map(|(_, name)| name).collect();
        for batch in selected.chunks(PARTITIONS_PER_CALL) {
            let partitions = connection.call("get_partitions_by_names", &[database, table, Argument::Texts(batch)])?;
            for partition in partitions.items() {
                let storage = partition.field(PARTITION_STORAGE);
                if let Some(class) = symlink_format(storage) {
                    return Err(Error::unsupported(class));
                }
                let key = self.columns.key(partition.field(PARTITION_VALUES).texts());
                directories.insert(key, vec![storage.field(STORAGE_LOCATION).text().to_owned()]);
            }
        }
        Ok(Snapshot { partition_count, ..Snapshot::select(directories, &self.columns, &Selection::default())? })
    }
}
