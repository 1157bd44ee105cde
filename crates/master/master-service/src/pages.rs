//! Builds the response to a listing, and omits the entries of a page that the caller already has.
//!
//! Building and encoding the entries is most of a listing's cost, so the digest is computed from their inputs. The
//! entries are built from the same [`Inputs`], so a concurrent change cannot make the two disagree.

use crate::file_info::{InfoContext, add_blocks, info_in_context};
use crate::responses::{InodeNumbers, entry_with};
use bytes::Bytes;
use master_fs::freshness::Stability;
use master_fs::{EntryPage, FileSystem};
use master_shared::Shared;
use meta::{Record, ResolvedInode, Status};
use prost::Message;
use proto::admin::{Entry, ListEntriesRequest, ListEntriesResponse};
use ring::hmac;
use ring::rand::SystemRandom;
use std::sync::LazyLock;
use types::history::Issuer;
use types::{PersistenceState, WriteType};

/// A page ends early at this size, so that it fits into one message.
const PAGE_BYTES_MAX: usize = 2 << 20;

/// Each process has its own key. Another release may build other entries from the same inputs, and some inputs are
/// hidden from the caller, such as a store's URI.
static DIGEST_KEY: LazyLock<Option<hmac::Key>> =
    LazyLock::new(|| hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).ok());

/// All that determines an entry, apart from the locations of its blocks and its storage headers.
struct Inputs {
    status: Status,
    context: InfoContext,
    numbers: InodeNumbers,
    lists_blocks: bool,
    stable_for_ms: u32,
    is_in_table_log: bool,
    is_listing_due: bool,
}

/// Returns the response for a page that has passed the checks of permissions and freshness.
pub(crate) async fn page_response(
    fs: &FileSystem,
    page: EntryPage,
    request: &ListEntriesRequest,
    mut stability: Stability<'_>,
) -> ListEntriesResponse {
    let shared = fs.shared();
    let mut since_yield = 0;
    let mut keys = Vec::with_capacity(page.entries.len());
    let mut entries = Vec::with_capacity(page.entries.len());
    for listed in page.entries {
        keys.push(listed.key);
        entries.push(Inputs::new(shared, listed.status, request.locations, &mut stability));
        shared.yield_queue.yield_after(1, &mut since_yield).await;
    }
    let wants_digest = request.known_digest.is_some() && !request.exact;
    let digest = if wants_digest { digest_of(&entries) } else { None };
    let mut response = ListEntriesResponse { next: page.next, digest, ..Default::default() };
    if response.digest.is_some() && response.digest == request.known_digest {
        return response;
    }
    let mut bytes = 0;
    for (key, inputs) in keys.into_iter().zip(entries) {
        let mut entry = inputs.entry();
        if let Some(info) = entry.info.as_mut().filter(|_| inputs.lists_blocks) {
            add_blocks(shared, &inputs.status, None, info);
        }
        if request.exact {
            entry.storage.extend(fs.storage_headers(&inputs.status).unwrap_or_default());
        }
        bytes += entry.encoded_len();
        response.entries.push(entry);
        if bytes >= PAGE_BYTES_MAX {
            // The digest also covers the entries that are left out.
            response.digest = None;
            response.next = Some(key);
            break;
        }
        shared.yield_queue.yield_after(1, &mut since_yield).await;
    }
    response
}

/// Returns `None` if an entry has block locations, which change without its inputs.
fn digest_of(entries: &[Inputs]) -> Option<Bytes> {
    if entries.iter().any(|inputs| inputs.lists_blocks && inputs.status.block(0).is_some()) {
        return None;
    }
    let mut digest = hmac::Context::with_key(DIGEST_KEY.as_ref()?);
    let mut buffer = Vec::new();
    for inputs in entries {
        inputs.encode(&mut buffer);
        digest.update(&buffer.len().to_le_bytes());
        digest.update(&buffer);
    }
    Some(Bytes::copy_from_slice(digest.sign().as_ref()))
}

impl Inputs {
    fn new(shared: &Shared, status: Status, wants_locations: bool, stability: &mut Stability<'_>) -> Inputs {
        // Any worker can serve a persisted file. Other files can be read only where their blocks are.
        let lists_blocks = |file: &meta::File| wants_locations || file.persistence != PersistenceState::Persisted;
        Inputs {
            context: InfoContext::new(shared, &status),
            numbers: InodeNumbers::new(shared, &status),
            lists_blocks: status.spot.inode.file().is_some_and(lists_blocks),
            stable_for_ms: stability.stable_for_ms(&status),
            is_in_table_log: stability.is_in_table_log(&status),
            is_listing_due: stability.is_listing_due(&status),
            status,
        }
    }

    /// Builds the entry without its blocks. It has no access to the master's state, which the digest does not cover.
    fn entry(&self) -> Entry {
        let entry = entry_with(self.numbers, info_in_context(self.context, &self.status), &self.status);
        let Inputs { stable_for_ms, is_in_table_log, is_listing_due, .. } = *self;
        Entry { stable_for_ms, is_in_table_log, is_listing_due, ..entry }
    }

    /// Replaces the content of `out`. The patterns name every field, so that a new one cannot be overlooked.
    fn encode(&self, out: &mut Vec<u8>) {
        let Inputs { status, context, numbers, lists_blocks, stable_for_ms, is_in_table_log, is_listing_due } = self;
        let Status { spot, mount, write_type } = status;
        let ResolvedInode { inode, path, key, parent: _, name: _, mount: _, renamed_above } = spot;
        let InfoContext { hides_store, is_rate_limited, issuer } = context;
        let InodeNumbers { own, parent } = numbers;
        inode.write_to(out);
        for text in [path.as_str(), key, mount.path.as_str(), &mount.uri, write_type.map_or("", WriteType::name)] {
            out.extend_from_slice(&text.len().to_le_bytes());
            out.extend_from_slice(text.as_bytes());
        }
        let renamed_above = renamed_above.map_or(0, |time| time.0.cast_unsigned());
        let issuer = u64::from(Issuer::to_wire(*issuer));
        for number in [*own, *parent, mount.id.0, u64::from(*stable_for_ms), renamed_above, issuer] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend([*hides_store, *is_rate_limited, *lists_blocks, *is_in_table_log, *is_listing_due].map(u8::from));
    }
}

#[cfg(test)]
mod tests;
