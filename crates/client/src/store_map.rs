//! Maps the URIs of a job's store to GooseFS paths, for transparent acceleration in the JAR and the Python package.
//!
//! A URI matches by scheme, bucket and longest prefix of whole names. It has no endpoint, so a bucket of the same name
//! on another server matches too. Each [`Route`] therefore says whether the job's endpoint is the namespace's.

use crate::{FileSystem, Namespace, Result};
use parking_lot::RwLock;
use std::collections::{BTreeMap, HashMap, HashSet};
use types::{Endpoint, ErrorKind, FreshnessPolicy};

const ROOT: &str = "/";
const S3: &str = "s3";
const COS: &str = "cosn";
const OSS: &str = "oss";

/// The namespaces of one cluster, by the URIs of their stores. It is empty until it is loaded.
#[derive(Default)]
#[non_exhaustive]
pub struct StoreMap {
    table: RwLock<Table>,
    /// The arguments of all calls of [`StoreMap::confirm`]. They outlast a reload.
    confirmed: RwLock<HashSet<Access>>,
}

/// The place of a job's file or directory in GooseFS.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Route {
    pub path: String,
    /// The name of the namespace, or `/` for the root store.
    pub namespace: String,
    pub mount_id: u64,
    /// Whether the namespace's freshness is a duration or `never`.
    pub has_explicit_freshness: bool,
    /// Whether the master has reported that the namespace's freshness is `default`.
    pub has_default_freshness: bool,
    pub store: StoreMatch,
}

/// How the job's store compares with the namespace's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StoreMatch {
    Same,
    /// The namespace records no endpoint, a secured cluster hides it, or the job cannot tell its own.
    Unknown,
    /// The endpoints differ. They may still be two names of one server.
    Different,
}

#[derive(Default)]
struct Table {
    by_bucket: HashMap<String, Vec<Mapping>>,
    /// By the name of the namespace.
    mounts: HashMap<String, MountPolicy>,
}

#[derive(Clone, Copy, Default)]
struct MountPolicy {
    mount_id: u64,
    has_explicit_freshness: bool,
    has_default_freshness: bool,
}

/// A directory in a store that has a directory in GooseFS.
struct Mapping {
    scheme: String,
    /// The bucket and the key, without a trailing slash.
    prefix: String,
    /// Without a trailing slash, and therefore empty for the root.
    directory: String,
    endpoint: Option<Endpoint>,
    is_alias: bool,
}

/// The endpoint at which a job reaches the store of a namespace.
#[derive(PartialEq, Eq, Hash)]
struct Access {
    mount_id: u64,
    endpoint: Option<Endpoint>,
}

/// A URI with one spelling of its scheme.
struct Location<'a> {
    scheme: String,
    /// The bucket and the key, without a trailing slash.
    name: &'a str,
}

impl Route {
    /// Returns whether the master may choose the version of a file. Otherwise the job's own connector must supply it.
    pub fn is_trusted(&self) -> bool {
        self.has_explicit_freshness && self.store == StoreMatch::Same
    }
}

impl StoreMatch {
    /// Returns the name by which the JAR and the Python package know this value.
    pub fn name(self) -> &'static str {
        match self {
            StoreMatch::Same => "SAME",
            StoreMatch::Unknown => "UNKNOWN",
            StoreMatch::Different => "DIFFERENT",
        }
    }
}

impl StoreMap {
    /// Replaces the table by the cluster's namespaces and by `aliases`, which have the form `URI=/path`. Returns a
    /// warning for each malformed alias. Cancel-safe.
    pub async fn load(&self, fs: &FileSystem, aliases: &[String]) -> Result<Vec<String>> {
        let namespaces = fs.namespaces().await?;
        let policies = match fs.freshness_policies().await {
            // Without the policies, each read checks the store.
            Err(error) if matches!(error.kind(), ErrorKind::Unimplemented | ErrorKind::Denied) => BTreeMap::new(),
            policies => policies?,
        };
        Ok(self.replace(&namespaces, &policies, aliases))
    }

    /// Returns the names of the namespaces, with `/` for the root store.
    pub fn namespaces(&self) -> Vec<String> {
        self.table.read().mounts.keys().cloned().collect()
    }

    /// Returns the route of `uri` for a job that reaches its store at `endpoint`, which is `None` if it is unknown.
    /// A namespace at a different endpoint is chosen only if no other matches.
    pub fn resolve(&self, uri: &str, endpoint: Option<&str>) -> Option<Route> {
        let location = Location::parse(uri).filter(Location::is_plain)?;
        let endpoint = endpoint.map(Endpoint::parse);
        let table = self.table.read();
        let candidate = |mapping: &Mapping| {
            let route = table.route(mapping, &location, endpoint.as_ref())?;
            let rank = (route.store != StoreMatch::Different, mapping.prefix.len(), route.store == StoreMatch::Same);
            Some((rank, route))
        };
        // Aliases come last, so they win a tie.
        let (_, mut route) = table.mappings_in(&location).iter().filter_map(candidate).max_by_key(|(rank, _)| *rank)?;
        let access = Access { mount_id: route.mount_id, endpoint };
        if route.store == StoreMatch::Unknown && self.confirmed.read().contains(&access) {
            route.store = StoreMatch::Same;
        }
        Some(route)
    }

    /// Returns the routes of the mapped directories at or below `uri`, by their paths below it. These paths are empty
    /// or begin with a slash.
    pub fn roots_in(&self, uri: &str, endpoint: Option<&str>) -> BTreeMap<String, Route> {
        let Some(location) = Location::parse(uri) else { return BTreeMap::new() };
        let relative = |mapping: &Mapping| Some(below(location.name, &mapping.prefix)?.to_owned());
        let roots: Vec<String> = self.table.read().mappings_in(&location).iter().filter_map(relative).collect();
        let route = |root: &str| self.resolve(&format!("{}{root}", uri.trim_end_matches('/')), endpoint);
        roots.into_iter().filter_map(|root| route(&root).map(|route| (root, route))).collect()
    }

    /// Records that an object has the same ETag and time at `endpoint` and in a namespace. Routes between the two are
    /// then [`StoreMatch::Same`] instead of [`StoreMatch::Unknown`].
    pub fn confirm(&self, mount_id: u64, endpoint: Option<&str>) {
        self.confirmed.write().insert(Access { mount_id, endpoint: endpoint.map(Endpoint::parse) });
    }

    fn replace(
        &self,
        namespaces: &[Namespace],
        policies: &BTreeMap<String, FreshnessPolicy>,
        aliases: &[String],
    ) -> Vec<String> {
        let mut table = Table::default();
        table.mounts.insert(ROOT.to_owned(), MountPolicy::default());
        for namespace in namespaces {
            let freshness = policies.get(&namespace.path);
            let has_explicit_freshness =
                matches!(freshness, Some(FreshnessPolicy::WithinMs(_) | FreshnessPolicy::Never));
            let has_default_freshness = matches!(freshness, Some(FreshnessPolicy::Unset));
            let policy = MountPolicy { mount_id: namespace.mount_id, has_explicit_freshness, has_default_freshness };
            table.mounts.insert(first_name(&namespace.path).unwrap_or(ROOT).to_owned(), policy);
            // A secured cluster hides the store of a namespace that this user may not enter.
            if let Some(mapping) = Mapping::parse(&namespace.ufs_uri, &namespace.path) {
                table.add(Mapping { endpoint: Endpoint::recorded(|key| namespace.properties.get(key)), ..mapping });
            }
        }
        let mut warnings = Vec::new();
        for alias in aliases {
            match alias.rsplit_once("=/").and_then(|(uri, path)| Mapping::parse(uri, &format!("/{path}"))) {
                Some(mapping) => table.add(Mapping { is_alias: true, ..mapping }),
                None => warnings.push(format!(
                    "Ignoring {alias:?} in goosefs.user.client.transparent_acceleration.aliases: \
                     expected scheme://host/dir=/path"
                )),
            }
        }
        *self.table.write() = table;
        warnings
    }
}

impl Table {
    fn add(&mut self, mapping: Mapping) {
        let bucket = first_name(&mapping.prefix).unwrap_or_default().to_owned();
        self.by_bucket.entry(bucket).or_default().push(mapping);
    }

    fn mappings_in(&self, location: &Location<'_>) -> &[Mapping] {
        first_name(location.name).and_then(|bucket| self.by_bucket.get(bucket)).map_or(&[], Vec::as_slice)
    }

    fn route(&self, mapping: &Mapping, location: &Location<'_>, endpoint: Option<&Endpoint>) -> Option<Route> {
        let store = mapping.compare(&location.scheme, endpoint)?;
        let path = format!("{}{}", mapping.directory, below(&mapping.prefix, location.name)?);
        let namespace = first_name(&path).filter(|name| self.mounts.contains_key(*name)).unwrap_or(ROOT).to_owned();
        // A namespace hides the root store's directory of the same name.
        if mapping.directory.is_empty() && namespace != ROOT {
            return None;
        }
        let MountPolicy { mount_id, has_explicit_freshness, has_default_freshness } = *self.mounts.get(&namespace)?;
        let path = if path.is_empty() { ROOT.to_owned() } else { path };
        Some(Route { path, namespace, mount_id, has_explicit_freshness, has_default_freshness, store })
    }
}

impl Mapping {
    fn parse(uri: &str, path: &str) -> Option<Mapping> {
        let Location { scheme, name } = Location::parse(uri)?;
        let directory = path.trim_end_matches('/').to_owned();
        Some(Mapping { scheme, prefix: name.to_owned(), directory, endpoint: None, is_alias: false })
    }

    /// Returns `None` if URIs of `scheme` cannot name this store.
    fn compare(&self, scheme: &str, endpoint: Option<&Endpoint>) -> Option<StoreMatch> {
        let own = if scheme == self.scheme {
            // Other URIs name their server.
            if self.is_alias || ![S3, COS, OSS].contains(&scheme) {
                return Some(StoreMatch::Same);
            }
            self.endpoint.clone()
        } else {
            // COS and OSS also serve S3's protocol.
            let provider = Endpoint::of_provider(&self.scheme).filter(|_| scheme == S3)?;
            Some(self.endpoint.clone().unwrap_or(provider))
        };
        Some(match own.as_ref().zip(endpoint) {
            Some((own, other)) if own == other => StoreMatch::Same,
            Some(_) => StoreMatch::Different,
            None => StoreMatch::Unknown,
        })
    }
}

impl Location<'_> {
    fn parse(uri: &str) -> Option<Location<'_>> {
        let (scheme, name) = uri.split_once("://")?;
        let scheme = match scheme.to_ascii_lowercase().as_str() {
            "s3a" | "s3n" => S3.to_owned(),
            "cos" => COS.to_owned(),
            other => other.to_owned(),
        };
        Some(Location { scheme, name: name.trim_end_matches('/') })
    }

    /// Returns whether the key is also a path. Normalising any other key would give another object's.
    fn is_plain(&self) -> bool {
        self.name.split('/').all(|name| !matches!(name, "" | "." | ".."))
    }
}

fn first_name(path: &str) -> Option<&str> {
    path.split('/').find(|name| !name.is_empty())
}

/// Returns the rest of `path` with its leading slash, if it is `base` or lies below it.
fn below<'a>(base: &str, path: &'a str) -> Option<&'a str> {
    path.strip_prefix(base).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests;
