//! Namespaces: stores mounted under a top-level name.

use crate::{Error, FileSystem, Result};
use proto::admin::{
    CreateNamespaceRequest, CreateNamespaceResponse, ForceDeleteNamespaceRequest, ListNamespacesRequest,
    ListPinsRequest, Namespace, PinRequest, RestrictCacheRequest, SetCacheShareRequest, SetPolicyRequest,
};
use proto::convert;
use proto::grpc::file::{
    DeleteNamespacePOptions, DeleteNamespacePRequest, UpdateNamespacePOptions, UpdateNamespacePRequest,
};
use std::collections::BTreeMap;
use types::{CacheShare, ErrorKind, GfsPath, PathError, ReadPolicy, Secret, WriteType};

/// Options for [`FileSystem::create_namespace`].
#[derive(Clone, Debug)]
pub struct NewNamespace {
    /// The top-level directory name.
    pub name: String,
    /// The URI of the under store, such as `s3://bucket/prefix`.
    pub ufs_uri: String,
    /// Whether writes are rejected.
    pub read_only: bool,
    /// The mount's `shared` flag.
    pub shared: bool,
    /// Default write type. `None` means CACHE_THROUGH.
    pub write_policy: Option<WriteType>,
    /// Default read policy. `None` means CACHE.
    pub read_policy: Option<ReadPolicy>,
    /// Under-store properties, such as the endpoint.
    pub properties: BTreeMap<String, String>,
    /// Credentials, by property name.
    pub secrets: BTreeMap<String, Secret>,
}

/// Options for [`FileSystem::update_namespace`].
#[derive(Clone, Debug)]
pub struct NamespaceChange {
    /// Whether writes are rejected.
    pub read_only: Option<bool>,
    /// The mount's `shared` flag.
    pub shared: Option<bool>,
    /// The complete set of properties, including secrets. Omitted properties return to their defaults, except
    /// for the address of an S3 store.
    pub properties: BTreeMap<String, Secret>,
}

fn secret_text(name: &str, secret: &Secret) -> Result<String> {
    secret.expose_str().map(str::to_owned).ok_or_else(|| Error::Refused {
        verb: "read property",
        subject: name.to_owned(),
        kind: ErrorKind::Invalid,
        message: "its value is not UTF-8".into(),
    })
}

impl FileSystem {
    /// Mounts an under store. Errors: AlreadyExists, Precondition with the under store's message, Invalid, Denied.
    pub async fn create_namespace(&self, new: NewNamespace) -> Result<()> {
        self.create_namespace_with_report(new).await.map(drop)
    }

    /// Like [`FileSystem::create_namespace`], and returns the master's findings about the store.
    #[doc(hidden)]
    pub async fn create_namespace_with_report(&self, new: NewNamespace) -> Result<CreateNamespaceResponse> {
        let secrets = new.secrets.iter().map(|(name, secret)| Ok((name.clone(), secret_text(name, secret)?)));
        let request = CreateNamespaceRequest {
            secrets: secrets.collect::<Result<_>>()?,
            ufs_uri: new.ufs_uri,
            read_only: new.read_only,
            shared: new.shared,
            write_policy: convert::write_type::to_wire(new.write_policy),
            read_policy: convert::read_policy::to_admin(new.read_policy),
            properties: new.properties.into_iter().collect(),
            operation: self.new_operation(),
            name: new.name.clone(),
        };
        self.shared.master.call("create namespace", &new.name, request).await
    }

    /// Unmounts an under store. Removes its cached blocks and metadata, but not its objects.
    ///
    /// Errors: NotFound, Invalid for the root, Denied, Precondition while files of the namespace exist only in the
    /// cache.
    pub async fn delete_namespace(&self, name: &str) -> Result<()> {
        let request = DeleteNamespacePRequest {
            namespace: Some(name.to_owned()),
            options: Some(DeleteNamespacePOptions { common_options: self.new_mutation_options() }),
        };
        self.shared.master.call("delete namespace", name, request).await.map(drop)
    }

    /// Like [`FileSystem::delete_namespace`], but discards files that exist only in the cache.
    pub async fn force_delete_namespace(&self, name: &str) -> Result<()> {
        let operation = self.new_operation();
        let request = ForceDeleteNamespaceRequest { name: name.to_owned(), operation };
        match self.shared.master.call("delete namespace", name, request).await {
            // A master of an earlier release never checks.
            Err(error) if error.kind() == ErrorKind::Unimplemented => self.delete_namespace(name).await,
            result => result.map(drop),
        }
    }

    /// Lists all namespaces, including the root.
    pub async fn namespaces(&self) -> Result<Vec<Namespace>> {
        Ok(self.shared.master.call("list", "namespaces", ListNamespacesRequest {}).await?.namespaces)
    }

    /// Sets or clears policies: None leaves one as it is, `Some(None)` clears it. Errors: NotFound, Denied.
    pub async fn set_policy(
        &self,
        name: &str,
        write: Option<Option<WriteType>>,
        read: Option<Option<ReadPolicy>>,
    ) -> Result<()> {
        let request = SetPolicyRequest {
            name: name.to_owned(),
            write_policy: write.map(convert::write_type::to_wire),
            read_policy: read.map(convert::read_policy::to_admin),
            operation: self.new_operation(),
        };
        self.shared.master.call("set the policy of namespace", name, request).await.map(drop)
    }

    /// Restricts caching to these subtrees within their namespaces. A namespace's own path allows all of it. Other
    /// namespaces are unaffected.
    ///
    /// Errors: NotFound, Denied, Invalid.
    pub async fn restrict_cache(&self, paths: &[GfsPath]) -> Result<()> {
        let request = RestrictCacheRequest {
            paths: paths.iter().map(|path| path.as_str().to_owned()).collect(),
            operation: self.new_operation(),
        };
        self.shared.master.call("restrict caching of", "namespaces", request).await.map(drop)
    }

    /// Pins or unpins a file or directory tree. Workers do not evict pinned blocks. Errors: NotFound, Denied.
    pub async fn pin(&self, path: &GfsPath, pinned: bool) -> Result<()> {
        let request = PinRequest { path: path.as_str().to_owned(), pinned, operation: self.new_operation() };
        let verb = if pinned { "pin" } else { "unpin" };
        self.shared.master.call(verb, path.as_str(), request).await.map(drop)
    }

    /// Lists the pinned paths in sorted order. Errors: Denied.
    pub async fn pins(&self) -> Result<Vec<GfsPath>> {
        let response = self.shared.master.call("list", "pinned paths", ListPinsRequest {}).await?;
        let invalid =
            |error: PathError| Error::Message { verb: "list", subject: "pinned paths".into(), what: error.to_string() };
        response.paths.iter().map(|path| GfsPath::parse(path).map_err(invalid)).collect()
    }

    /// Sets a namespace's share of the cache. With `None` it competes with all other namespaces that have no share.
    ///
    /// Errors: NotFound, Denied; too much is already guaranteed to other namespaces.
    pub async fn set_cache_share(&self, name: &str, share: Option<CacheShare>) -> Result<()> {
        let request = SetCacheShareRequest {
            name: name.to_owned(),
            share: share.map(convert::cache_share::to_wire),
            operation: self.new_operation(),
        };
        self.shared.master.call("set the cache share of namespace", name, request).await.map(drop)
    }

    /// Replaces the properties and flags of a mounted namespace, for example to rotate its credentials. Returns when
    /// the live workers use them. The name `/` selects the root store.
    ///
    /// Errors: NotFound, Precondition with the under store's message, Denied.
    pub async fn update_namespace(&self, name: &str, change: NamespaceChange) -> Result<()> {
        let properties = change.properties.iter().map(|(key, value)| Ok((key.clone(), secret_text(key, value)?)));
        let request = UpdateNamespacePRequest {
            namespace: Some(name.to_owned()),
            options: Some(UpdateNamespacePOptions {
                properties: properties.collect::<Result<_>>()?,
                read_only: change.read_only,
                shared: change.shared,
                common_options: self.new_mutation_options(),
            }),
        };
        self.shared.master.call("update namespace", name, request).await.map(drop)
    }
}
