//! Chooses the proxy for a request, by the rules of boto3.

use crate::object::options::Proxy;
use crate::object::s3::host_of;
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::Url;
use std::sync::Once;

/// The credential service of ECS, which a relative URI names.
const CONTAINER_SERVICE_HOST: &str = "169.254.170.2";

/// The proxies of one store's client.
pub struct Proxies {
    container_service: Option<Url>,
    source: Source,
}

enum Source {
    Store { proxy: Url, bucket_host: Option<String> },
    Variables { http: Option<String>, https: Option<String>, exceptions: Box<Exceptions> },
}

impl Proxies {
    /// Reads the variables for the client of the bucket at `bucket_url`. A store's `own` proxy replaces them.
    pub fn new(bucket_url: &str, own: Option<&Proxy>) -> Proxies {
        let source = match own {
            Some(Proxy(proxy)) => Source::Store { proxy: proxy.clone(), bucket_host: host_of(bucket_url) },
            None => Source::Variables {
                http: variable("http_proxy").or_else(general_proxy),
                https: variable("https_proxy").or_else(general_proxy),
                exceptions: Box::new(Exceptions::new(variable("no_proxy").unwrap_or_default())),
            },
        };
        let container_service = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").and_then(|url| Url::parse(&url).ok());
        Proxies { container_service, source }
    }

    /// Returns the URL of the proxy for `url`. It may contain a password, and may lack its scheme.
    pub fn choose(&self, url: &Url) -> Option<&str> {
        // The service is on this host, and its requests carry the container's token.
        if url.host_str() == Some(CONTAINER_SERVICE_HOST)
            || self.container_service.as_ref().is_some_and(|service| service.origin() == url.origin())
        {
            return None;
        }
        let is_tls = url.scheme() == "https";
        match &self.source {
            // Requests to an instance's metadata service must not go through the proxy.
            Source::Store { proxy, bucket_host } => {
                (is_tls || url.host_str() == bucket_host.as_deref()).then_some(proxy.as_str())
            }
            Source::Variables { http, https, exceptions } => {
                let proxy = if is_tls { https } else { http };
                proxy.as_deref().filter(|_| !exceptions.contain(url))
            }
        }
    }
}

/// Returns the host and port of a proxy's URL, without its credential.
pub fn address_of(proxy: &str) -> &str {
    let separator = proxy.rsplit_once('@').or_else(|| proxy.split_once("://"));
    separator.map_or(proxy, |(_, address)| address).trim_end_matches('/')
}

/// Returns `all_proxy` if it is an HTTP proxy. boto3 ignores the variable, so it often names a SOCKS proxy that is meant
/// for other programs.
fn general_proxy() -> Option<String> {
    static WARNING: Once = Once::new();
    let proxy = variable("all_proxy")?;
    let scheme = proxy.split_once("://").map_or("http", |(scheme, _)| scheme);
    if matches!(scheme.to_ascii_lowercase().as_str(), "http" | "https") {
        return Some(proxy);
    }
    WARNING.call_once(|| {
        tracing::warn!(proxy = address_of(&proxy), "ignoring ALL_PROXY, because stores can use only an HTTP proxy");
    });
    None
}

/// The entries of `no_proxy`. reqwest applies none of them to a custom rule.
struct Exceptions {
    text: String,
    /// Intercepts all hosts but those that match a name or a network. Its proxy is never contacted.
    hosts: Matcher,
}

impl Exceptions {
    fn new(text: String) -> Exceptions {
        Exceptions { hosts: Matcher::builder().all("http://localhost").no(text.as_str()).build_lossy(), text }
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
    fn the_address_of_a_proxy_has_no_credential() {
        for proxy in ["proxy:3128", "http://proxy:3128/", "ann:secret@proxy:3128", "http://ann:se/c@ret@proxy:3128"] {
            assert_eq!(address_of(proxy), "proxy:3128");
        }
    }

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
