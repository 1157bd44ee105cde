//! Reduces all spellings of an object store's endpoint to one value.
//!
//! The namespace compares these values when it applies log entries, so a change of the rules needs a feature level.

const PROPERTIES: [&str; 5] = [
    "goosefs.underfs.s3.endpoint",
    "fs.s3a.endpoint",
    "fs.cosn.bucket.endpoint_suffix",
    "fs.cosn.userinfo.endpoint_suffix",
    "fs.oss.endpoint",
];
const TENCENT: &str = "myqcloud.com";
const ALIBABA: &str = "aliyuncs.com";
const PROVIDERS: [Provider; 5] = [
    Provider { service: "s3", domain: "amazonaws.com", identity: "amazonaws.com" },
    Provider { service: "s3", domain: "amazonaws.com.cn", identity: "amazonaws.com.cn" },
    Provider { service: "cos", domain: TENCENT, identity: TENCENT },
    Provider { service: "cos", domain: "tencentcos.cn", identity: TENCENT },
    Provider { service: "oss", domain: ALIBABA, identity: ALIBABA },
];

/// Equal values serve the same buckets.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Endpoint(String);

/// The regional, private and dual-stack hosts of a service, which all serve the same buckets.
struct Provider {
    /// A label of each host is this word, or begins with it and a hyphen.
    service: &'static str,
    domain: &'static str,
    identity: &'static str,
}

impl Endpoint {
    /// Takes a URL, with or without its scheme.
    pub fn parse(url: &str) -> Endpoint {
        let address = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
        let (authority, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        let authority = authority.to_ascii_lowercase();
        let authority = [":80", ":443"].iter().find_map(|port| authority.strip_suffix(port)).unwrap_or(&authority);
        if let Some(provider) = PROVIDERS.iter().find(|provider| provider.has_host(authority)) {
            return Endpoint(provider.identity.to_owned());
        }
        match authority.strip_prefix("localhost").filter(|port| port.is_empty() || port.starts_with(':')) {
            Some(port) => Endpoint(format!("127.0.0.1{port}{path}")),
            None => Endpoint(format!("{authority}{path}")),
        }
    }

    /// Returns the endpoint in a namespace's properties, which `property` looks up by name.
    pub fn recorded<'a>(property: impl Fn(&str) -> Option<&'a String>) -> Option<Endpoint> {
        let mut urls = PROPERTIES.into_iter().filter_map(property);
        urls.find(|url| !url.is_empty()).map(|url| Endpoint::parse(url))
    }

    /// Returns the endpoint of a scheme that belongs to one provider.
    pub fn of_provider(scheme: &str) -> Option<Endpoint> {
        match scheme {
            "cosn" => Some(Endpoint(TENCENT.to_owned())),
            "oss" => Some(Endpoint(ALIBABA.to_owned())),
            _ => None,
        }
    }
}

impl Provider {
    fn has_host(&self, host: &str) -> bool {
        let labels = host.strip_suffix(self.domain).and_then(|labels| labels.strip_suffix('.'));
        // `REGION.oss-dls.aliyuncs.com` serves another file system.
        let is_service = |label: &str| label != "oss-dls" && label.split('-').next() == Some(self.service);
        labels.is_some_and(|labels| labels.split('.').any(is_service))
    }
}
