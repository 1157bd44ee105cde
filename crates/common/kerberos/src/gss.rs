//! Safe wrappers of the GSS-API calls that a login needs. They block on files, and an initiator's also on the KDC.
//!
//! Each wrapper owns a handle that is either null or was returned by the library, and releases it when dropped.

mod library;

use crate::Error;
use crate::error::Failure;
use library::{Api, Buffer, KERBEROS, Oid, OidSet, PRINCIPAL_NAME, Raw, SERVICE_NAME, Store, Unused, api};
use std::ffi::{CStr, CString, c_int};
use std::path::Path;
use std::ptr::{null, null_mut};
use std::time::Duration;

const NONE: Unused = null_mut();
const INDEFINITE: u32 = u32::MAX;
const INTEGRITY_FLAG: u32 = 32;
const ANONYMOUS_FLAG: u32 = 64;
const MAJOR_CODE: c_int = 1;
const MINOR_CODE: c_int = 2;

pub struct Name(Raw);

impl Name {
    /// Parses a principal, without consulting DNS.
    pub fn principal(text: &str) -> Result<Name, Error> {
        Name::import(text, &PRINCIPAL_NAME)
    }

    /// Returns the name with which an acceptor matches `service` on any host.
    pub fn service(service: &str) -> Result<Name, Error> {
        Name::import(service, &SERVICE_NAME)
    }

    fn import(text: &str, kind: &Oid) -> Result<Name, Error> {
        let mut name = Name(null_mut());
        // SAFETY: the buffer borrows `text`, which the library copies.
        call(|api, minor| unsafe { (api.import_name)(minor, &input(text.as_bytes()), kind, &mut name.0) })?;
        Ok(name)
    }

    /// Returns the principal with its realm.
    pub fn text(&self) -> Result<String, Error> {
        let (mut full, mut text) = (Name(null_mut()), Output::new());
        // SAFETY: the name is live, and the result has an owner.
        call(|api, minor| unsafe { (api.canonicalize_name)(minor, self.0, &KERBEROS, &mut full.0) })?;
        // SAFETY: as above.
        call(|api, minor| unsafe { (api.display_name)(minor, full.0, &mut text.0, NONE) })?;
        String::from_utf8(text.to_vec()).map_err(|_| Error::Unsupported("a principal that is not UTF-8"))
    }
}

#[derive(Clone, Copy)]
pub enum Usage {
    Initiate = 1,
    Accept = 2,
}

pub struct Credential(Raw);

impl Credential {
    /// Acquires a credential from the locations in `store`, and otherwise from the process's defaults.
    pub fn acquire(name: Option<&Name>, usage: Usage, store: &[(&CStr, CString)]) -> Result<Credential, Error> {
        let pairs: Vec<_> = store.iter().map(|(key, value)| [key.as_ptr(), value.as_ptr()]).collect();
        let store = Store { count: u32::try_from(pairs.len()).expect("a few keys"), elements: pairs.as_ptr() };
        let store = (store.count > 0).then_some(&store);
        let (name, mechanisms) = (name.map_or(null_mut(), |name| name.0), OidSet { count: 1, elements: &KERBEROS });
        let mut new = Credential(null_mut());
        // SAFETY: the name is null or live, and the strings of the store outlive the call.
        call(|api, minor| unsafe {
            (api.acquire_cred_from)(minor, name, INDEFINITE, &mechanisms, usage as c_int, store, &mut new.0, NONE, NONE)
        })?;
        Ok(new)
    }

    pub fn principal(&self) -> Result<String, Error> {
        let mut name = Name(null_mut());
        // SAFETY: the credential is live, and the result has an owner.
        call(|api, minor| unsafe { (api.inquire_cred)(minor, self.0, &mut name.0, NONE, NONE, NONE) })?;
        name.text()
    }
}

/// Returns the library's name for a keytab file. Fails if it is unreadable, which the library would not report.
pub fn keytab_name(path: &Path) -> Result<CString, Error> {
    std::fs::File::open(path).map_err(|cause| Error::Keytab { path: path.to_owned(), cause })?;
    Ok(CString::new([b"FILE:", path.as_os_str().as_encoded_bytes()].concat()).expect("an opened path has no NUL"))
}

/// A security context that a single token has established.
pub struct Context(Raw);

impl Context {
    /// Returns a context for `server`, and the token to send to it.
    pub fn initiate(client: &Credential, server: &Name) -> Result<(Context, Vec<u8>), Error> {
        let (mut context, mut token) = (Context(null_mut()), Output::new());
        let (new, out) = (&mut context.0, &mut token.0);
        // SAFETY: the credential and the name are live, and the results have owners.
        call(|Api { init_sec_context: init, .. }, minor| unsafe {
            init(minor, client.0, new, server.0, &KERBEROS, INTEGRITY_FLAG, 0, NONE, NONE, NONE, out, NONE, NONE)
        })?;
        Ok((context, token.to_vec()))
    }

    /// Returns the context of a client's token, the client's name, and the time for which its ticket stays valid.
    pub fn accept(server: &Credential, token: &[u8]) -> Result<(Context, Name, Duration), Error> {
        let (mut context, mut client, mut reply) = (Context(null_mut()), Name(null_mut()), Output::new());
        let (new, name, mut flags, mut seconds) = (&mut context.0, &mut client.0, 0, 0);
        // SAFETY: the credential is live, the buffer borrows `token`, and the results have owners.
        call(|Api { accept_sec_context: accept, .. }, minor| unsafe {
            accept(minor, new, server.0, &input(token), NONE, name, NONE, &mut reply.0, &mut flags, &mut seconds, NONE)
        })?;
        if flags & ANONYMOUS_FLAG != 0 {
            return Err(Error::Unsupported("an anonymous ticket"));
        }
        Ok((context, client, Duration::from_secs(seconds.into())))
    }

    pub fn mic(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let mut mic = Output::new();
        // SAFETY: the context is live, the buffer borrows `message`, and the result has an owner.
        call(|api, minor| unsafe { (api.get_mic)(minor, self.0, 0, &input(message), &mut mic.0) })?;
        Ok(mic.to_vec())
    }

    pub fn verify_mic(&self, message: &[u8], mic: &[u8]) -> Result<(), Error> {
        // SAFETY: the context is live, and the buffers borrow the arguments.
        call(|api, minor| unsafe { (api.verify_mic)(minor, self.0, &input(message), &input(mic), NONE) })
    }
}

fn input(bytes: &[u8]) -> Buffer {
    Buffer { length: bytes.len(), value: bytes.as_ptr() }
}

/// A buffer that the library allocates.
struct Output(Buffer);

impl Output {
    fn new() -> Output {
        Output(Buffer { length: 0, value: null() })
    }

    fn to_vec(&self) -> Vec<u8> {
        if self.0.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has allocated `length` bytes, which live until `self` is dropped.
        unsafe { std::slice::from_raw_parts(self.0.value, self.0.length) }.to_vec()
    }
}

/// Makes a call. Any status but GSS_S_COMPLETE is an error, including a request for another token.
fn call(function: impl FnOnce(&Api, &mut u32) -> u32) -> Result<(), Error> {
    let (api, mut minor) = (api()?, 0);
    let major = function(api, &mut minor);
    if major == 0 {
        return Ok(());
    }
    let mut text = Output::new();
    let (code, kind) = if Failure::is_specific(major, minor) { (minor, MINOR_CODE) } else { (major, MAJOR_CODE) };
    // SAFETY: the result has an owner, and stays empty if the code is unknown.
    unsafe { (api.display_status)(&mut 0, code, kind, NONE, &mut 0, &mut text.0) };
    // The text may quote names from an unverified ticket.
    let text = String::from_utf8_lossy(&text.to_vec()).chars().filter(|c| !c.is_control()).take(512).collect();
    Err(Error::Call(Failure { major, minor, text }))
}

macro_rules! release_on_drop {
    ($owner:ty, $release:ident $(, $argument:expr)?) => {
        impl Drop for $owner {
            fn drop(&mut self) {
                if let Ok(api) = api() {
                    // SAFETY: the handle is null, which the library tolerates, or has no other owner.
                    unsafe { (api.$release)(&mut 0, &mut self.0 $(, $argument)?) };
                }
            }
        }
    };
}

release_on_drop!(Name, release_name);
release_on_drop!(Credential, release_cred);
release_on_drop!(Context, delete_sec_context, NONE);
release_on_drop!(Output, release_buffer);
