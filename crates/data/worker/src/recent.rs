//! A bounded map of recently used entries, with a fast hasher for the read path.

pub type Recent<K, V> = types::RecentMap<K, V, hashbrown::DefaultHashBuilder>;
