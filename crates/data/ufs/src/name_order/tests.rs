use super::*;
use futures::executor::block_on;
use proptest::prelude::*;
use std::collections::BTreeSet;

struct Store {
    keys: BTreeSet<String>,
    sorts_by_name: bool,
    response_entries_max: usize,
}

impl Store {
    /// Returns one level in byte order.
    fn entries(&self, prefix: &str) -> BTreeSet<&str> {
        self.keys.iter().filter(|key| key.starts_with(prefix)).map(|key| child(prefix, key).unwrap_or(key)).collect()
    }

    fn sort_key<'a>(&self, key: &'a str) -> &'a str {
        key.strip_suffix('/').filter(|_| self.sorts_by_name).unwrap_or(key)
    }
}

#[async_trait]
impl Levels for Store {
    async fn request_level(&self, prefix: &str, position: &Position, limit: usize) -> Result<Response, UfsError> {
        let mut keys = Vec::from_iter(self.entries(prefix));
        keys.sort_by_key(|key| self.sort_key(key));
        let start = match position {
            Position::Start => 0,
            Position::After(after) => keys.partition_point(|key| self.sort_key(key) <= after.as_str()),
            Position::Token(index) => index.parse().expect("a token of this store"),
        };
        let end = keys.len().min(start + limit.min(self.response_entries_max));
        let entries = keys[start..end].iter().map(|key| ObjectVersion {
            key: (*key).to_owned(),
            length: 0,
            mtime_ns: None,
            fingerprint: None,
            version_id: None,
        });
        Ok(Response { entries: entries.collect(), next: (end < keys.len()).then(|| Position::Token(end.to_string())) })
    }
}

proptest! {
    #[test]
    fn pages_from_any_position_hold_each_key_once_in_byte_order(
        keys in prop::collection::btree_set("([a.-]{1,3}/){0,3}[a.-]{1,3}/?", 0..120),
        dir in "(a/)?",
        mut after in prop::option::of("[a./-]{0,5}"),
        limit in 1_usize..40,
        response_entries_max in 1_usize..40,
        sorts_by_name in any::<bool>(),
        is_recursive in any::<bool>(),
    ) {
        let store = Store { keys, sorts_by_name, response_entries_max };
        let mut expected = match is_recursive {
            true => store.keys.iter().map(String::as_str).collect(),
            false => Vec::from_iter(store.entries(&dir)),
        };
        expected.retain(|key| key.starts_with(&dir) && Some(*key) > after.as_deref());
        let levels: &dyn Levels = &store;
        let mut listed = Vec::new();
        loop {
            let page = match is_recursive {
                true => block_on(levels.tree(&dir, after.as_deref(), limit))?,
                false => block_on(levels.level(&dir, after.as_deref(), limit))?,
            };
            prop_assert!(page.objects.len() <= limit && !(page.more && page.objects.is_empty()));
            listed.extend(page.objects.into_iter().map(|object| object.key));
            after = listed.last().cloned();
            if !page.more {
                break;
            }
        }
        prop_assert_eq!(listed, expected);
    }
}
