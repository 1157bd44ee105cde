//! A client for one namespace of an Iceberg REST catalog.

mod http;

use crate::partition::unescape;
use crate::storage::blocking;
use crate::table::Format;
use crate::{CatalogConfig, Error, Result, Table, is_secret};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;

const PLAIN_OPTIONS: [&str; 7] =
    ["warehouse", "prefix", "namespace-separator", "oauth2-server-uri", "scope", "audience", "resource"];
const PAGES_MAX: usize = 1_000;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-');
/// Separates the levels of a namespace in a URL, by default.
const LEVEL_SEPARATOR: &str = "\u{1f}";

/// Holds the last OAuth token. Clones share it, so they must be used with the same address and options.
#[derive(Clone, Default)]
pub struct AccessToken(Arc<Mutex<Option<String>>>);

pub(crate) struct RestCatalog {
    client: Client,
    options: BTreeMap<String, String>,
    tables_url: String,
    /// The configured address. The client secret never goes to one that the catalog names.
    address: String,
    access_token: AccessToken,
}

#[derive(Deserialize)]
struct Token {
    access_token: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServerConfig {
    defaults: Properties,
    overrides: Properties,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Properties {
    uri: Option<String>,
    namespace_separator: Option<String>,
    prefix: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct TablePage {
    #[serde(default)]
    identifiers: Vec<Identifier>,
    next_page_token: Option<String>,
}

#[derive(Deserialize)]
struct Identifier {
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct LoadedTable {
    metadata_location: String,
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    location: String,
}

impl RestCatalog {
    pub(crate) async fn open(config: CatalogConfig) -> Result<RestCatalog> {
        check(&config)?;
        let is_plain = config.address.starts_with("http://");
        let mut catalog = RestCatalog {
            client: blocking(move || http::client(is_plain)).await?,
            options: config.options,
            tables_url: String::new(),
            address: config.address.trim_end_matches('/').to_owned(),
            access_token: config.access_token,
        };
        let query = catalog.options.get("warehouse").map(|name| format!("?warehouse={}", escape(name)));
        let url = format!("{}/v1/config{}", catalog.address, query.unwrap_or_default());
        let ServerConfig { defaults, overrides } = catalog.get(&url).await?;
        let address = overrides.uri.unwrap_or(config.address);
        if !is_plain && !address.starts_with("https://") {
            return Err(Error::failed("the catalog overrides its uri with one that does not use HTTPS"));
        }
        let mut base = format!("{}/v1", address.trim_end_matches('/'));
        let prefix = overrides.prefix.or(catalog.options.remove("prefix")).or(defaults.prefix);
        if let Some(prefix) = prefix.filter(|prefix| !prefix.is_empty()) {
            base = format!("{base}/{}", prefix.trim_matches('/'));
        }
        let configured = catalog.options.remove("namespace-separator");
        let separator = overrides.namespace_separator.or(configured).or(defaults.namespace_separator);
        let separator = unescape(separator.as_deref().unwrap_or(LEVEL_SEPARATOR));
        let namespace = escape(&config.database.replace('.', &separator));
        Ok(RestCatalog { tables_url: format!("{base}/namespaces/{namespace}/tables"), ..catalog })
    }

    pub(crate) async fn table_names(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut url = self.tables_url.clone();
        for _ in 0..PAGES_MAX {
            let page: TablePage = self.get(&url).await?;
            names.extend(page.identifiers.into_iter().map(|identifier| identifier.name));
            let Some(token) = page.next_page_token.filter(|token| !token.is_empty()) else { return Ok(names) };
            url = format!("{}?pageToken={}", self.tables_url, escape(&token));
        }
        Err(Error::failed(format!("the catalog's list of tables has more than {PAGES_MAX} pages")))
    }

    pub(crate) async fn table(&self, name: String) -> Result<Table> {
        // Even escaped, these would name another resource.
        if matches!(name.as_str(), "" | "." | "..") {
            return Err(Error::invalid(format!("{name:?} is not a table name")));
        }
        let url = format!("{}/{}", self.tables_url, escape(&name));
        let table: LoadedTable = self.get(&url).await?;
        Ok(Table::new(&table.metadata.location, Format::Iceberg { metadata_file: table.metadata_location }))
    }

    async fn get<T: DeserializeOwned + Send + 'static>(&self, url: &str) -> Result<T> {
        let mut token = self.token(None).await?;
        let mut response = http::send(|| self.request(url, token.as_deref())).await?;
        // Catalogs report an expired token with various statuses.
        let has_accepted = response.status.is_success()
            || matches!(response.status, StatusCode::NOT_FOUND | StatusCode::TOO_MANY_REQUESTS);
        if !has_accepted && self.options.contains_key("credential") {
            token = self.token(token).await?;
            response = http::send(|| self.request(url, token.as_deref())).await?;
        }
        let mut secrets = self.secrets();
        secrets.extend(token);
        response.decode(&secrets).await
    }

    /// Returns the bearer token. With a credential, obtains a new one if there is none or the last one was `refused`.
    async fn token(&self, refused: Option<String>) -> Result<Option<String>> {
        let Some(credential) = self.options.get("credential") else { return Ok(self.options.get("token").cloned()) };
        let last = self.access_token.0.lock().await.clone();
        if last.is_some() && last != refused {
            return Ok(last);
        }
        let obtain = async { http::send(|| self.token_request(credential)).await?.decode(&self.secrets()).await };
        let token: Token = obtain.await.map_err(|error| error.context("cannot obtain an OAuth token"))?;
        *self.access_token.0.lock().await = Some(token.access_token.clone());
        Ok(Some(token.access_token))
    }

    fn secrets(&self) -> Vec<String> {
        self.options.iter().filter(|(option, _)| is_secret(option)).map(|(_, value)| value.clone()).collect()
    }

    /// Returns the request of OAuth's client credentials flow.
    fn token_request(&self, credential: &str) -> RequestBuilder {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "client_credentials");
        form.append_pair("scope", self.options.get("scope").map_or("catalog", String::as_str));
        form.extend_pairs(["audience", "resource"].into_iter().filter_map(|name| self.options.get_key_value(name)));
        match credential.split_once(':') {
            Some((id, secret)) => form.append_pair("client_id", id).append_pair("client_secret", secret),
            None => form.append_pair("client_secret", credential),
        };
        let request = match self.options.get("oauth2-server-uri") {
            Some(url) => self.client.post(url),
            None => self.with_headers(self.client.post(format!("{}/v1/oauth/tokens", self.address))),
        };
        request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form.finish())
    }

    fn request(&self, url: &str, token: Option<&str>) -> RequestBuilder {
        let request = self.with_headers(self.client.get(url));
        match token {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }

    fn with_headers(&self, mut request: RequestBuilder) -> RequestBuilder {
        for (option, value) in &self.options {
            if let Some(name) = option.strip_prefix("header.") {
                request = request.header(name, value.as_bytes());
            }
        }
        request
    }
}

fn check(config: &CatalogConfig) -> Result<()> {
    let address = &config.address;
    if !address.starts_with("http://") && !address.starts_with("https://") {
        return Err(Error::invalid(format!("{address:?} is not a REST catalog's address such as https://host:8181")));
    }
    match config.options.keys().find(|key| !is_secret(key) && !PLAIN_OPTIONS.contains(&key.as_str())) {
        Some(unknown) => Err(Error::invalid(format!(
            "{unknown} is not an option of a REST catalog; use {}, token, credential or header.NAME",
            PLAIN_OPTIONS.join(", ")
        ))),
        None => Ok(()),
    }
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
