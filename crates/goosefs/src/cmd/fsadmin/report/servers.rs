//! `goosefs fsadmin report servers`

use super::setting_differences::{self, Difference};
use crate::output;
use client::FileSystem;
use proto::admin::{ListServersResponse, Server};
use serde_json::json;

pub async fn run(fs: &FileSystem, json: bool) -> anyhow::Result<()> {
    let listed = fs.list_servers(true).await?;
    // Every server has some settings, so none at all means that the caller may not see them.
    let has_settings = listed.servers.iter().any(|server| !server.settings.is_empty());
    let differences = has_settings.then(|| setting_differences::find(&listed.servers));
    if json {
        let difference = |Difference { key, values }: &Difference| {
            let values = values.iter().map(|(value, servers)| json!({ "value": value, "servers": servers }));
            json!({ "key": key, "values": values.collect::<Vec<_>>() })
        };
        let document = json!({
            "featureLevel": listed.feature_level,
            "supportedFeatureLevel": listed.supported_feature_level,
            "servers": listed.servers.iter().map(to_json).collect::<Vec<_>>(),
            "differingSettings": differences.map(|all| all.iter().map(difference).collect::<Vec<_>>()),
        });
        println!("{document}");
    } else {
        print!("{}", format_text(&listed, differences.as_deref()));
    }
    Ok(())
}

pub fn feature_level(listed: &ListServersResponse) -> String {
    match (listed.feature_level, listed.supported_feature_level) {
        (level, supported) if level < supported => {
            format!("{level} ({supported} once every master supports it and none holds it)")
        }
        (level, _) => level.to_string(),
    }
}

pub fn version(server: &Server) -> &str {
    if server.version.is_empty() { "unknown" } else { &server.version }
}

fn format_text(listed: &ListServersResponse, differences: Option<&[Difference]>) -> String {
    let mut rows = vec![["Role", "Address", "State", "Version"].map(str::to_owned).to_vec()];
    for server in &listed.servers {
        rows.push([server.role.as_str(), &server.address, &server.state, version(server)].map(str::to_owned).to_vec());
    }
    let mut out = format!("Feature Level: {}\n\n{}\n", feature_level(listed), output::columns(&rows));
    let Some(differences) = differences else { return out + "Only a superuser may compare the settings.\n" };
    out.push_str(if differences.is_empty() {
        "No setting differs between servers.\n"
    } else {
        "Settings that differ:\n"
    });
    for Difference { key, values } in differences {
        out.push_str(&format!("    {key}\n"));
        for (value, servers) in values {
            let value = if value.is_empty() { "(not set)" } else { value };
            out.push_str(&format!("        {value}: {}\n", servers.join(", ")));
        }
    }
    out
}

fn to_json(server: &Server) -> serde_json::Value {
    let version = Some(&server.version).filter(|version| !version.is_empty());
    json!({ "role": server.role, "address": server.address, "state": server.state, "version": version })
}
