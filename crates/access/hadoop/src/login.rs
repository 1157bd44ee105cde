//! Kerberos logins and delegation tokens.
//!
//! Native code cannot see a JVM's Subject, so each new connection calls back into `Login.java` for its proof.

use crate::error::{Exception, Result};
use crate::handles::Handle;
use crate::message::{Request, Response};
use client::FileSystem;
use jni::objects::{JByteArray, JObject};
use jni::refs::Global;
use jni::{Env, JValue, JavaVM, jni_sig, jni_str};
use kerberos::{BlockingProver, Error, KerberosProof};
use rpc::security::{ChannelBinding, LoginProof};
use settings::Settings;
use settings::kerberos::{MasterPrincipal, initiator};
use std::sync::Arc;
use types::Secret;

/// A `Login` object.
pub struct JavaLogin {
    vm: JavaVM,
    object: Global<JObject<'static>>,
}

impl JavaLogin {
    pub fn new(env: &Env, object: &JObject) -> Result<JavaLogin> {
        Ok(JavaLogin { vm: env.get_java_vm()?, object: env.new_global_ref(object)? })
    }

    fn prove(&self, service: &str, master: &str, binding: ChannelBinding) -> Result<Request> {
        let mut arguments = Response::default();
        arguments.bytes(service).bytes(master).bytes(binding);
        self.vm.attach_current_thread_for_scope(|env| {
            let arguments: JObject = env.byte_array_from_slice(&arguments.0)?.into();
            let result =
                env.call_method(&self.object, jni_str!("prove"), jni_sig!("([B)[B"), &[JValue::Object(&arguments)])?;
            let result = env.cast_local::<JByteArray>(result.l()?)?;
            Ok::<_, Exception>(Request(env.convert_byte_array(&result)?.into()))
        })
    }
}

/// Returns a prover that asks the [`JavaLogin`] in `login`. If its user has no credentials, it logs in like a command.
pub fn prover(settings: &Settings, service: String, login: Arc<Handle>) -> BlockingProver {
    let (settings, principal, mut native) = (settings.clone(), MasterPrincipal::new(settings), None);
    BlockingProver::new(move |host, binding| {
        let master = principal.on(host);
        let result = login.expect::<JavaLogin>().prove(&service, &master, binding);
        let mut result = result.map_err(|error| Error::Other(error.message))?;
        match result.text().as_str() {
            "kerberos" => Ok(LoginProof::Kerberos(KerberosProof { context: result.bytes(), mic: result.bytes() })),
            "token" => Ok(LoginProof::Token(result.bytes())),
            "none" => match native.get_or_insert_with(|| initiator(&settings)).prove(&master, binding) {
                Err(error) if !error.kind().is_transient() => {
                    Err(Error::Other(format!("{} has no delegation token for {service}, and {error}", result.text())))
                }
                proof => proof.map(LoginProof::Kerberos),
            },
            "expired" => Err(Error::Expired),
            "clockSkew" => Err(Error::ClockSkew(result.text())),
            "unknownServer" => Err(Error::UnknownServer(format!("{master}: {}", result.text()))),
            "kdcUnreachable" => Err(Error::KdcUnreachable(result.text())),
            _ => Err(Error::Other(format!("Kerberos failed: {}", result.text()))),
        }
    })
}

/// Obtains a delegation token, and writes its secret followed by the fields of `DelegationTokenIdentifier.java`.
pub async fn get_token(fs: &FileSystem, request: &mut Request, response: &mut Response) -> Result<()> {
    let token = fs.delegation_token(&request.text()).await?;
    response.bytes(token.token.expose()).bytes(&token.owner).bytes(&token.renewer).bytes(&token.real_user);
    response.number(token.issued.0).number(token.max_expires.0).number(token.id.cast_signed());
    Ok(())
}

/// Renews a delegation token, and writes its new expiry.
pub async fn renew_token(fs: &FileSystem, request: &mut Request, response: &mut Response) -> Result<()> {
    response.number(fs.renew_delegation_token(&Secret::new(request.bytes())).await.map_err(Exception::token)?.0);
    Ok(())
}

pub async fn cancel_token(fs: &FileSystem, request: &mut Request) -> Result<()> {
    fs.cancel_delegation_token(&Secret::new(request.bytes())).await.map_err(Exception::token)
}
