//! Obtains a key from the `credential_process` of an AWS profile.
//!
//! The command comes only from the files that this process's environment names. A mount can select a profile in them,
//! but can supply neither a command nor a file.

use super::PROCESS;
use super::aws_config::AwsConfig;
use super::chain::SigningKey;
use reqsign_aws_v4::Credential;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, ProvideCredential, Result};
use serde::Deserialize;
use std::io;
use std::process::{Output, Stdio};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

const OUTPUT_BYTES_MAX: u64 = 1 << 20;
const MESSAGE_CHARS_MAX: usize = 200;

/// The program of the selected profile.
#[derive(Debug)]
pub struct ProfileProcess;

impl ProvideCredential for ProfileProcess {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let config = AwsConfig::load(context).await?;
        key_of(&config, &config.profile_name()).await
    }
}

/// Runs the program of a profile, if it has one. Dropping the future kills the program.
pub async fn key_of(config: &AwsConfig, profile: &str) -> Result<Option<Credential>> {
    let Some(command) = config.profile(profile).and_then(|section| section.get(PROCESS)) else { return Ok(None) };
    let failed = |reason: &str| Error::config_invalid(format!("the program of the AWS profile {profile:?} {reason}"));
    // Errors leave out the arguments, which may be secret.
    let words = shlex::split(command).ok_or_else(|| failed("has an unclosed quotation mark"))?;
    let (program, arguments) = words.split_first().ok_or_else(|| failed("is missing"))?;
    let output =
        run(program, arguments).await.map_err(|error| failed(&format!("cannot be run: {program}: {error}")))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let last_line = errors.trim().lines().next_back().unwrap_or("no message");
        let message: String = last_line.chars().take(MESSAGE_CHARS_MAX).collect();
        return Err(failed(&format!("failed ({}): {message:?}", output.status)));
    }
    parse(&output.stdout).map(Some).map_err(failed)
}

async fn run(program: &str, arguments: &[String]) -> io::Result<Output> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    let stdout = read_bounded(child.stdout.take().expect("the output is piped"));
    let stderr = read_bounded(child.stderr.take().expect("the errors are piped"));
    let (stdout, stderr) = tokio::try_join!(stdout, stderr)?;
    Ok(Output { status: child.wait().await?, stdout, stderr })
}

async fn read_bounded(pipe: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    version: u32,
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<String>,
}

/// Parses a program's output. The error never quotes it.
fn parse(output: &[u8]) -> std::result::Result<Credential, &'static str> {
    let document = serde_json::from_slice::<Document>(output).ok().filter(|document| document.version == 1);
    let document = document.ok_or("must print JSON with Version 1, AccessKeyId and SecretAccessKey")?;
    let expiry = document.expiration.map(|text| text.parse::<Timestamp>()).transpose();
    let key = Credential {
        access_key_id: document.access_key_id,
        secret_access_key: document.secret_access_key,
        session_token: document.session_token.filter(|token| !token.is_empty()),
        expires_in: expiry.map_err(|_| "must print an Expiration such as 2030-01-31T12:00:00Z")?,
    };
    // The chain would skip an empty key, and go on to another identity.
    if key.is_empty() { Err("printed an empty key") } else { Ok(key) }
}
