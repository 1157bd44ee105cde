//! `goosefs s3key`

use super::{CommandResult, Context};
use crate::output;
use client::{AccessKey, AccessKeySecret};
use jiff::tz::TimeZone;
use serde_json::json;
use std::io::Write;
use std::process::ExitCode;
use types::UnixMs;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Create an access key and print its secret, which cannot be shown again
    #[command(
        after_help = "Example:\n  goosefs s3key create ann --json\n\nOn a secured cluster, a key cannot belong to a superuser."
    )]
    Create {
        /// User whose permissions the key has (default: you); only a superuser can name another user
        user: Option<String>,
        /// Print a JSON document
        #[arg(long)]
        json: bool,
    },
    /// List access keys, without their secrets
    #[command(after_help = "Example:\n  goosefs s3key ls ann")]
    Ls {
        /// Owner of the keys (default: you, or everyone for a superuser)
        user: Option<String>,
        /// Print one JSON document per line
        #[arg(long)]
        json: bool,
    },
    /// Revoke an access key; gateways refuse it within five seconds
    #[command(after_help = "Example:\n  goosefs s3key revoke GFSK4XQ7M2ZP6TBW3HNA")]
    Revoke {
        /// Id of the key, as shown by `s3key ls`
        access_key_id: String,
    },
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        let fs = context.connect().await?;
        let text = match self {
            Command::Create { user, json } => {
                let user = match user {
                    Some(user) => user,
                    None => fs.identity().await?.user,
                };
                describe_new(&fs.create_access_key(&user).await?, json)
            }
            Command::Ls { user, json } => describe_all(fs.access_keys(user.as_deref()).await?, json),
            Command::Revoke { access_key_id } => {
                fs.revoke_access_key(&access_key_id).await?;
                format!("Access key {access_key_id} revoked\n")
            }
        };
        crate::streams::stdout().write_all(text.as_bytes())?;
        Ok(ExitCode::SUCCESS)
    }
}

fn describe_new(key: &AccessKeySecret, json: bool) -> String {
    let (id, secret) = (&key.id, String::from_utf8_lossy(key.secret.expose()));
    if json {
        format!("{}\n", json!({ "accessKeyId": id, "secretAccessKey": secret, "user": key.user }))
    } else {
        format!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}\n")
    }
}

fn describe_all(mut keys: Vec<AccessKey>, json: bool) -> String {
    keys.sort_by(|a, b| (&a.user, a.created_unix_ms).cmp(&(&b.user, b.created_unix_ms)));
    if json {
        let document =
            |key: AccessKey| json!({ "accessKeyId": key.id, "user": key.user, "creationTimeMs": key.created_unix_ms });
        return keys.into_iter().map(|key| document(key).to_string() + "\n").collect();
    }
    let zone = TimeZone::system();
    let mut rows = vec![["accessKeyId", "user", "creationTime"].map(str::to_owned).to_vec()];
    rows.extend(keys.into_iter().map(|key| vec![key.id, key.user, output::time(UnixMs(key.created_unix_ms), &zone)]));
    output::columns(&rows)
}
