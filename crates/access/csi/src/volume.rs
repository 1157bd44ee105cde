//! Checks a request to publish a volume.
//!
//! Pod authors write the attributes of inline volumes, so no attribute or option may select a setting, a master, a
//! file of the host or an identity.

use crate::wire::access_mode::Mode;
use crate::wire::{MountVolume, NodePublishVolumeRequest, VolumeCapability};
use crate::{Error, Login, credential};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use types::GfsPath;

pub(crate) const PATH: &str = "path";
const MOUNT_OPTIONS: &str = "mountOptions";
/// The prefix of the attributes that the kubelet adds.
const KUBELET_PREFIX: &str = "csi.storage.k8s.io/";
const EPHEMERAL: &str = "csi.storage.k8s.io/ephemeral";
/// An attribute that the external-provisioner adds.
const PROVISIONER: &str = "storage.kubernetes.io/csiProvisionerIdentity";
const FLAGS: [&str; 12] =
    ["ro", "rw", "hard", "soft", "nocto", "direct_io", "local_lock", "noexec", "sync", "noatime", "nodev", "nosuid"];
/// The options that take a number.
const NUMBERS: [&str; 4] = ["attr_timeout", "entry_timeout", "uid", "gid"];
const OPTIONS_BYTES_MAX: usize = 1024;

/// A volume of one pod. Processes of different releases exchange it as JSON, so a new field needs a default.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Volume {
    pub id: String,
    /// `NAMESPACE/NAME`, for logs.
    pub pod: String,
    /// The mount point.
    pub target: PathBuf,
    /// The absolute path of the GooseFS directory.
    pub path: String,
    /// The options of `goosefs fuse mount`.
    pub options: String,
    pub login: Login,
    /// Whether the pod declares the volume itself.
    #[serde(default)]
    pub is_inline: bool,
}

impl Volume {
    /// Returns the volume and the content of its credential file.
    pub(crate) fn parse(request: &NodePublishVolumeRequest) -> Result<(Volume, String), Error> {
        Volume::parse_with_options(request, options(request)?)
    }

    /// Like [`Volume::parse`], but ignores the request's mount options and access mode.
    pub(crate) fn parse_with_options(
        request: &NodePublishVolumeRequest,
        options: String,
    ) -> Result<(Volume, String), Error> {
        let target = target(&request.volume_id, &request.target_path)?;
        if request.readonly && !options.ends_with(",ro") {
            return Err(Error::Conflict(target));
        }
        let attributes = &request.volume_context;
        let is_known =
            |name: &str| [PATH, MOUNT_OPTIONS, PROVISIONER].contains(&name) || name.starts_with(KUBELET_PREFIX);
        if let Some(name) = attributes.keys().find(|name| !is_known(name)) {
            return Err(invalid(format!("volume attribute {name:?} is not supported; use {PATH} and {MOUNT_OPTIONS}")));
        }
        let path = attributes.get(PATH).ok_or_else(|| invalid("set the volume attribute `path`, such as /data"))?;
        let path = GfsPath::parse(path).map_err(|error| invalid(format!("volume attribute `path`: {error}")))?;
        let (login, credential) = credential::parse(request)?;
        let pod = ["pod.namespace", "pod.name"]
            .map(|name| attributes.get(&format!("{KUBELET_PREFIX}{name}")).map_or("-", String::as_str))
            .join("/");
        let is_inline = attributes.get(EPHEMERAL).is_some_and(|value| value == "true");
        Ok((
            Volume {
                id: request.volume_id.clone(),
                pod,
                target,
                path: path.as_str().into(),
                options,
                login,
                is_inline,
            },
            credential,
        ))
    }
}

/// Checks the fields that every request has. Returns the mount point as the mount table shows it, without touching it.
pub(crate) fn target(volume_id: &str, target_path: &str) -> Result<PathBuf, Error> {
    let path = Path::new(target_path);
    match (path.parent(), path.file_name()) {
        _ if volume_id.is_empty() => Err(invalid("the volume id is missing")),
        (Some(parent), Some(name)) if path.is_absolute() => {
            Ok(parent.canonicalize().as_deref().unwrap_or(parent).join(name))
        }
        _ => Err(invalid(format!("the target path {target_path:?} is not an absolute path"))),
    }
}

/// Combines the options. A later one overrides an earlier one.
fn options(request: &NodePublishVolumeRequest) -> Result<String, Error> {
    let capability = request.volume_capability.as_ref().ok_or_else(|| invalid("the volume capability is missing"))?;
    let mount = check_capability(capability)?;
    let group = Some(&mount.volume_mount_group).filter(|group| !group.is_empty()).map(|group| format!("gid={group}"));
    let chosen = split_options(mount.mount_flags.iter().chain(request.volume_context.get(MOUNT_OPTIONS)));
    let mut options = vec!["any_user", "uid=0", "gid=0"];
    for option in chosen.chain(group.as_deref()) {
        check_option(option)?;
        options.push(option);
    }
    let mode = capability.access_mode.unwrap_or_default().mode();
    if request.readonly || matches!(mode, Mode::SingleNodeReaderOnly | Mode::MultiNodeReaderOnly) {
        options.push("ro");
    }
    let options = Some(options.join(",")).filter(|options| options.len() <= OPTIONS_BYTES_MAX);
    options.ok_or_else(|| invalid(format!("the mount options are longer than {OPTIONS_BYTES_MAX} bytes")))
}

/// Checks that a volume can be mounted in this way.
pub(crate) fn check_capability(capability: &VolumeCapability) -> Result<&MountVolume, Error> {
    if capability.block.is_some() {
        return Err(Error::BlockMode);
    }
    if capability.access_mode.unwrap_or_default().mode() == Mode::Unknown {
        return Err(invalid("the access mode is missing or unknown"));
    }
    let mount = capability.mount.as_ref().ok_or_else(|| invalid("the access type is missing"))?;
    split_options(mount.mount_flags.iter()).try_for_each(check_option)?;
    Ok(mount)
}

fn split_options<'a>(lists: impl Iterator<Item = &'a String>) -> impl Iterator<Item = &'a str> {
    lists.flat_map(|list| list.split(',')).map(str::trim).filter(|option| !option.is_empty())
}

fn check_option(option: &str) -> Result<(), Error> {
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    if NUMBERS.contains(&name) {
        value.parse::<f64>().map(drop).map_err(|_| invalid(format!("mount option {name:?} needs a number")))
    } else if FLAGS.contains(&option) {
        Ok(())
    } else {
        let (flags, numbers) = (FLAGS.join(", "), NUMBERS.join("=N, "));
        Err(invalid(format!("mount option {name:?} is not allowed; a volume may have {flags}, {numbers}=N")))
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> Error {
    Error::Invalid(message.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::AccessMode;
    use prost::Message;

    fn request() -> NodePublishVolumeRequest {
        let mount = MountVolume { mount_flags: vec!["rw, gid=5".into()], volume_mount_group: "7".into() };
        let access_mode = Some(AccessMode { mode: Mode::MultiNodeMultiWriter.into() });
        NodePublishVolumeRequest {
            volume_id: "id".into(),
            target_path: "/target".into(),
            volume_capability: Some(VolumeCapability { block: None, mount: Some(mount), access_mode }),
            readonly: true,
            secrets: [("user".into(), "ann\n".into())].into(),
            volume_context: [(PATH.into(), "//data/".into()), (MOUNT_OPTIONS.into(), "nocto".into())].into(),
        }
    }

    #[test]
    fn the_stored_form_is_stable_and_options_cannot_override_the_kubelet() {
        let stored = r#"{"id": "id", "pod": "-/-", "target": "/target", "path": "/data", "login": {"User": "ann"},
                         "options": "any_user,uid=0,gid=0,rw,gid=5,nocto,gid=7,ro", "from_a_later_release": 1}"#;
        assert_eq!(Volume::parse(&request()).unwrap().0, serde_json::from_str::<Volume>(stored).unwrap());
    }

    #[test]
    fn fuzz_publish_request() {
        testkit::fuzz::fuzz("publish_request", &[request().encode_to_vec()], |bytes| {
            let Ok(request) = NodePublishVolumeRequest::decode(bytes) else { return };
            let Ok((volume, _)) = Volume::parse(&request) else { return };
            assert!(volume.path.starts_with('/') && volume.path.split('/').all(|name| name != ".."));
            assert!(!volume.options.contains("goosefs") && !volume.options.contains(['/', '$']));
            assert!(!request.readonly || volume.options.ends_with(",ro"));
            assert!(!matches!(volume.login, Login::User(name) if name.contains(['$', ','])));
        });
    }
}
