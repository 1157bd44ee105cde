//! ListObjects and ListObjectsV2. The master walks the tree in key order, so the cost of a page does not depend on its
//! position in the listing.

use super::paging::{PAGE_ITEMS_MAX, Query};
use crate::buckets::Scope;
use crate::call::Call;
use crate::error::if_present;
use crate::{object, storage};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use client::files::{self, Entry, List, Reason};
use s3s::{S3Result, dto, s3_error};

pub(super) async fn list_objects(call: &Call, input: dto::ListObjectsInput) -> S3Result<dto::ListObjectsOutput> {
    let query = Query::new(call, input.max_keys).await?;
    let marker = input.marker.unwrap_or_default();
    let page = Page::read(call, &input.bucket, &query, marker.clone()).await?;
    Ok(dto::ListObjectsOutput {
        marker: Some(query.encode(&marker)),
        next_marker: page.is_truncated.then(|| query.encode(&page.last)),
        is_truncated: Some(page.is_truncated),
        contents: Some(page.objects),
        common_prefixes: Some(page.prefixes),
        name: Some(input.bucket),
        prefix: Some(query.encode(&query.prefix)),
        delimiter: query.encoded_delimiter(),
        max_keys: query.limit.try_into().ok(),
        encoding_type: input.encoding_type,
        request_charged: None,
    })
}

pub(super) async fn list_objects_v2(call: &Call, input: dto::ListObjectsV2Input) -> S3Result<dto::ListObjectsV2Output> {
    let query = Query::new(call, input.max_keys).await?;
    let after = match input.continuation_token.as_deref() {
        None | Some("") => input.start_after.clone().unwrap_or_default(),
        Some(token) => decode_token(token)?,
    };
    let mut page = Page::read(call, &input.bucket, &query, after).await?;
    if input.fetch_owner != Some(true) {
        page.objects.iter_mut().for_each(|object| object.owner = None);
    }
    Ok(dto::ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(query.encode(&query.prefix)),
        delimiter: query.encoded_delimiter(),
        start_after: input.start_after.map(|key| query.encode(&key)),
        continuation_token: input.continuation_token,
        encoding_type: input.encoding_type,
        max_keys: query.limit.try_into().ok(),
        key_count: page.len().try_into().ok(),
        next_continuation_token: page.is_truncated.then(|| BASE64_URL_SAFE_NO_PAD.encode(&page.last)),
        is_truncated: Some(page.is_truncated),
        contents: Some(page.objects),
        common_prefixes: Some(page.prefixes),
        request_charged: None,
    })
}

fn decode_token(token: &str) -> S3Result<String> {
    let key = BASE64_URL_SAFE_NO_PAD.decode(token).ok().and_then(|key| String::from_utf8(key).ok());
    key.ok_or_else(|| s3_error!(InvalidArgument, "the continuation token is not from a previous page"))
}

async fn request_page(call: &Call, scope: &Scope, options: &List, recursive: bool) -> S3Result<files::Page> {
    let skips_unreadable = recursive && call.shared.config.skips_unreadable;
    let page = if skips_unreadable {
        call.files.list_readable_objects(&scope.root, options).await
    } else {
        call.files.list_objects(&scope.root, options, recursive).await
    };
    match page {
        Err(error) if recursive && !skips_unreadable && error.reason() == Reason::Denied => Err(s3_error!(
            AccessDenied,
            "{error}. To list past an unreadable subdirectory, use the delimiter `/` or a narrower prefix, or set \
             goosefs.proxy.s3.list.skip.unreadable=true on the gateway"
        )),
        page => Ok(if_present(page)?.unwrap_or_default()),
    }
}

#[derive(Default)]
struct Page {
    objects: Vec<dto::Object>,
    prefixes: Vec<dto::CommonPrefix>,
    /// The last key or common prefix, or the request's marker while the page is empty.
    last: String,
    is_truncated: bool,
}

impl Page {
    /// Collects the page that starts after the key `after`.
    async fn read(call: &Call, bucket: &str, query: &Query, after: String) -> S3Result<Page> {
        let mut page = Page { last: after.clone(), ..Page::default() };
        for scope in call.listed_scopes(bucket, &query.prefix).await? {
            call.bucket_entry(bucket, &scope.root).await?;
            match query.common_prefix(&scope.prefix) {
                _ if page.is_truncated || query.limit == 0 => {}
                Some(prefix) if prefix > page.last.as_str() => page.add_prefix(query, prefix),
                Some(_) => {}
                None => page.read_scope(call, &scope, query, &after).await?,
            }
        }
        Ok(page)
    }

    /// Adds the keys of one directory. The master groups keys only by `/`. For any other delimiter, this lists
    /// recursively and forms the common prefixes itself.
    async fn read_scope(&mut self, call: &Call, scope: &Scope, query: &Query, after: &str) -> S3Result<()> {
        let mut options = List {
            prefix: query.prefix.strip_prefix(&scope.prefix).unwrap_or_default().to_owned(),
            after: after.strip_prefix(&scope.prefix).map(str::to_owned),
            ..List::default()
        };
        let mut is_exhausted = options.after.is_none() && after > scope.prefix.as_str();
        let recursive = query.delimiter.as_deref() != Some("/");
        while !is_exhausted && !self.is_truncated {
            // Request one more entry than fits, to learn whether this page is the last.
            options.limit = query.limit - self.len() + 1;
            let found = request_page(call, scope, &options, recursive).await?;
            found.entries.iter().for_each(|entry| self.add(scope, query, entry));
            options.after = found.next.map(|next| self.skip_hidden(scope, query, next));
            is_exhausted = options.after.is_none();
            // A further call would list the store again only to find one more key.
            self.is_truncated |= self.len() == PAGE_ITEMS_MAX && !is_exhausted;
        }
        Ok(())
    }

    fn add_prefix(&mut self, query: &Query, prefix: &str) {
        if self.len() == query.limit {
            self.is_truncated = true;
        } else {
            self.prefixes.push(query.describe_prefix(prefix));
            self.last = prefix.to_owned();
        }
    }

    fn len(&self) -> usize {
        self.objects.len() + self.prefixes.len()
    }

    fn add(&mut self, scope: &Scope, query: &Query, entry: &Entry) {
        let status = &entry.status;
        let Some(relative) = status.path.below(&scope.root).filter(|relative| !relative.is_empty()) else { return };
        let key = [scope.prefix.as_str(), relative, if status.folder { "/" } else { "" }].concat();
        let common_prefix = query.common_prefix(&key);
        if common_prefix == Some(&self.last) || scope.is_shadowed(&key[scope.prefix.len()..]) {
            return;
        }
        if let Some(prefix) = common_prefix {
            self.add_prefix(query, prefix);
        } else if self.len() == query.limit {
            self.is_truncated = true;
        } else {
            self.objects.push(dto::Object {
                key: Some(query.encode(&key)),
                e_tag: Some(object::etag(entry)),
                size: object::length(entry).try_into().ok(),
                last_modified: Some(object::last_modified(entry)),
                owner: Some(object::owner(&status.owner)),
                storage_class: Some(storage::class_of(entry).to_owned().into()),
                ..Default::default()
            });
            self.last = key;
        }
    }

    /// Moves the master's cursor past the rest of the last common prefix, or of a directory that a namespace or an
    /// internal directory shadows (see [`Scope::is_shadowed`]).
    fn skip_hidden(&self, scope: &Scope, query: &Query, cursor: String) -> String {
        let hidden = if query.delimiter.as_deref() == Some("/") {
            None
        } else if scope.is_shadowed(&cursor) {
            cursor.split_inclusive('/').next()
        } else {
            query
                .common_prefix(&self.last)
                .filter(|prefix| *prefix == self.last)
                .and_then(|it| it.strip_prefix(&scope.prefix))
        };
        hidden.map(|prefix| format!("{prefix}{}", char::MAX)).unwrap_or_default().max(cursor)
    }
}
