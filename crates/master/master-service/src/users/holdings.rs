//! Collects the credentials, jobs, rules, sessions and locks of one user.

use master_fs::FileSystem;
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{TokenId, TtlAction};
use prost::Message;
use proto::admin::UserHolding;
use rpc::security::format_time;
use std::time::Duration;
use types::InodeId;

/// Holdings beyond this size are only counted.
const LISTED_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub struct Holdings {
    pub listed: Vec<UserHolding>,
    pub omitted_count: u64,
    bytes: usize,
}

/// Cost: a scan of the records of all users.
pub async fn collect(fs: &FileSystem, user: &str) -> Result<Holdings, Error> {
    let mut holdings = Holdings::default();
    holdings.add_tokens(fs, user).await?;
    for key in fs.handle.read(meta::access_keys).await? {
        if key.user == user {
            holdings.add("access key", key.id, format!("created at {}", format_time(key.created)));
        }
    }
    for row in fs.handle.read(meta::job_table).await?.active {
        let job = fs.handle.read(|read| meta::job(read, row.id)).await?;
        if let Some(job) = job.filter(|job| job.submitter.user == user) {
            holdings.add("job", job.id.0.to_string(), job.first_path.to_string());
        }
    }
    for session in fs.handle.read(|read| meta::sessions_of(read, user)).await? {
        holdings.add("session", session.description, String::new());
    }
    holdings.add_ttl_rules(fs, user).await?;
    holdings.add_locks(fs, user).await?;
    Ok(holdings)
}

impl Holdings {
    fn add(&mut self, kind: &str, name: String, detail: String) {
        let holding = UserHolding { kind: kind.to_owned(), name, detail };
        self.bytes += holding.encoded_len();
        if self.bytes <= LISTED_BYTES_MAX {
            self.listed.push(holding);
        } else {
            self.omitted_count += 1;
        }
    }

    /// Includes the tokens that the user created for others, because the user has seen their secrets.
    async fn add_tokens(&mut self, fs: &FileSystem, user: &str) -> Result<(), Error> {
        let now = fs.shared().clock.unix();
        let mut next = Some(TokenId(0));
        while let Some(first) = next {
            let page = fs.handle.read(|read| meta::tokens(read, first, ENTRIES_PER_STEP)).await?;
            next = page.last().and_then(|token| token.id.0.checked_add(1)).map(TokenId);
            for token in page.iter().filter(|it| it.is_live(now) && (it.user == user || it.creator == user)) {
                let kind = if token.delegation.is_some() { "delegation token" } else { "token" };
                self.add(
                    kind,
                    token.id.to_string(),
                    format!("for {} until {}", token.user, format_time(token.expires)),
                );
            }
            yield_now().await;
        }
        Ok(())
    }

    async fn add_ttl_rules(&mut self, fs: &FileSystem, user: &str) -> Result<(), Error> {
        let mut last = Some(InodeId(0));
        while let Some(after) = last {
            let page = fs.handle.read(|read| meta::ttl_rules(read, after, ENTRIES_PER_STEP)).await?;
            last = page.last().map(|(inode, _)| *inode);
            for (inode, rule) in page {
                if rule.owner.user == user
                    && let Some(status) = fs.handle.read(|read| meta::by_inode(read, inode)).await?
                {
                    let action = match rule.ttl.action {
                        TtlAction::Free => "frees",
                        TtlAction::DeleteOnlyGoosefs => "deletes from GooseFS",
                        TtlAction::Delete => "deletes",
                    };
                    let lifetime = Duration::from_millis(rule.ttl.lifetime_ms);
                    self.add("TTL rule", status.spot.path.to_string(), format!("{action} after {lifetime:?}"));
                }
            }
            yield_now().await;
        }
        Ok(())
    }

    async fn add_locks(&mut self, fs: &FileSystem, user: &str) -> Result<(), Error> {
        let mut after = None;
        while let Some(file) = fs.next_locked_file(after).await? {
            after = Some(file.inode);
            if let Some((_, session)) = file.locks.into_iter().find(|(held, _)| held.user == user) {
                self.add("lock", file.path.map_or_else(|| "(removed)".to_owned(), |path| path.to_string()), session);
            }
            yield_now().await;
        }
        Ok(())
    }
}
