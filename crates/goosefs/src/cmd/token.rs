//! `goosefs token`

use super::cert::{files, parse_lifetime, time};
use super::{CommandResult, with_client};
use crate::output;
use crate::settings::Settings;
use anyhow::ensure;
use client::{CallerIdentity, FileSystem, TokenInfo};
use serde_json::{Value, json};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const TOKEN_PREFIX: &str = "gfs1.";

#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Create a token and print it; it cannot be shown again
    #[command(after_help = "Example:\n  goosefs token create --user ann --lifetime 90d --out ann.token\n\n\
                            A client reads it from goosefs.security.token.file or GOOSEFS_SECURITY_TOKEN.")]
    Create(CreateArgs),
    /// List tokens, without their secrets
    #[command(after_help = "Example:\n  goosefs token ls --user ann")]
    Ls {
        /// Owner of the tokens (default: you, or everyone for a superuser)
        #[arg(long)]
        user: Option<String>,
        /// Include tokens that expired or were revoked recently
        #[arg(long)]
        all: bool,
        /// Print one JSON document per line
        #[arg(long)]
        json: bool,
    },
    /// Revoke a token, and the tokens that its holder created for themselves with it
    #[command(after_help = "Example:\n  goosefs token revoke 5f0c9a7e41d2b386")]
    Revoke {
        /// Id of the token, as shown by `token ls`
        id: String,
    },
    /// Show the user and the credential that the cluster sees for this client
    #[command(after_help = "Example:\n  goosefs token whoami")]
    Whoami {
        /// Print a JSON document
        #[arg(long)]
        json: bool,
    },
}

#[derive(clap::Args, Debug)]
struct CreateArgs {
    /// User that the token authenticates (default: you); only a superuser can name another user
    #[arg(long)]
    user: Option<String>,
    /// How long the token is valid; at most 365d, or 3650d if a superuser creates it
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = parse_lifetime)]
    lifetime: Duration,
    /// Write the token to this private file instead; replaces an earlier token in it
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Print a JSON document
    #[arg(long)]
    json: bool,
}

pub fn run(args: Args, settings: Settings) -> CommandResult {
    with_client(settings, async |context| {
        let fs = context.connect().await?;
        let text = match args.command {
            Command::Create(args) => create(&fs, &args).await?,
            Command::Ls { user, all, json } => {
                let mut tokens = fs.tokens(user.as_deref()).await?;
                tokens.retain(|token| all || !matches!(token.state.as_str(), "expired" | "revoked"));
                tokens.sort_by_key(|token| (token.user.clone(), token.created));
                if json {
                    tokens.iter().map(|token| document(token).to_string() + "\n").collect()
                } else {
                    table(tokens)
                }
            }
            Command::Revoke { id } => {
                ensure!(!id.starts_with(TOKEN_PREFIX), "pass only the token's id, which is its third part");
                fs.revoke_token(&id).await?;
                format!("Token {id} revoked\n")
            }
            Command::Whoami { json } => describe_identity(fs.identity().await?, json),
        };
        crate::streams::stdout().write_all(text.as_bytes())?;
        Ok(ExitCode::SUCCESS)
    })
}

async fn create(fs: &FileSystem, args: &CreateArgs) -> anyhow::Result<String> {
    if let Some(path) = args.out.as_deref().filter(|path| path.exists()) {
        let old = files::read(path)?;
        let is_token = old.split_whitespace().all(|word| word.starts_with(TOKEN_PREFIX));
        ensure!(is_token, "{} exists and does not hold a token; choose another file", path.display());
    }
    let (secret, token) = fs.create_token(args.user.as_deref(), args.lifetime).await?;
    if u128::from(token.expires.0.abs_diff(token.created.0)) < args.lifetime.as_millis() {
        eprintln!(
            "goosefs: the new token expires with the one that created it or, after a Kerberos login, within \
             goosefs.security.kerberos.token.lifetime.max: at {}",
            time(token.expires)
        );
    }
    let (secret, mut document) = (String::from_utf8_lossy(secret.expose()), document(&token));
    let text = if let Some(path) = &args.out {
        if let Err(error) = files::replace(path, format!("{secret}\n").as_bytes(), files::PRIVATE) {
            // No one has the secret, so a failure to revoke it does no harm.
            let _ = fs.revoke_token(&token.id).await;
            return Err(error);
        }
        format!(
            "Wrote token {} of {} to {}; it expires at {}",
            token.id,
            token.user,
            path.display(),
            time(token.expires)
        )
    } else {
        document["token"] = json!(secret);
        secret.into_owned()
    };
    Ok(if args.json { format!("{document}\n") } else { text + "\n" })
}

fn kind(token: &TokenInfo) -> &'static str {
    if token.renewer.is_some() { "delegation" } else { "ordinary" }
}

fn document(token: &TokenInfo) -> Value {
    json!({
        "id": token.id,
        "user": token.user,
        "kind": kind(token),
        "state": token.state,
        "creator": token.creator,
        "renewer": token.renewer,
        "creationTimeMs": token.created.0,
        "expiryTimeMs": token.expires.0,
    })
}

fn table(tokens: Vec<TokenInfo>) -> String {
    let mut rows =
        vec![["id", "user", "kind", "state", "creator", "creationTime", "expiryTime"].map(str::to_owned).to_vec()];
    for token in tokens {
        let kind = kind(&token).to_owned();
        rows.push(vec![
            token.id,
            token.user,
            kind,
            token.state,
            token.creator,
            time(token.created),
            time(token.expires),
        ]);
    }
    output::columns(&rows)
}

fn describe_identity(identity: CallerIdentity, json: bool) -> String {
    let CallerIdentity { user, groups, is_superuser, role, credential, expires, .. } = identity;
    if json {
        let document = json!({
            "user": user,
            "groups": groups,
            "superuser": is_superuser,
            "role": role,
            "credential": credential,
            "expiryTimeMs": expires.map(|time| time.0),
        });
        return format!("{document}\n");
    }
    let rows = [
        ("user", Some(user)),
        ("groups", Some(groups.join(", "))),
        ("superuser", Some(is_superuser.to_string())),
        ("credential", credential.or_else(|| Some("none: the name is not verified".to_owned()))),
        ("role", role),
        ("expires", expires.map(time)),
    ];
    output::columns(
        &rows.into_iter().filter_map(|(label, text)| Some(vec![label.to_owned(), text?])).collect::<Vec<_>>(),
    )
}
