//! Compiles the subset of the CSI protocol that the driver serves.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["csi.proto"], ["proto"])?;
    // The request to publish a volume holds its Secret, so it must not be printable.
    let builder = tonic_prost_build::configure().build_client(false).skip_debug([".csi.v1.NodePublishVolumeRequest"]);
    Ok(builder.compile_fds(descriptors)?)
}
