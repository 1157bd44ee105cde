//! Reduces all spellings of an object store's endpoint to one value.
//!
//! The namespace calls [`Endpoint::recorded_loosely`] when it applies log entries. A change to its results, also through
//! the tables here, needs a feature level.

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
/// The labels, other than a region, that may stand between the name of a service and its domain.
const QUALIFIERS: [&str; 4] = ["accelerate", "dualstack", "privatelink", "vpce"];
/// Hosts with this label serve another file system.
const OSS_HDFS: &str = "oss-dls";

/// Equal values serve the same buckets.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Endpoint(String);

/// The regional, private and dual-stack hosts of a service, which all serve the same buckets.
struct Provider {
    /// The word by which the hosts name the service.
    service: &'static str,
    domain: &'static str,
    identity: &'static str,
}

impl Endpoint {
    /// Takes a URL, with or without its scheme.
    pub fn parse(url: &str) -> Endpoint {
        Endpoint::parse_with(url, Provider::has_host)
    }

    fn parse_with(url: &str, has_host: fn(&Provider, &str) -> bool) -> Endpoint {
        let address = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
        let (authority, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        let authority = authority.to_ascii_lowercase();
        let authority = [":80", ":443"].iter().find_map(|port| authority.strip_suffix(port)).unwrap_or(&authority);
        if let Some(provider) = PROVIDERS.iter().find(|provider| has_host(provider, authority)) {
            return Endpoint(provider.identity.to_owned());
        }
        match authority.strip_prefix("localhost").filter(|port| port.is_empty() || port.starts_with(':')) {
            Some(port) => Endpoint(format!("127.0.0.1{port}{path}")),
            None => Endpoint(format!("{authority}{path}")),
        }
    }

    /// Returns the endpoint in a namespace's properties, which `property` looks up by name.
    pub fn recorded<'a>(property: impl Fn(&str) -> Option<&'a String>) -> Option<Endpoint> {
        recorded_url(property).map(Endpoint::parse)
    }

    /// Like [`Endpoint::recorded`], but also takes a host for a provider's if it only resembles one. Equal values may
    /// therefore be different stores. That is safe for refusing an overlap, but not for trusting a store.
    pub fn recorded_loosely<'a>(property: impl Fn(&str) -> Option<&'a String>) -> Option<Endpoint> {
        recorded_url(property).map(|url| Endpoint::parse_with(url, Provider::resembles_host))
    }

    /// Returns `s3`, `cos` or `oss` if this is the object service of Amazon, Tencent or Alibaba itself.
    pub fn service(&self) -> Option<&'static str> {
        PROVIDERS.iter().find(|provider| provider.identity == self.0).map(|provider| provider.service)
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
    /// Load balancers and instances have names in the same domain, whose first labels their owner chooses. So only the
    /// last label that is neither a region nor a qualifier counts.
    fn has_host(&self, host: &str) -> bool {
        let name = self.labels(host).rfind(|label| !is_region(label) && !QUALIFIERS.contains(label));
        // Amazon serves directory buckets at `s3express-ZONE`.
        let is_service = |word: &str| word.trim_end_matches("express") == self.service;
        name.is_some_and(|name| name != OSS_HDFS && name.split('-').any(is_service))
    }

    fn resembles_host(&self, host: &str) -> bool {
        self.labels(host).any(|label| label != OSS_HDFS && label.split('-').next() == Some(self.service))
    }

    /// Returns the labels before the provider's domain. A host in another domain has none.
    fn labels<'a>(&self, host: &'a str) -> impl DoubleEndedIterator<Item = &'a str> + use<'a> {
        let labels = host.strip_suffix(self.domain).and_then(|labels| labels.strip_suffix('.'));
        labels.into_iter().flat_map(|labels| labels.split('.'))
    }
}

/// The name of a region begins with two letters and a hyphen, as in `us-east-1` and `ap-beijing`.
fn is_region(label: &str) -> bool {
    matches!(label.as_bytes(), [b'a'..=b'z', b'a'..=b'z', b'-', ..])
}

fn recorded_url<'a>(property: impl Fn(&str) -> Option<&'a String>) -> Option<&'a str> {
    PROPERTIES.into_iter().filter_map(property).map(String::as_str).find(|url| !url.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_of_a_service_is_recognised() {
        for (host, service) in [
            ("s3.amazonaws.com", "s3"),
            ("s3-external-1.amazonaws.com", "s3"),
            ("b.s3.eu-west-1.amazonaws.com", "s3"),
            ("b.s3-us-west-2.amazonaws.com", "s3"),
            ("b.s3.cn-north-1.amazonaws.com.cn", "s3"),
            ("b.s3-accelerate.dualstack.amazonaws.com", "s3"),
            ("b.s3-fips.dualstack.us-gov-east-1.amazonaws.com", "s3"),
            ("b.s3express-use1-az4.us-east-1.amazonaws.com", "s3"),
            ("bucket.vpce-1a2b-3c4d.s3.us-east-1.vpce.amazonaws.com", "s3"),
            ("cos.myqcloud.com", "cos"),
            ("cos.accelerate.myqcloud.com", "cos"),
            ("b-125.cos.ap-shanghai-fsi.myqcloud.com", "cos"),
            ("cos-internal.ap-beijing.tencentcos.cn", "cos"),
            ("oss-cn-hangzhou-internal.aliyuncs.com", "oss"),
            ("s3.oss-cn-hangzhou.aliyuncs.com", "oss"),
            ("vpc100-oss-cn-hangzhou.aliyuncs.com", "oss"),
            ("cn-hangzhou.oss.aliyuncs.com", "oss"),
            ("ep-1a2b.oss.cn-hangzhou.privatelink.aliyuncs.com", "oss"),
        ] {
            assert_eq!(Endpoint::parse(host).service(), Some(service), "{host}");
        }
    }

    #[test]
    fn another_server_in_a_providers_domain_is_not_the_providers_service() {
        for host in [
            "s3-front-123.us-east-1.elb.amazonaws.com",
            "s3-front-123.elb.us-east-1.amazonaws.com",
            "s3-front-123.cn-north-1.elb.amazonaws.com.cn",
            "s3.ec2-192-0-2-1.compute-1.amazonaws.com",
            "ec2-192-0-2-1.eu-west-1.compute.amazonaws.com",
            "s3.vpce-1a2b-3c41.vpce-svc-0123.us-east-1.vpce.amazonaws.com",
            "s3.amazonaws.com.example.org",
            "cos-logs-125.file.myqcloud.com",
            "nlb-1a2b.cn-hangzhou.nlb.aliyuncs.com",
            "oss-logs.cn-hangzhou.oss-dls.aliyuncs.com",
        ] {
            assert_eq!(Endpoint::parse(host), Endpoint(host.to_owned()));
            assert_eq!(Endpoint::parse(host).service(), None, "{host}");
        }
    }
}
