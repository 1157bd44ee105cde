//! The client's side of a login.

use crate::Error;
use crate::error::Origin;
use crate::gss::{Context, Credential, Name, Usage, keytab_name};
use proto::internal::KerberosProof;
use rpc::security::ChannelBinding;
use std::ffi::CString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

/// Logs in from a keytab, or else from the default ticket cache.
///
/// It acquires its credential again for each login, which renews a keytab's ticket and picks up a later `kinit`.
#[derive(Debug)]
pub struct Initiator {
    /// Fixed by the first login, so that a `kinit` as another user cannot change the identity of a running mount.
    principal: Option<String>,
    keytab: Option<PathBuf>,
    /// Identifies the in-memory cache of a keytab's tickets. The library never frees one, so equal initiators share it.
    cache_id: u64,
}

impl Initiator {
    pub fn new(principal: Option<String>, keytab: Option<PathBuf>) -> Initiator {
        let mut hasher = DefaultHasher::new();
        (&principal, &keytab).hash(&mut hasher);
        Initiator { principal, keytab, cache_id: hasher.finish() }
    }

    /// Returns a proof for the principal `server` that is valid on one connection. Blocks on the KDC.
    pub fn prove(&mut self, server: &str, binding: ChannelBinding) -> Result<KerberosProof, Error> {
        let origin = if self.keytab.is_some() { Origin::ClientKeytab } else { Origin::TicketCache };
        match self.initiate(server, binding).map_err(|error| error.explain(origin)) {
            // The library hides the reason why it could not replace a ticket, but reports it for an empty cache.
            Err(Error::Expired) if self.keytab.is_some() => {
                self.cache_id = self.cache_id.wrapping_add(1);
                self.initiate(server, binding).map_err(|error| error.explain(origin))
            }
            result => result,
        }
    }

    fn initiate(&mut self, server: &str, binding: ChannelBinding) -> Result<KerberosProof, Error> {
        let name = self.principal.as_deref().map(Name::principal).transpose()?;
        let credential = match &self.keytab {
            Some(keytab) => self.keytab_credential(name.as_ref(), keytab)?,
            None => Credential::acquire(name.as_ref(), Usage::Initiate, &[])?,
        };
        let (context, token) = Context::initiate(&credential, &Name::principal(server)?)?;
        self.principal = Some(credential.principal()?);
        Ok(KerberosProof { context: token.into(), mic: context.mic(&binding)?.into() })
    }

    fn keytab_credential(&self, name: Option<&Name>, keytab: &Path) -> Result<Credential, Error> {
        let cache = CString::new(format!("MEMORY:goosefs-{:x}", self.cache_id)).expect("digits are not NUL");
        Credential::acquire(name, Usage::Initiate, &[(c"client_keytab", keytab_name(keytab)?), (c"ccache", cache)])
    }
}
