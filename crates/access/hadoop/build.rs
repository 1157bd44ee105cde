//! Keeps the library mapped when the JVM unloads its class loader, because the runtime's threads still run its code.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg-cdylib=-Wl,-z,nodelete");
}
