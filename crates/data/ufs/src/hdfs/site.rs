//! Reads Hadoop's site files, and normalizes the client options in them.
//!
//! The client library takes every value literally, while Hadoop ignores surrounding whitespace. The library is
//! therefore given the result of this module instead of the files.

use crate::property::is_hdfs_client_option;
use roxmltree::{Document, Node, ParsingOptions};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The files that are read from a configuration directory. The later one takes precedence.
pub(super) const SITE_FILES: [&str; 2] = ["core-site.xml", "hdfs-site.xml"];
const PROXY_PROVIDER: &str = "dfs.client.failover.proxy.provider";

/// The options of an HDFS client, by their Hadoop names.
#[derive(Default)]
pub(super) struct Site(pub BTreeMap<String, String>);

impl Site {
    /// Reads the site files that exist in `dir`.
    pub fn read(dir: &Path) -> Result<Site, String> {
        let mut site = Site::default();
        for path in SITE_FILES.map(|name| dir.join(name)).iter().filter(|path| path.exists()) {
            for (name, value) in
                properties(path).map_err(|reason| format!("cannot load {}: {reason}", path.display()))?
            {
                site.set(&name, &value);
            }
        }
        Ok(site)
    }

    /// Sets a client option, or removes it if the value is blank. Ignores other properties.
    pub fn set(&mut self, name: &str, value: &str) {
        let (name, value) = (name.trim(), value.trim());
        // With an observer provider, the library reads from observers without syncing first, so reads could be stale.
        // Without a provider, it sends every request to the active NameNode.
        if !is_hdfs_client_option(name) || name.starts_with(PROXY_PROVIDER) {
            return;
        }
        let value = if name.starts_with("dfs.ha.namenodes.") {
            value.split(',').map(str::trim).filter(|id| !id.is_empty()).collect::<Vec<_>>().join(",")
        } else if name == "hadoop.security.authentication" {
            value.to_ascii_lowercase()
        } else {
            value.to_owned()
        };
        if value.is_empty() {
            self.0.remove(name);
        } else {
            self.0.insert(name.to_owned(), value);
        }
    }

    /// Checks that a nameservice is defined, and that each of its NameNodes has an address.
    pub fn check_nameservice(&self, nameservice: &str) -> Result<(), String> {
        let list = format!("dfs.ha.namenodes.{nameservice}");
        let Some(ids) = self.0.get(&list) else {
            return Err(format!(
                "the Hadoop configuration has no nameservice {nameservice:?}; add the NameNode's port to the address, or \
                 set goosefs.underfs.hdfs.configuration to the directory that holds hdfs-site.xml"
            ));
        };
        for id in ids.split(',') {
            let address = format!("dfs.namenode.rpc-address.{nameservice}.{id}");
            if !self.0.contains_key(&address) {
                return Err(format!("{list} lists the NameNode {id:?}, but {address} is not set"));
            }
        }
        Ok(())
    }
}

/// Returns the configuration directory that the environment names.
pub(super) fn default_dir() -> Option<PathBuf> {
    let path = |variable| std::env::var_os(variable).map(PathBuf::from);
    path("HADOOP_CONF_DIR").or_else(|| Some(path("HADOOP_HOME")?.join("etc/hadoop")))
}

/// Parses one site file. External entities are files relative to its directory.
fn properties(path: &Path) -> Result<Vec<(String, String)>, String> {
    let text = durable::read_small_text(path).map_err(|error| error.to_string())?;
    // The parser borrows the text of entities, so each one is loaded between two passes. A missing file is `None`.
    let mut entities = BTreeMap::<String, Option<String>>::new();
    loop {
        let missing_entity = Cell::new(None);
        let parsed = {
            let resolve = |_: Option<&str>, uri: &str| {
                entities.get(uri).map(Option::as_deref).ok_or_else(|| {
                    missing_entity.set(Some(uri.to_owned()));
                    "the entity is not loaded yet".to_owned()
                })
            };
            let options = ParsingOptions { allow_dtd: true, entity_resolver: Some(&resolve), ..Default::default() };
            Document::parse_with_options(&text, options)
                .map(|document| document.root_element().children().filter_map(property).collect())
        };
        let Some(uri) = missing_entity.take() else { return parsed.map_err(|error| error.to_string()) };
        let file = path.with_file_name(&uri);
        let content = file.exists().then(|| durable::read_small_text(&file)).transpose();
        entities.insert(uri, content.map_err(|error| format!("{}: {error}", file.display()))?);
    }
}

fn property(node: Node<'_, '_>) -> Option<(String, String)> {
    let field = |tag| {
        let element = node.children().find(|child| child.has_tag_name(tag))?;
        let parts = element.children().filter(Node::is_text).filter_map(|part| part.text());
        Some(parts.collect::<String>()).filter(|text| !text.is_empty())
    };
    field("name").zip(field("value")).filter(|_| node.has_tag_name("property"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn xml(properties: &[(&str, &str)]) -> String {
        let row =
            |(name, value): &(&str, &str)| format!("<property><name>{name}</name><value>{value}</value></property>");
        properties.iter().map(row).collect()
    }

    fn read_files(files: &[(&str, String)]) -> Result<Site, String> {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).expect("a file");
        }
        Site::read(dir.path())
    }

    fn read(properties: &[(&str, &str)]) -> Site {
        read_files(&[("hdfs-site.xml", format!("<configuration>{}</configuration>", xml(properties)))]).expect("valid")
    }

    fn entries(site: &Site) -> Vec<(&str, &str)> {
        site.0.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    #[test]
    fn names_values_and_namenode_ids_are_trimmed() {
        let site = read(&[
            ("dfs.ha.namenodes.ns", "\n nn1, <!-- rack 2 -->\n nn2 ,"),
            ("\n dfs.namenode.rpc-address.ns.nn1 ", " a:8020\n"),
            ("dfs.data.transfer.protection", " "),
            ("hadoop.security.authentication", " SIMPLE "),
        ]);
        let expected = [
            ("dfs.ha.namenodes.ns", "nn1,nn2"),
            ("dfs.namenode.rpc-address.ns.nn1", "a:8020"),
            ("hadoop.security.authentication", "simple"),
        ];
        assert_eq!(entries(&site), expected);
    }

    #[test]
    fn a_namenode_without_an_address_is_refused() {
        let mut site = read(&[("dfs.ha.namenodes.ns", "nn1, nn2"), ("dfs.namenode.rpc-address.ns.nn1", "a:8020")]);
        let refusal = site.check_nameservice("ns").expect_err("nn2 has no address");
        assert!(refusal.contains("dfs.namenode.rpc-address.ns.nn2 is not set"), "{refusal}");
        site.set("dfs.namenode.rpc-address.ns.nn2", "b:8020");
        assert_eq!(site.check_nameservice("ns"), Ok(()));
        assert!(site.check_nameservice("other").is_err_and(|reason| reason.contains("no nameservice")));
    }

    #[test]
    fn observer_providers_are_ignored() {
        for class in ["ObserverReadProxyProvider", "RouterObserverReadConfiguredFailoverProxyProvider"] {
            let class = format!("org.apache.hadoop.hdfs.server.namenode.ha.{class}");
            assert_eq!(entries(&read(&[("dfs.client.failover.proxy.provider.ns", &class)])), []);
        }
    }

    #[test]
    fn entities_are_included_and_hdfs_site_takes_precedence() {
        let core = xml(&[("dfs.nameservices", "old"), ("dfs.client.socket-timeout", "5")]);
        let hdfs = r#"<!DOCTYPE configuration [<!ENTITY ha SYSTEM "ha.xml">]><configuration>&ha;</configuration>"#;
        let site = read_files(&[
            ("core-site.xml", format!("<configuration>{core}</configuration>")),
            ("hdfs-site.xml", hdfs.to_owned()),
            ("ha.xml", xml(&[("dfs.nameservices", "new")])),
        ]);
        assert_eq!(entries(&site.expect("valid")), [("dfs.client.socket-timeout", "5"), ("dfs.nameservices", "new")]);
        for broken in [hdfs, "<configuration>"] {
            assert!(
                read_files(&[("hdfs-site.xml", broken.to_owned())])
                    .is_err_and(|reason| reason.contains("hdfs-site.xml"))
            );
        }
    }
}
