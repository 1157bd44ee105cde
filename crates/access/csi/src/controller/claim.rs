//! Checks a request to create a volume, and chooses its directory and rights.

use crate::Error;
use crate::volume::{PATH, check_capability, invalid};
use crate::volume_id::{OnDelete, VolumeId};
use crate::wire::CreateVolumeRequest;
use client::Team;
use types::{GfsPath, Name};

const ON_DELETE: &str = "onDelete";
const OWNER: &str = "owner";
const GROUP: &str = "group";
const PARAMETERS: [&str; 4] = [PATH, ON_DELETE, OWNER, GROUP];
/// The prefix of the parameters that the external-provisioner adds.
const PROVISIONER_PREFIX: &str = "csi.storage.k8s.io/";
const CLAIM_NAME: &str = "csi.storage.k8s.io/pvc/name";
const CLAIM_NAMESPACE: &str = "csi.storage.k8s.io/pvc/namespace";
const NAMESPACE_VARIABLE: &str = "${pvc.namespace}";
/// The user of a namespace's default service account, and the group of all its accounts.
const DEFAULT_OWNER: &str = "k8s_${pvc.namespace}_default";
const DEFAULT_GROUP: &str = "k8s_${pvc.namespace}";
/// The part of a directory's name that helps people to find it. A claim's name alone can have 253 characters.
const LABEL_CHARS_MAX: usize = 48;
const DATA_DIRECTORY: &str = "data";

pub(super) struct Claim {
    /// The directory that the StorageClass names.
    pub parent: GfsPath,
    pub id: VolumeId,
    /// The subdirectory that pods mount. No `chmod` in the volume reaches its parent, which keeps other users out.
    pub data: GfsPath,
    pub team: Team,
}

impl Claim {
    pub fn parse(request: &CreateVolumeRequest) -> Result<Claim, Error> {
        check(request)?;
        let parameter = |name: &str| request.parameters.get(name).map(String::as_str);
        let Some((namespace, claim)) = parameter(CLAIM_NAMESPACE).zip(parameter(CLAIM_NAME)) else {
            return Err(invalid("the claim is not named; run the provisioner with --extra-create-metadata"));
        };
        let parent = parameter(PATH).ok_or_else(|| invalid("set the parameter `path`, such as /volumes"))?;
        let parent = GfsPath::parse(&expand(parent, namespace)?)
            .map_err(|error| invalid(format!("parameter `path`: {error}")))?;
        let label: String = format!("{namespace}_{claim}").chars().take(LABEL_CHARS_MAX).collect();
        let path = subdirectory(&parent, &format!("{label}_{}", request.name))?;
        let data = subdirectory(&path, DATA_DIRECTORY)?;
        let on_delete = parameter(ON_DELETE).map_or(Some(OnDelete::Retain), OnDelete::parse);
        let on_delete = on_delete.ok_or_else(|| invalid("the parameter `onDelete` must be retain or delete"))?;
        let owner = expand(parameter(OWNER).unwrap_or(DEFAULT_OWNER), namespace)?;
        let group = expand(parameter(GROUP).unwrap_or(DEFAULT_GROUP), namespace)?;
        Ok(Claim { parent, id: VolumeId { on_delete, path }, data, team: Team::new(&owner, &group) })
    }
}

fn subdirectory(parent: &GfsPath, name: &str) -> Result<GfsPath, Error> {
    let path = Name::new(name).and_then(|name| parent.join(&name));
    path.map_err(|error| invalid(format!("cannot name the volume's directory: {error}")))
}

fn check(request: &CreateVolumeRequest) -> Result<(), Error> {
    if request.name.is_empty() || request.volume_capabilities.is_empty() {
        return Err(invalid("the volume's name or capabilities are missing"));
    }
    if request.volume_content_source.is_some() {
        return Err(invalid("snapshots and clones are not supported; remove the claim's dataSource"));
    }
    for capability in &request.volume_capabilities {
        check_capability(capability).map_err(|error| invalid(error.to_string()))?;
    }
    let is_known = |name: &str| PARAMETERS.contains(&name) || name.starts_with(PROVISIONER_PREFIX);
    match request.parameters.keys().find(|name| !is_known(name)) {
        Some(name) => Err(invalid(format!("parameter {name:?} is not supported; use {}", PARAMETERS.join(", ")))),
        None => Ok(()),
    }
}

fn expand(template: &str, namespace: &str) -> Result<String, Error> {
    let text = template.replace(NAMESPACE_VARIABLE, namespace);
    if text.contains("${") {
        return Err(invalid(format!("{template:?} has an unknown variable; only {NAMESPACE_VARIABLE} is supported")));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::access_mode::Mode;
    use crate::wire::{AccessMode, MountVolume, VolumeCapability};
    use prost::Message;

    fn request(claim: &str) -> CreateVolumeRequest {
        let access_mode = Some(AccessMode { mode: Mode::SingleNodeWriter.into() });
        let capability = VolumeCapability { block: None, mount: Some(MountVolume::default()), access_mode };
        let parameters = [(PATH, "/a:b/${pvc.namespace}/"), (CLAIM_NAMESPACE, "ml"), (CLAIM_NAME, claim)];
        CreateVolumeRequest {
            name: "pvc-1".into(),
            volume_capabilities: vec![capability],
            parameters: parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            volume_content_source: None,
        }
    }

    #[test]
    fn the_id_is_stable_and_the_longest_claim_name_fits() {
        assert_eq!(Claim::parse(&request("cache")).unwrap().id.to_string(), "retain:/a:b/ml/ml_cache_pvc-1");
        assert!(Claim::parse(&request(&"c".repeat(253))).unwrap().id.to_string().ends_with("c_pvc-1"));
    }

    #[test]
    fn fuzz_create_request() {
        testkit::fuzz::fuzz("create_request", &[request("cache").encode_to_vec()], |bytes| {
            let Ok(request) = CreateVolumeRequest::decode(bytes) else { return };
            let Ok(claim) = Claim::parse(&request) else { return };
            let id = VolumeId::parse(&claim.id.to_string()).unwrap();
            assert_eq!(id.path, claim.id.path);
            assert_eq!(id.path.parent(), Some(claim.parent));
            assert!(id.on_delete == OnDelete::Retain || request.parameters[ON_DELETE] == "delete");
        });
    }
}
