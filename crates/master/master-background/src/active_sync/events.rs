//! Extracts object names from S3 and COS event notifications. Event types, sizes and sequence numbers are ignored.

use percent_encoding::percent_decode_str;
use serde_json::Value;
use types::GfsPath;
use ufs::{FOLDER_SUFFIX, Key, StoreUri};

/// Maximum nesting of lists and envelopes. An S3 event in SNS in a Lambda function's SQS batch is nested four deep.
const DEPTH_MAX: usize = 8;
/// Longest text from a subscription request that is kept for the log, in characters.
const LOGGED_CHARS_MAX: usize = 2048;

/// The contents of one request.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Events {
    pub objects: Vec<Object>,
    pub subscription: Option<Subscription>,
}

/// A request from Amazon SNS to confirm a subscription. Its fields are not verified.
#[derive(PartialEq, Eq, Debug)]
pub struct Subscription {
    pub topic: String,
    pub url: String,
}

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

/// Parses S3, MinIO, COS and Amazon EventBridge notifications, also inside Amazon SNS and SQS envelopes.
pub fn parse_events(body: &[u8]) -> Result<Events, String> {
    let message: Value = serde_json::from_slice(body).map_err(|error| format!("the body is not JSON: {error}"))?;
    let mut events = Events::default();
    events
        .add(&message, DEPTH_MAX)
        .ok_or("no event names a bucket and key; send the S3 or COS notification unchanged")?;
    Ok(events)
}

impl Events {
    /// Adds the events in `message`. Returns `None` if it holds nothing in a known format.
    fn add(&mut self, message: &Value, depth: usize) -> Option<()> {
        let depth = depth.checked_sub(1)?;
        if let Some(objects) = s3(&message["s3"]).or_else(|| s3(&message["detail"])).or_else(|| cos(&message["cos"])) {
            self.objects.extend(objects);
            return Some(());
        }
        // Notifications and Lambda use `Records`, SQS `Messages`, and EventBridge Pipes a bare array.
        if let Some(batch) = [&message["Records"], &message["Messages"], message].into_iter().find_map(Value::as_array)
        {
            // An unrelated message in a queue must not cause the other events of its batch to be dropped.
            let recognized = batch.iter().filter_map(|item| self.add(item, depth)).count();
            return (recognized > 0 || (batch.is_empty() && message.is_object())).then_some(());
        }
        if message["Type"] == "SubscriptionConfirmation" {
            let text = |name: &str| Some(message[name].as_str()?.chars().take(LOGGED_CHARS_MAX).collect());
            self.subscription = Some(Subscription { topic: text("TopicArn")?, url: text("SubscribeURL")? });
            return Some(());
        }
        if message["Type"] == "UnsubscribeConfirmation" || message["Event"] == "s3:TestEvent" {
            return Some(());
        }
        match ["Sns", "Message", "body", "Body"].into_iter().find_map(|name| message.get(name))? {
            Value::String(text) => self.add(&serde_json::from_str(text).ok()?, depth),
            content => self.add(content, depth),
        }
    }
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

/// Returns both interpretations of a key that may be URL-encoded. Senders differ, and a wrong hint costs only a lookup.
fn candidates(bucket: &str, key: &str) -> Vec<Object> {
    let decoded = percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into_owned();
    // MinIO also encodes slashes, so a key with `%2F` is certainly encoded.
    let literal = (decoded != key && !key.contains("%2F")).then(|| key.to_owned());
    [decoded].into_iter().chain(literal).map(|key| Object { bucket: bucket.to_owned(), key }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const S3: &str = r#"{"Records":[{"s3":{"bucket":{"name":"b-1"},"object":{"key":"KEY"}}}]}"#;
    const EVENT_BRIDGE: &str = r#"{"detail":{"bucket":{"name":"b-1"},"object":{"key":"KEY"}}}"#;
    const COS: &str = r#"{"Records":[{"cos":{"cosBucket":{"name":"b","appid":"1"},"cosObject":{"key":"/1/b/KEY"}}}]}"#;

    const CONFIRMATION: &str = r#"{"Type":"SubscriptionConfirmation","TopicArn":"arn:t","Message":"text","SubscribeURL":"https://sns.test/?a"}"#;
    /// SNS over HTTP or in a queue, SNS and SQS in Lambda, SQS `ReceiveMessage`, and SQS in EventBridge Pipes.
    const ENVELOPES: [fn(&str) -> Value; 5] = [
        |inner| json!({"Type": "Notification", "TopicArn": "arn:t", "Message": inner}),
        |inner| json!({"Records": [{"EventSource": "aws:sns", "Sns": {"Type": "Notification", "Message": inner}}]}),
        |inner| json!({"Records": [{"eventSource": "aws:sqs", "body": inner}]}),
        |inner| json!({"Messages": [{"MessageId": "1", "Body": inner}]}),
        |inner| json!([{"eventSource": "aws:sqs", "body": inner}]),
    ];

    /// Returns `event` in each envelope and in each pair of envelopes.
    fn wrapped(event: &str) -> Vec<Vec<u8>> {
        let once = ENVELOPES.map(|wrap| wrap(event).to_string());
        let twice = once.iter().flat_map(|inner| ENVELOPES.map(|wrap| wrap(inner).to_string()));
        once.iter().cloned().chain(twice).map(String::into_bytes).collect()
    }

    fn paths(body: &[u8]) -> Result<Vec<String>, String> {
        let store = StoreUri::parse("s3://b-1/base").expect("a valid URI");
        let mount_point = GfsPath::parse("/ns").expect("a valid path");
        let objects = parse_events(body)?.objects;
        Ok(objects.iter().filter_map(|it| it.path(&store, &mount_point)).map(|it| it.to_string()).collect())
    }

    #[test]
    fn keys_map_to_paths_only_inside_the_mount() {
        for format in [S3, EVENT_BRIDGE, COS] {
            let paths_of = |key| paths(format.replace("KEY", key).as_bytes()).expect("a valid event");
            assert_eq!(paths_of("base%2Fa+%C3%A9%2B"), ["/ns/a é+"]);
            assert_eq!(paths_of("base/a+b"), ["/ns/a b", "/ns/a+b"]);
            assert_eq!([paths_of("base/d/"), paths_of("base/d_$folder$")], [["/ns/d"]; 2]);
            assert!(["basement/a", "base/../a", "base//a", ""].into_iter().all(|key| paths_of(key).is_empty()));
        }
        assert_eq!(paths(S3.replace("KEY", "base/a").replace("b-1", "other").as_bytes()), Ok(Vec::new()));
    }

    #[test]
    fn other_documents_are_refused() {
        for body in ["", "[]", "{}", "<xml/>", r#"{"Records":[{}]}"#] {
            assert!(parse_events(body.as_bytes()).is_err(), "{body}");
        }
        assert_eq!(parse_events(br#"{"Event":"s3:TestEvent"}"#), Ok(Events::default()));
    }

    #[test]
    fn sns_and_sqs_envelopes_are_opened() {
        for body in [S3, EVENT_BRIDGE].iter().flat_map(|format| wrapped(&format.replace("KEY", "base/a"))) {
            assert_eq!(paths(&body), Ok(vec!["/ns/a".to_owned()]), "{}", String::from_utf8_lossy(&body));
        }
        assert!(wrapped(r#"{"Event":"s3:TestEvent"}"#).iter().all(|body| parse_events(body) == Ok(Events::default())));
        assert!(wrapped("plain text").iter().all(|body| parse_events(body).is_err()));
    }

    #[test]
    fn unrelated_message_does_not_fail_its_batch() {
        let bodies = [S3.replace("KEY", "base/a"), "plain text".to_owned(), S3.replace("KEY", "base/b")];
        let batch = json!({"Records": bodies.map(|body| json!({"body": body}))});
        assert_eq!(paths(batch.to_string().as_bytes()).expect("a valid batch"), ["/ns/a", "/ns/b"]);
    }

    #[test]
    fn envelopes_nest_only_to_a_limit() {
        let nested = |levels| (0..levels).fold(EVENT_BRIDGE.to_owned(), |inner, _| ENVELOPES[0](&inner).to_string());
        assert!(parse_events(nested(DEPTH_MAX - 1).as_bytes()).is_ok());
        assert!(parse_events(nested(DEPTH_MAX).as_bytes()).is_err());
    }

    #[test]
    fn a_subscription_request_is_reported() {
        let subscription = Some(Subscription { topic: "arn:t".into(), url: "https://sns.test/?a".into() });
        assert_eq!(parse_events(CONFIRMATION.as_bytes()), Ok(Events { objects: Vec::new(), subscription }));
        assert_eq!(parse_events(CONFIRMATION.replace("Subscription", "Unsubscribe").as_bytes()), Ok(Events::default()));
    }

    #[test]
    fn fuzz_store_events() {
        let events = [S3, EVENT_BRIDGE, COS, CONFIRMATION].map(|format| format.replace("KEY", "base/a%2Fb"));
        let seeds = [wrapped(&events[0]), events.map(String::into_bytes).to_vec()].concat();
        testkit::fuzz::fuzz("store_events", &seeds, |body| {
            assert!(paths(body).unwrap_or_default().iter().all(|path| path == "/ns" || path.starts_with("/ns/")));
        });
    }
}
