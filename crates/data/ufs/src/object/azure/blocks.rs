//! Multipart uploads as lists of blocks.
//!
//! Azure has no uploads: uncommitted blocks belong to the blob's name, until any commit to it or for a week. An upload's id
//! is therefore chosen here, and begins the id of each block, so that concurrent writers never mix their data.

use crate::object::multipart::Receipt;
use crate::object::request::Call;
use reqsign_core::hash::base64_encode;

/// The error code of a commit whose blocks another commit has discarded.
pub const DISCARDED_CODE: &str = "InvalidBlockList";

pub fn new_upload_id() -> String {
    format!("{:030x}", rand::random::<u128>() >> 8)
}

/// All uncommitted blocks of a blob need ids of one length. This is the length of a UUID, which many other programs use.
fn block_id(upload: &str, number: u64) -> String {
    base64_encode(format!("{upload}-{number:05}").as_bytes())
}

/// Turns a PUT into Put Block.
pub(in crate::object) fn put_block<'a>(put: Call<'a>, upload: &str, number: u64) -> Call<'a> {
    put.query("comp", "block").query("blockid", &block_id(upload, number))
}

/// Turns a PUT into Put Block List. `Latest` also finds committed blocks, so the request can be repeated.
pub(in crate::object) fn put_block_list<'a>(mut put: Call<'a>, upload: &str, parts: &[Receipt]) -> Call<'a> {
    let element = |part: &Receipt| format!("<Latest>{}</Latest>", block_id(upload, part.number));
    let blocks: String = parts.iter().map(element).collect();
    put.body = vec![format!("<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>{blocks}</BlockList>").into()];
    put.query("comp", "blocklist")
}
