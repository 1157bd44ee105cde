//! An S3 server, through this project's S3 client.

use super::{Content, Target};
use anyhow::{Context, Result, bail};
use futures::TryStreamExt;
use std::sync::Arc;
use testkit::s3::S3Server;
use types::{ErrorKind, Secret};
use ufs::{Key, UnderStore, WriteOptions};

const PAGE_ENTRIES: usize = 1_000;

pub struct Bucket(Arc<dyn UnderStore>);

impl Bucket {
    pub fn open(uri: &str, endpoint: String) -> Result<Bucket> {
        let properties = S3Server::properties(endpoint).map(|(key, value)| (key.to_owned(), value));
        let secret = |key: &str, variable: &str| {
            let value = std::env::var(variable).with_context(|| format!("read {variable}"))?;
            anyhow::Ok((key.to_owned(), Secret::new(value)))
        };
        let secrets =
            [secret("s3a.accessKeyId", "AWS_ACCESS_KEY_ID")?, secret("s3a.secretKey", "AWS_SECRET_ACCESS_KEY")?];
        Ok(Bucket(ufs::open(uri, &properties.into(), &secrets.into())?))
    }
}

fn key(path: &str) -> Result<Key> {
    Ok(Key::parse(path.trim_start_matches('/'))?)
}

impl Target for Bucket {
    type File = Key;

    /// A prefix needs no request.
    async fn make_directory(&self, _path: &str) -> Result<()> {
        Ok(())
    }

    async fn write(&self, path: &str, content: &Content) -> Result<()> {
        let mut writer = self.0.write(&key(path)?, WriteOptions::default()).await?;
        for chunk in content.chunks() {
            writer.write(chunk).await?;
        }
        Ok(writer.finish().await.map(drop)?)
    }

    async fn length(&self, path: &str) -> Result<u64> {
        Ok(self.0.stat(&key(path)?).await?.context("no such object")?.length)
    }

    async fn list(&self, path: &str) -> Result<u64> {
        let (dir, mut token, mut count) = (key(path)?, None, 0);
        loop {
            let page = match self.0.list(&dir, token.as_ref(), PAGE_ENTRIES).await {
                // A prefix disappears with its last object.
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(count),
                page => page?,
            };
            count += page.entries.len() as u64;
            token = page.next;
            if token.is_none() {
                return Ok(count);
            }
        }
    }

    async fn rename(&self, _from: &str, _to: &str) -> Result<()> {
        bail!("S3 has no rename")
    }

    async fn delete(&self, path: &str) -> Result<()> {
        Ok(self.0.delete(&key(path)?, None).await.map(drop)?)
    }

    async fn read(&self, path: &str, content: &Content) -> Result<u64> {
        self.read_at(&mut key(path)?, 0, content.length, content).await
    }

    async fn open(&self, path: &str) -> Result<Key> {
        key(path)
    }

    async fn read_at(&self, key: &mut Key, offset: u64, length: u64, content: &Content) -> Result<u64> {
        let (mut body, mut end) = (self.0.read(key, offset..offset + length, None).await?.body, offset);
        while let Some(chunk) = body.try_next().await? {
            end = content.verify(end, &chunk)?;
        }
        Ok(end - offset)
    }
}
