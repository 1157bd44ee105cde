//! Chooses the proxy for a request, by the rules of boto3.

use crate::object::options::Proxy;
use crate::object::s3::host_of;
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::Url;

/// The credential service of ECS, which a relative URI names.
const CONTAINER_SERVICE_HOST: &str = "169.254.170.2";

/// Returns the rule for the client of the bucket at `bucket_url`. A store's `own` proxy replaces the variables.
pub fn choose(bucket_url: &str, own: Option<&Proxy>) -> reqwest::Proxy {
    let container_service = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").and_then(|url| Url::parse(&url).ok());
    // The service is on this host, and its requests carry the container's token.
    let is_container_service = move |url: &Url| {
        url.host_str() == Some(CONTAINER_SERVICE_HOST)
            || container_service.as_ref().is_some_and(|service| service.origin() == url.origin())
    };
    if let Some(Proxy(proxy)) = own.cloned() {
        // Requests to an instance's metadata service must not go through the proxy.
        let host = host_of(bucket_url);
        return reqwest::Proxy::custom(move |url| {
            let is_remote = url.scheme() == "https" || url.host_str() == host.as_deref();
            (is_remote && !is_container_service(url)).then(|| proxy.clone())
        });
    }
    let http = variable("http_proxy").or_else(|| variable("all_proxy"));
    let https = variable("https_proxy").or_else(|| variable("all_proxy"));
    let exceptions = Exceptions::new(variable("no_proxy").unwrap_or_default());
    reqwest::Proxy::custom(move |url| {
        let proxy = if url.scheme() == "https" { &https } else { &http };
        proxy.clone().filter(|_| !is_container_service(url) && !exceptions.contain(url))
    })
}

/// The entries of `no_proxy`. reqwest applies none of them to a custom rule.
struct Exceptions {
    text: String,
    /// Intercepts all hosts but those that match a name or a network. Its proxy is never contacted.
    hosts: Matcher,
}

impl Exceptions {
    fn new(text: String) -> Exceptions {
        Exceptions { hosts: Matcher::builder().all("http://localhost").no(text.as_str()).build(), text }
    }

    fn contain(&self, url: &Url) -> bool {
        let port = url.port_or_known_default().unwrap_or_default();
        let address = format!(".{}:{port}", url.host_str().unwrap_or_default());
        let has_port = |entry: &str| address.ends_with(&format!(".{}", entry.trim_start_matches('.').to_lowercase()));
        self.text.split(',').map(str::trim).any(|entry| entry == "*" || has_port(entry))
            || url.as_str().parse().is_ok_and(|uri| self.hosts.intercept(&uri).is_none())
    }
}

/// Returns a variable that is not empty, in the given spelling or else in upper case.
fn variable(name: &str) -> Option<String> {
    let value = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    value(name).or_else(|| value(&name.to_uppercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exception_is_a_name_an_address_or_a_network_and_may_have_a_port() {
        let exceptions = Exceptions::new("127.0.0.1, .corp.test,10.0.0.0/8,minio:9000".to_owned());
        let contain = |url: &str| exceptions.contain(&Url::parse(url).expect("a URL"));
        for url in ["http://127.0.0.1:80", "https://s3.corp.test", "http://10.1.2.3:9000", "http://minio:9000"] {
            assert!(contain(url), "{url}");
        }
        for url in ["http://127.0.0.2", "https://notcorp.test", "http://minio:9001", "http://myminio:9000"] {
            assert!(!contain(url), "{url}");
        }
    }
}
