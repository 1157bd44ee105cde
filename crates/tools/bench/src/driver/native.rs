//! GooseFS through the native client.

use super::{Content, Target};
use anyhow::{Context, Result};
use client::{FileSystem, MakeDirectory, Reader, Remove, WriteOptions};
use futures::TryStreamExt;
use rpc::security::Role;
use settings::{Inputs, Settings};
use types::{GfsPath, WriteType};

pub struct Native(FileSystem);

/// Connects as the user who runs the benchmark. The client's settings come from the environment.
pub async fn connect(address: &str, write_type: WriteType) -> Result<Native> {
    let (host, port) = address.rsplit_once(':').context("a gfs:// target needs a port")?;
    let settings = Settings::load(&Inputs { directories: Vec::new(), ..Inputs::of_process(Vec::new()) })?;
    let mut options = settings::client::options(&settings)?;
    options.client.masters = vec![(host.to_owned(), port.parse()?)];
    options.client.write_type = Some(write_type);
    Ok(Native(options.connect(&settings::tls::start(&settings, Role::User)?).await?))
}

impl Target for Native {
    type File = Reader;

    async fn make_directory(&self, path: &str) -> Result<()> {
        let options = MakeDirectory { recursive: true, allow_exists: true, ..MakeDirectory::default() };
        Ok(self.0.make_directory(&GfsPath::parse(path)?, options).await?)
    }

    async fn write(&self, path: &str, content: &Content) -> Result<()> {
        let mut writer = self.0.create(&GfsPath::parse(path)?, WriteOptions::default()).await?;
        for chunk in content.chunks() {
            writer.write(&chunk).await?;
        }
        Ok(writer.close().await?)
    }

    async fn length(&self, path: &str) -> Result<u64> {
        Ok(self.0.status(&GfsPath::parse(path)?).await?.length)
    }

    async fn list(&self, path: &str) -> Result<u64> {
        let entries = self.0.list(&GfsPath::parse(path)?).await?;
        Ok(entries.try_fold(0, |count, _| std::future::ready(Ok(count + 1))).await?)
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        Ok(self.0.rename(&GfsPath::parse(from)?, &GfsPath::parse(to)?).await?)
    }

    async fn delete(&self, path: &str) -> Result<()> {
        Ok(self.0.remove(&GfsPath::parse(path)?, Remove::default()).await?)
    }

    async fn read(&self, path: &str, content: &Content) -> Result<u64> {
        let (mut reader, mut offset) = (self.open(path).await?, 0);
        while let Some(chunk) = reader.next_chunk().await? {
            offset = content.verify(offset, &chunk)?;
        }
        Ok(offset)
    }

    async fn open(&self, path: &str) -> Result<Reader> {
        Ok(self.0.open(&GfsPath::parse(path)?).await?)
    }

    async fn read_at(&self, file: &mut Reader, offset: u64, length: u64, content: &Content) -> Result<u64> {
        Ok(content.verify(offset, &file.read_at(offset, length).await?)? - offset)
    }
}
