//! A client for one namespace of an Iceberg REST catalog.

use crate::storage::blocking;
use crate::table::Format;
use crate::{CatalogConfig, Error, METADATA_BYTES_MAX, Result, Table, is_secret};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;

const PLAIN_OPTIONS: [&str; 4] = ["warehouse", "prefix", "oauth2-server-uri", "scope"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const PAGES_MAX: usize = 1_000;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-');
/// Separates the levels of a namespace in a URL.
const LEVEL_SEPARATOR: &str = "\u{1f}";

pub(crate) struct RestCatalog {
    client: Client,
    options: BTreeMap<String, String>,
    tables_url: String,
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
struct Properties {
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
        let client = blocking(move || client(is_plain)).await?;
        let mut base = format!("{}/v1", config.address.trim_end_matches('/'));
        let mut catalog = RestCatalog { client, options: config.options, tables_url: String::new() };
        if let Some(request) = catalog.token_request(&base) {
            let token: Token = send(request).await.map_err(|error| error.context("cannot obtain an OAuth token"))?;
            catalog.options.insert("token".to_owned(), token.access_token);
        }
        let query = catalog.options.get("warehouse").map(|name| format!("?warehouse={}", escape(name)));
        let server: ServerConfig = send(catalog.get(format!("{base}/config{}", query.unwrap_or_default()))).await?;
        let prefix = server.overrides.prefix.or(catalog.options.remove("prefix")).or(server.defaults.prefix);
        if let Some(prefix) = prefix.filter(|prefix| !prefix.is_empty()) {
            base = format!("{base}/{}", prefix.trim_matches('/'));
        }
        let namespace = escape(&config.database.replace('.', LEVEL_SEPARATOR));
        Ok(RestCatalog { tables_url: format!("{base}/namespaces/{namespace}/tables"), ..catalog })
    }

    pub(crate) async fn table_names(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut url = self.tables_url.clone();
        for _ in 0..PAGES_MAX {
            let page: TablePage = send(self.get(url)).await?;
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
        let table: LoadedTable = send(self.get(url)).await?;
        Ok(Table::new(&table.metadata.location, Format::Iceberg { metadata_file: table.metadata_location }))
    }

    /// Returns the request of OAuth's client credentials flow, if a credential is configured.
    fn token_request(&self, base: &str) -> Option<RequestBuilder> {
        let credential = self.options.get("credential")?;
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "client_credentials");
        form.append_pair("scope", self.options.get("scope").map_or("catalog", String::as_str));
        match credential.split_once(':') {
            Some((id, secret)) => form.append_pair("client_id", id).append_pair("client_secret", secret),
            None => form.append_pair("client_secret", credential),
        };
        let request = match self.options.get("oauth2-server-uri") {
            Some(url) => self.client.post(url),
            None => self.with_headers(self.client.post(format!("{base}/oauth/tokens"))),
        };
        Some(request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form.finish()))
    }

    fn get(&self, url: String) -> RequestBuilder {
        let request = self.with_headers(self.client.get(url));
        match self.options.get("token") {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }

    fn with_headers(&self, mut request: RequestBuilder) -> RequestBuilder {
        for (option, value) in &self.options {
            if let Some(name) = option.strip_prefix("header.") {
                request = request.header(name, value);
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

fn client(is_plain: bool) -> Result<Client> {
    // Another component may have installed the provider.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // A redirect would take the credentials elsewhere.
    let builder = || {
        let builder = Client::builder().redirect(reqwest::redirect::Policy::none());
        builder.connect_timeout(CONNECT_TIMEOUT).timeout(REQUEST_TIMEOUT)
    };
    match builder().build() {
        // The host has no root certificates.
        Err(_) if is_plain => builder().tls_certs_only([]).build().map_err(unreachable_catalog),
        built => built.map_err(unreachable_catalog),
    }
}

async fn send<T: DeserializeOwned + Send + 'static>(request: RequestBuilder) -> Result<T> {
    let mut response = request.send().await.map_err(unreachable_catalog)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(unreachable_catalog)? {
        body.extend_from_slice(&chunk);
        if body.len() as u64 > METADATA_BYTES_MAX {
            return Err(Error::failed(format!("the catalog's response exceeds {METADATA_BYTES_MAX} bytes")));
        }
    }
    let status = response.status();
    if status.is_success() {
        let decoded = blocking(move || serde_json::from_slice::<T>(&body).map_err(Error::failed)).await;
        return decoded.map_err(|error| error.context("cannot decode the catalog's response"));
    }
    let document: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    // Other messages may quote the credential.
    let message = document["error"]["message"].as_str().filter(|_| status == reqwest::StatusCode::NOT_FOUND);
    let message = message.unwrap_or("check the catalog's log, and the attachment's address and credentials");
    Err(Error::failed(format!("the catalog responds with {status}: {message}")))
}

fn unreachable_catalog(error: reqwest::Error) -> Error {
    Error::failed(format!("cannot reach the catalog: {}", types::sentence(&error.without_url())))
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
