//! The C declarations of GSS-API (RFC 2744), and the loading of MIT's library.

use crate::Error;
use libloading::Library;
use std::ffi::{c_char, c_int, c_void};
use std::sync::LazyLock;

const FILE: &str = "libgssapi_krb5.so.2";

/// A name, a credential or a context.
pub type Raw = *mut c_void;
/// An optional argument that is always null.
pub type Unused = *mut c_void;

#[repr(C)]
pub struct Buffer {
    pub length: usize,
    pub value: *const u8,
}

#[repr(C)]
pub struct Oid {
    length: u32,
    elements: *const u8,
}

/// 1.2.840.113554.1.2.2
pub const KERBEROS: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
/// 1.2.840.113554.1.2.2.1
pub const PRINCIPAL_NAME: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
/// 1.2.840.113554.1.2.1.4
pub const SERVICE_NAME: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

const fn oid(encoded: &'static [u8]) -> Oid {
    Oid { length: encoded.len() as u32, elements: encoded.as_ptr() }
}

#[repr(C)]
pub struct OidSet<'a> {
    pub count: usize,
    pub elements: &'a Oid,
}

/// The keys and values that locate credentials.
#[repr(C)]
pub struct Store {
    pub count: u32,
    pub elements: *const [*const c_char; 2],
}

/// Declares [`Api`]. Each function also takes the minor status first, and returns the major status.
macro_rules! functions {
    ($($name:ident($($argument:ty),*);)*) => {
        pub struct Api {
            $(pub $name: unsafe extern "C" fn(&mut u32, $($argument),*) -> u32,)*
            _library: Library,
        }

        fn load() -> Result<Api, libloading::Error> {
            // SAFETY: the library's initialisers have no preconditions, the signatures are those of gssapi.h and
            // gssapi_ext.h, and the library lives as long as the pointers.
            unsafe {
                let library = Library::new(FILE)?;
                Ok(Api { $($name: *library.get(concat!("gss_", stringify!($name)))?,)* _library: library })
            }
        }
    };
}

functions! {
    import_name(&Buffer, &Oid, &mut Raw);
    canonicalize_name(Raw, &Oid, &mut Raw);
    display_name(Raw, &mut Buffer, Unused);
    acquire_cred_from(Raw, u32, &OidSet, c_int, Option<&Store>, &mut Raw, Unused, Unused);
    inquire_cred(Raw, &mut Raw, Unused, Unused, Unused);
    init_sec_context(Raw, &mut Raw, Raw, &Oid, u32, u32, Unused, Unused, Unused, &mut Buffer, Unused, Unused);
    accept_sec_context(&mut Raw, Raw, &Buffer, Unused, &mut Raw, Unused, &mut Buffer, &mut u32, &mut u32, Unused);
    get_mic(Raw, u32, &Buffer, &mut Buffer);
    verify_mic(Raw, &Buffer, &Buffer, Unused);
    display_status(u32, c_int, Unused, &mut u32, &mut Buffer);
    release_buffer(&mut Buffer);
    release_name(&mut Raw);
    release_cred(&mut Raw);
    delete_sec_context(&mut Raw, Unused);
}

/// Returns the library's functions, and loads it at the first call.
pub fn api() -> Result<&'static Api, Error> {
    static API: LazyLock<Result<Api, libloading::Error>> = LazyLock::new(load);
    API.as_ref().map_err(|error| Error::Library(types::sentence(error)))
}
