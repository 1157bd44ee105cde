//! `goosefs fs getfacl`

use super::operands;
use super::unreadable::Unreadable;
use super::walk;
use crate::cmd::place::{Operands, Place};
use crate::cmd::{CommandResult, Context, PathArg};
use client::FileStatus;
use futures::TryStreamExt;
use serde_json::json;
use std::io::Write;
use std::pin::pin;
use types::{Acl, AclEntry, AclScope, AclTag, Right};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs fs getfacl /data/f\n\nPrints:\n  # file: /data/f\n  # owner: alice\n  # group: staff\n  user::rw-\n  user:bob:rw-\n  group::r--\n  mask::rw-\n  other::---"
)]
pub struct Args {
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<Place>,
    /// Also show everything below a directory
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Print one JSON document per line
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operands { fs, paths, .. } = operands::existing(&args.paths, context).await?;
    let unreadable = Unreadable::default();
    let format = if args.json { format_json } else { format_text };
    for PathArg { path, .. } in &paths {
        let Some((status, acl)) = unreadable.tolerate(fs.status_with_acl(path, None).await)? else { continue };
        writeln!(crate::streams::stdout(), "{}", format(&status, &acl))?;
        if args.recursive && status.folder {
            let mut entries = pin!(unreadable.skip(walk::with_acls(&fs, status.path, None, walk::OnVanished::Skip)));
            while let Some((status, acl)) = entries.try_next().await? {
                writeln!(crate::streams::stdout(), "{}", format(&status, &acl))?;
            }
        }
    }
    Ok(unreadable.exit_code())
}

/// Formats the ACLs like Linux's `getfacl`.
fn format_text(status: &FileStatus, acl: &Acl) -> String {
    let mut out = format_line!("# file: {}", status.path);
    out.push_str(&format_line!("# owner: {}", status.owner));
    out.push_str(&format_line!("# group: {}", status.group));
    if status.mode.bits() > 0o777 {
        let flag = |bit: u16, letter: char| if status.mode.bits() & bit == 0 { '-' } else { letter };
        out.push_str(&format!("# flags: {}{}{}\n", flag(0o4000, 's'), flag(0o2000, 's'), flag(0o1000, 't')));
    }
    for scope in [AclScope::Access, AclScope::Default] {
        let entries = acl.entries(scope, status.mode);
        let mask = entries.iter().find(|entry| entry.tag == AclTag::Mask).map(|mask| mask.right);
        for entry in &entries {
            out.push_str(&entry.to_string());
            if let Some(mask) = mask.filter(|mask| entry.tag.is_masked() && !mask.contains(entry.right)) {
                out.push_str("\t#effective:");
                out.push_str(Right::truncate(entry.right.bits() & mask.bits()).letters());
            }
            out.push('\n');
        }
    }
    out
}

fn format_json(status: &FileStatus, acl: &Acl) -> String {
    let entries = |scope| acl.entries(scope, status.mode).iter().map(AclEntry::to_string).collect::<Vec<_>>();
    let document = json!({
        "path": status.path.as_str(),
        "owner": status.owner,
        "group": status.group,
        "mode": format!("{:03o}", status.mode.bits()),
        "acl": entries(AclScope::Access),
        "defaultAcl": entries(AclScope::Default),
    });
    document.to_string()
}
