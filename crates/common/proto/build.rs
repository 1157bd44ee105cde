//! Compiles the `.proto` files with protox, so that protoc is not needed. Besides tonic's clients and servers, it
//! generates a table of the unary methods for transports other than HTTP/2.

use prost_build::{Service, ServiceGenerator};
use std::error::Error;
use std::fmt::Write as _;

const FILES: &[&str] = &[
    "grpc/block_worker.proto",
    "grpc/common.proto",
    "grpc/file_system_master.proto",
    "grpc/fscommon.proto",
    "grpc/metric_master.proto",
    "grpc/sasl/sasl_server.proto",
    "grpc/version.proto",
    "grpc/worker_manager_master.proto",
    "proto/dataserver/protocol.proto",
    "proto/dataserver/status.proto",
    "proto/security/capability_token.proto",
    "proto/security/token.proto",
    "proto/shared/acl.proto",
    "proto/shared/location.proto",
    "goosefs/activity.proto",
    "goosefs/admin.proto",
    "goosefs/batches.proto",
    "goosefs/credentials.proto",
    "goosefs/files.proto",
    "goosefs/frames.proto",
    "goosefs/freshness.proto",
    "goosefs/generations.proto",
    "goosefs/health.proto",
    "goosefs/identity.proto",
    "goosefs/internal.proto",
    "goosefs/jobs.proto",
    "goosefs/limits.proto",
    "goosefs/login.proto",
    "goosefs/members.proto",
    "goosefs/peers.proto",
    "goosefs/quarantine.proto",
    "goosefs/savings.proto",
    "goosefs/sessions.proto",
    "goosefs/tables.proto",
    "goosefs/tasks.proto",
    "goosefs/transfers.proto",
    "goosefs/trees.proto",
    "goosefs/upgrades.proto",
    "goosefs/users.proto",
    "goosefs/workers.proto",
    "goosefs/access_keys.proto",
];

/// Services that are served only over gRPC. Every other service also gets a table of its unary methods for the native
/// protocol, and an implementation for `Observed` unless one of its methods takes a stream.
const GRPC_ONLY: &[&str] = &[
    "BlockWorker",
    "FileSystemMasterJobService",
    "FileSystemMasterWorkerService",
    "SaslAuthenticationService",
    "WorkerAdmin",
    "WorkerManagerMasterWorkerService",
    "WorkerMaster",
];

/// Services whose streams gain nothing from a buffer. A handshake stream is idle after one small message, and a worker's
/// transfers carry large ones.
const UNBUFFERED: &[&str] = &["SaslAuthenticationService", "WorkerAdmin"];

/// Generates tonic's clients and servers, and our additions to them.
struct Generator;

impl ServiceGenerator for Generator {
    fn generate(&mut self, service: Service, out: &mut String) {
        if !GRPC_ONLY.contains(&service.proto_name.as_str()) {
            write_unary_calls(&service, out).expect("writing to a string cannot fail");
            if service.methods.iter().all(|method| !method.client_streaming) {
                write_observed_impl(&service, out).expect("writing to a string cannot fail");
            }
        }
        let codec = if UNBUFFERED.contains(&service.proto_name.as_str()) {
            "crate::codec::UnbufferedCodec"
        } else {
            "tonic_prost::ProstCodec"
        };
        let tonic = tonic_prost_build::configure().generate_default_stubs(true).codec_path(codec);
        tonic.service_generator().generate(service, out);
    }
}

fn module_name(service: &Service) -> String {
    service.name.chars().fold(String::new(), |mut name, letter| {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.extend(letter.to_lowercase());
        name
    })
}

/// Implements the service for `Observed`. The methods are written as `async_trait` expands them, so that an observer
/// can return the inner future without boxing it again.
fn write_observed_impl(service: &Service, out: &mut String) -> std::fmt::Result {
    let name = format!("{}_server::{}", module_name(service), service.proto_name);
    let (mut bounds, mut methods) = (String::new(), String::new());
    for method in &service.methods {
        let (request, function, proto_name) = (&method.input_type, &method.name, &method.proto_name);
        let response = match method.server_streaming {
            true => format!("tonic::codegen::BoxStream<{}>", method.output_type),
            false => method.output_type.clone(),
        };
        writeln!(bounds, "    O: crate::Observer<{request}, {response}>,")?;
        writeln!(
            methods,
            "    fn {function}<'a, 'b>(&'a self, request: tonic::Request<{request}>) -> crate::Reply<'b, {response}>\n    \
             where 'a: 'b, Self: 'b {{\n        \
             crate::Observer::<{request}, {response}>::observe(\
             &self.observer, {proto_name:?}, request, |request| T::{function}(&self.service, request))\n    }}"
        )?;
    }
    writeln!(
        out,
        "impl<T: {name}, O: Send + Sync + 'static> {name} for crate::Observed<T, O>\nwhere\n{bounds}{{\n{methods}}}"
    )
}

fn write_unary_calls(service: &Service, out: &mut String) -> std::fmt::Result {
    let Service { proto_name, package, .. } = service;
    let module = module_name(service);
    let unary = || service.methods.iter().filter(|method| !method.client_streaming && !method.server_streaming);
    for method in unary() {
        let (request, response, name) = (&method.input_type, &method.output_type, &method.proto_name);
        writeln!(
            out,
            "impl crate::Unary for {request} {{\n    const PATH: &'static str = \"/{package}.{proto_name}/{name}\";\n    \
             type Answer = {response};\n}}"
        )?;
    }
    writeln!(
        out,
        "/// Every method of {proto_name} that has one answer.\n\
         pub fn {module}_calls<T: {module}_server::{proto_name}, C: crate::Calls>(service: &std::sync::Arc<T>, calls: C) -> C {{"
    )?;
    for method in unary() {
        writeln!(
            out,
            "    let calls = calls.with({{\n        let service = service.clone();\n        \
             move |request: tonic::Request<{}>| {{\n            let service = service.clone();\n            \
             async move {{ service.{}(request).await }}\n        }}\n    }});",
            method.input_type, method.name
        )?;
    }
    writeln!(out, "    calls\n}}")
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    // The root must be absolute, because protox would strip a relative `proto` from the file names that begin with it.
    let root = std::path::PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("proto");
    let descriptors = protox::compile(FILES, [root])?;
    prost_build::Config::new()
        .bytes(["."])
        .include_file("all.rs")
        .service_generator(Box::new(Generator))
        .compile_fds(descriptors)?;
    Ok(())
}
