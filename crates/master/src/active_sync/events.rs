//! Extracts object names from S3 and COS event notifications. Event types, sizes and sequence numbers are ignored.

use percent_encoding::percent_decode_str;
use serde_json::Value;
use types::GfsPath;
use ufs::{FOLDER_SUFFIX, Key, StoreUri};

#[derive(PartialEq, Eq, Debug)]
pub struct Object {
    bucket: String,
    key: String,
}

impl Object {
    /// Returns the object's path, if it lies in `store` and has a valid name.
    pub(super) fn path(&self, store: &StoreUri, mount_point: &GfsPath) -> Option<GfsPath> {
        let key = match store.base.as_str() {
            _ if store.bucket != self.bucket => return None,
            "" => &self.key,
            base => self.key.strip_prefix(base)?.strip_prefix('/')?,
        };
        let key = Key::parse(key.strip_suffix(FOLDER_SUFFIX).unwrap_or(key)).ok()?;
        GfsPath::parse(&format!("{mount_point}/{key}")).ok()
    }
}

/// Parses a notification with `Records` (S3, MinIO or a COS trigger), or an S3 event from Amazon EventBridge.
pub fn parse_events(body: &[u8]) -> Result<Vec<Object>, String> {
    let message: Value = serde_json::from_slice(body).map_err(|error| format!("the body is not JSON: {error}"))?;
    let objects = match message["Records"].as_array() {
        Some(records) => records.iter().map(|record| s3(&record["s3"]).or_else(|| cos(&record["cos"]))).collect(),
        None if message["Event"] == "s3:TestEvent" => Some(Vec::new()),
        None => s3(&message["detail"]).map(|object| vec![object]),
    };
    let objects = objects.ok_or("an event lacks its bucket or key; send the S3 or COS notification unchanged")?;
    Ok(objects.into_iter().flatten().collect())
}

fn s3(event: &Value) -> Option<Vec<Object>> {
    Some(candidates(event["bucket"]["name"].as_str()?, event["object"]["key"].as_str()?))
}

/// COS reports the bucket `name-appid` in two fields, and the key as `/appid/name/key`.
fn cos(event: &Value) -> Option<Vec<Object>> {
    let (name, appid) = (event["cosBucket"]["name"].as_str()?, event["cosBucket"]["appid"].as_str()?);
    let key = event["cosObject"]["key"].as_str()?;
    let key = key.strip_prefix(&format!("/{appid}/{name}/")).or(key.strip_prefix('/'))?;
    Some(candidates(&format!("{name}-{appid}"), key))
}

/// Returns both readings of a key that may be URL-encoded. Senders differ, and a wrong hint costs only a lookup.
fn candidates(bucket: &str, key: &str) -> Vec<Object> {
    let decoded = percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into_owned();
    // MinIO encodes the slashes too, which leaves no doubt.
    let literal = (decoded != key && !key.contains("%2F")).then(|| key.to_owned());
    [decoded].into_iter().chain(literal).map(|key| Object { bucket: bucket.to_owned(), key }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const S3: &str = r#"{"Records":[{"s3":{"bucket":{"name":"b-1"},"object":{"key":"KEY"}}}]}"#;
    const EVENT_BRIDGE: &str = r#"{"detail":{"bucket":{"name":"b-1"},"object":{"key":"KEY"}}}"#;
    const COS: &str = r#"{"Records":[{"cos":{"cosBucket":{"name":"b","appid":"1"},"cosObject":{"key":"/1/b/KEY"}}}]}"#;

    fn paths(body: &[u8]) -> Result<Vec<String>, String> {
        let store = StoreUri::parse("s3://b-1/base").expect("a valid URI");
        let mount_point = GfsPath::parse("/ns").expect("a valid path");
        Ok(parse_events(body)?.iter().filter_map(|it| it.path(&store, &mount_point)).map(|it| it.to_string()).collect())
    }

    #[test]
    fn keys_map_to_paths_only_inside_the_mount() {
        for format in [S3, EVENT_BRIDGE, COS] {
            let of = |key| paths(format.replace("KEY", key).as_bytes()).expect("a valid event");
            assert_eq!(of("base%2Fa+%C3%A9%2B"), ["/ns/a é+"]);
            assert_eq!(of("base/a+b"), ["/ns/a b", "/ns/a+b"]);
            assert_eq!([of("base/d/"), of("base/d_$folder$")], [["/ns/d"]; 2]);
            assert!(["basement/a", "base/../a", "base//a", ""].into_iter().all(|key| of(key).is_empty()));
        }
        assert_eq!(paths(S3.replace("KEY", "base/a").replace("b-1", "other").as_bytes()), Ok(Vec::new()));
    }

    #[test]
    fn other_documents_are_refused() {
        for body in ["", "[]", "{}", "<xml/>", r#"{"Records":[{}]}"#] {
            assert!(parse_events(body.as_bytes()).is_err(), "{body}");
        }
        assert_eq!(parse_events(br#"{"Event":"s3:TestEvent"}"#), Ok(Vec::new()));
    }

    #[test]
    fn fuzz_store_events() {
        let seeds = [S3, EVENT_BRIDGE, COS].map(|format| format.replace("KEY", "base/a%2Fb").into_bytes());
        testkit::fuzz::fuzz("store_events", &seeds, |body| {
            assert!(paths(body).unwrap_or_default().iter().all(|path| path == "/ns" || path.starts_with("/ns/")));
        });
    }
}
