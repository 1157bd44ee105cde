//! `goosefs fs grant`

use super::attributes::parse_owner;
use crate::cmd::place::{self, Operand, Place};
use crate::cmd::{CommandResult, Context, account_names};
use client::Team;
use std::process::ExitCode;
use ufs::StoreUri;

#[derive(clap::Args, Debug)]
#[command(after_help = "Creates the directory if it is missing, and replaces the rights of everything in it. \
                        Needs a superuser.\n\n\
                        Example:\n  goosefs fs grant alice:risk /lake/risk --reader group:audit")]
pub struct Args {
    /// The new owner, and the group that may read and write
    #[arg(value_name = "OWNER:GROUP", value_parser = parse_team)]
    team: Team,
    #[arg(value_name = "PATH", value_parser = place::explicit)]
    path: Place,
    /// Also let user:NAME or group:NAME read; can be repeated
    #[arg(long = "reader", value_name = "READER", value_parser = parse_reader)]
    readers: Vec<Reader>,
}

#[derive(Clone, Debug)]
enum Reader {
    User(String),
    Group(String),
}

fn parse_team(text: &str) -> Result<Team, String> {
    let (owner, group) = parse_owner(text)?;
    Ok(Team::new(&owner, &group.ok_or("expected owner:group")?))
}

fn parse_reader(text: &str) -> Result<Reader, String> {
    match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
        Some(("user", name)) => Ok(Reader::User(account_names::unescape(name))),
        Some(("group", name)) => Ok(Reader::Group(account_names::unescape(name))),
        _ => Err("expected user:NAME or group:NAME".into()),
    }
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let mut team = args.team.clone();
    for reader in &args.readers {
        match reader {
            Reader::User(name) => team.reader_users.push(name.clone()),
            Reader::Group(name) => team.reader_groups.push(name.clone()),
        }
    }
    // A grant creates its directory, and replaces too much to be applied to a pattern.
    let Operand { fs, path: operand } = args.path.connect(context).await?;
    let path = &operand.path;
    let closed = fs.grant(path, team).await?;
    let Team { owner, group, .. } = &args.team;
    println!("Granted {path} to {owner}:{group}");
    let program = place::program();
    let store = StoreUri::parse(&fs.status(path).await?.ufs_path);
    if store.is_ok_and(|store| store.scheme.has_modes()) {
        eprintln!(
            "The store of {path} has its own owners and modes, which still apply to the files in it. \
             Change them with `{program} fs chown -R` and `{program} fs chmod -R`."
        );
    }
    let entry = types::shell_word(format!("group:{}:--x", account_names::escape(group)));
    for ancestor in closed {
        eprintln!(
            "The team and its readers also need to traverse {ancestor}. Admit each of them, as in: \
             {program} fs setfacl -m {entry} {}",
            types::shell_word(ancestor.as_str())
        );
    }
    Ok(ExitCode::SUCCESS)
}
