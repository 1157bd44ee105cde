//! One ZooKeeper session, and the requests on the election path.

use crate::{Error, Member, ZooKeeper};
use futures::future::join_all;
use zookeeper_client::{self as zk, Acl, Acls, AuthId, Client, CreateMode, OneshotWatcher, Permission};

const NODE_PREFIX: &str = "master-";
/// Maximum number of nodes that one listing reads, each with its own request. Newer nodes are ignored.
const MAX_NODES: usize = 64;

/// A master's node.
pub(crate) struct Node {
    pub name: String,
    pub member: Member,
}

pub(crate) struct Session<'a> {
    config: &'a ZooKeeper,
    client: Client,
}

impl<'a> Session<'a> {
    /// Opens a session, trying each server once.
    pub async fn open(config: &'a ZooKeeper) -> Result<Session<'a>, Error> {
        let mut connector = Client::connector().with_session_timeout(config.session_timeout).with_fail_eagerly();
        if let Some(digest) = &config.digest {
            connector = connector.with_auth("digest", digest.expose());
        }
        let client = Box::pin(connector.connect(&config.address)).await.map_err(|why| failure(config, why))?;
        Ok(Session { config, client })
    }

    /// Returns whether the session has ended permanently. After other errors the client library reconnects.
    pub fn is_terminated(&self) -> bool {
        self.client.state().is_terminated()
    }

    /// Returns the masters' nodes, oldest first.
    pub async fn nodes(&self) -> Result<Vec<Node>, Error> {
        match self.client.list_children(&self.config.path).await {
            Ok(names) => self.read(names).await,
            Err(zk::Error::NoNode) => Ok(Vec::new()),
            Err(why) => Err(failure(self.config, why)),
        }
    }

    /// Like [`Session::nodes`], with a watcher that fires at the next change or at the end of the session.
    pub async fn watch_nodes(&self) -> Result<(Vec<Node>, OneshotWatcher), Error> {
        let path = &self.config.path;
        loop {
            match self.client.list_and_watch_children(path).await {
                Ok((names, watcher)) => return Ok((self.read(names).await?, watcher)),
                Err(zk::Error::NoNode) => {}
                Err(why) => return Err(failure(self.config, why)),
            }
            // The election path does not exist yet. Watch for its creation, or list again if it has just appeared.
            let (found, watcher) =
                self.client.check_and_watch_stat(path).await.map_err(|why| failure(self.config, why))?;
            if found.is_none() {
                return Ok((Vec::new(), watcher));
            }
        }
    }

    async fn read(&self, mut names: Vec<String>) -> Result<Vec<Node>, Error> {
        names.retain(|name| name.starts_with(NODE_PREFIX));
        names.sort();
        names.truncate(MAX_NODES);
        let paths: Vec<String> = names.iter().map(|name| self.child(name)).collect();
        let reads: Vec<_> = paths.iter().map(|path| self.client.get_data(path)).collect();
        let mut nodes = Vec::new();
        for (name, content) in names.into_iter().zip(join_all(reads).await) {
            match content.map(|(bytes, _)| parse(&bytes)) {
                Ok(Some(member)) => nodes.push(Node { name, member }),
                Ok(None) => {
                    tracing::warn!(node = self.child(&name), "ignoring a ZooKeeper node that is not a master's")
                }
                Err(zk::Error::NoNode) => {}
                Err(why) => return Err(failure(self.config, why)),
            }
        }
        Ok(nodes)
    }

    /// Creates a node for `member`, and returns its name.
    pub async fn register(&self, member: &Member) -> Result<String, Error> {
        let protected = [Acl::new(Permission::ALL, AuthId::authed()), Acl::new(Permission::READ, AuthId::anyone())];
        let acls = if self.config.digest.is_some() { Acls::new(&protected) } else { Acls::anyone_all() };
        let failed = |why| failure(self.config, why);
        if self.client.check_stat(&self.config.path).await.map_err(failed)?.is_none() {
            self.client.mkdir(&self.config.path, &CreateMode::Persistent.with_acls(acls)).await.map_err(failed)?;
        }
        let (prefix, options) = (self.child(NODE_PREFIX), CreateMode::EphemeralSequential.with_acls(acls));
        let content = serde_json::to_vec(member).expect("a member has only string keys");
        let (_, sequence) = self.client.create(&prefix, &content, &options).await.map_err(failed)?;
        Ok(format!("{NODE_PREFIX}{sequence}"))
    }

    /// Deletes a node. Succeeds if there is none.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        match self.client.delete(&self.child(name), None).await {
            Ok(()) | Err(zk::Error::NoNode) => Ok(()),
            Err(why) => Err(failure(self.config, why)),
        }
    }

    fn child(&self, name: &str) -> String {
        format!("{}/{name}", self.config.path)
    }
}

fn parse(bytes: &[u8]) -> Option<Member> {
    let is_host = |host: &str| !host.is_empty() && !host.contains(|c: char| c.is_control() || " /@?#,".contains(c));
    serde_json::from_slice(bytes).ok().filter(|member: &Member| is_host(&member.host))
}

fn failure(config: &ZooKeeper, error: zk::Error) -> Error {
    let (address, path, why) = (config.address.clone(), config.path.clone(), error.to_string());
    match error {
        zk::Error::NoAuth | zk::Error::AuthFailed | zk::Error::InvalidAcl => Error::Denied { address, path },
        zk::Error::BadArguments(_) | zk::Error::NoNode | zk::Error::NoChildrenForEphemerals => {
            Error::Invalid { address, path, why }
        }
        _ => Error::Unavailable { address, why },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_election_node() {
        let sample =
            br#"{"host":"m1","rpc_port":1,"internal_port":2,"web_port":6,"feature_level":3,"journal":4,"instance":5}"#;
        assert_eq!(parse(sample).expect("valid").rpc_address(), "m1:1");
        testkit::fuzz::fuzz("election_node", &[sample.to_vec()], |bytes| {
            assert!(parse(bytes).is_none_or(|member| !member.rpc_address().contains(['/', '\n'])));
        });
    }
}
