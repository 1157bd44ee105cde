//! The native methods of `Native.java`.

use crate::error::{Exception, Result};
use crate::handles::{self, Handle};
use crate::message::{Request, Response};
use crate::reader::Reader;
use crate::recheck::{Needs, recheck, recheck_tree};
use crate::refresh::Refresh;
use crate::writer::Writer;
use crate::{acceleration, acls, files, known, login, routes, runtime, session, writer};
use jni::errors::ThrowRuntimeExAndDefault;
use jni::objects::{JByteArray, JByteBuffer, JClass, JObject};
use jni::strings::JNIString;
use jni::{Env, EnvUnowned, jni_sig, jni_str};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How often a waiting thread checks its interrupt flag and its deadline.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[unsafe(no_mangle)]
extern "system" fn Java_com_qcloud_cos_goosefs_hadoop_Native_allocate(env: EnvUnowned, _: JClass) -> i64 {
    guarded(env, |_| Ok(handles::allocate()))
}

#[unsafe(no_mangle)]
extern "system" fn Java_com_qcloud_cos_goosefs_hadoop_Native_close(env: EnvUnowned, _: JClass, handle: i64) {
    guarded(env, |_| {
        handles::close(handle);
        Ok(())
    });
}

#[unsafe(no_mangle)]
extern "system" fn Java_com_qcloud_cos_goosefs_hadoop_Native_storeLogin<'local>(
    env: EnvUnowned<'local>,
    _: JClass<'local>,
    handle: i64,
    login: JObject<'local>,
) {
    guarded(env, |env| {
        handles::get(handle)?.fill(login::JavaLogin::new(env, &login)?);
        Ok(())
    });
}

#[unsafe(no_mangle)]
extern "system" fn Java_com_qcloud_cos_goosefs_hadoop_Native_call<'local>(
    env: EnvUnowned<'local>,
    class: JClass<'local>,
    handle: i64,
    timeout_ms: i64,
    request: JByteArray<'local>,
) -> JByteArray<'local> {
    guarded(env, |env| {
        let mut request = Request(env.convert_byte_array(&request)?.into());
        let (operation, handle) = (request.text(), handles::get(handle)?);
        if let Some(response) = handle.object().and_then(|session| routes::query(session, &operation, &mut request)) {
            return Ok(env.byte_array_from_slice(&response.0)?);
        }
        let target = handle.clone();
        let task = runtime::spawn(move || dispatch(target, operation, request));
        let response = wait(env, &class, &handle, timeout_ms, task)?;
        Ok(env.byte_array_from_slice(&response.0)?)
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_com_qcloud_cos_goosefs_hadoop_Native_read<'local>(
    env: EnvUnowned<'local>,
    class: JClass<'local>,
    handle: i64,
    timeout_ms: i64,
    position: i64,
    read_end: i64,
    reads_ahead: bool,
    array: JByteArray<'local>,
    direct: JByteBuffer<'local>,
    offset: i32,
    length: i32,
) -> i64 {
    guarded(env, |env| {
        let handle = handles::get(handle)?;
        let range = checked(position)..checked(position + i64::from(length));
        let read = handle.expect::<Reader>().read(range, checked(read_end), reads_ahead);
        let data = wait(env, &class, &handle, timeout_ms, read)?;
        let mut offset: usize = checked(offset);
        for part in &data.parts {
            if array.is_null() {
                copy_to_buffer(env, part, &direct, offset)?;
            } else {
                // SAFETY: `i8` and `u8` have the same layout, and every bit pattern is valid for both.
                let signed = unsafe { std::slice::from_raw_parts(part.as_ptr().cast::<i8>(), part.len()) };
                array.set_region(env, checked(offset), signed)?;
            }
            offset += part.len();
        }
        Ok(checked(data.cached_bytes))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_com_qcloud_cos_goosefs_hadoop_Native_write<'local>(
    env: EnvUnowned<'local>,
    class: JClass<'local>,
    handle: i64,
    data: JByteArray<'local>,
) {
    guarded(env, |env| {
        let data = env.convert_byte_array(&data)?;
        let handle = handles::get(handle)?;
        let target = handle.clone();
        let task = runtime::spawn(move || async move { target.expect::<Writer>().write(&data).await });
        wait(env, &class, &handle, 0, task)
    });
}

/// Runs the operation that a `Native.call` request names. Depending on the operation, `handle` holds a session, a
/// reader or a writer. An operation that creates an object stores it in a handle that Java has allocated.
async fn dispatch(handle: Arc<Handle>, operation: String, mut request: Request) -> Result<Response> {
    let mut response = Response::default();
    let (input, output) = (&mut request, &mut response);
    let fs = || handle.expect::<session::Session>().fs();
    let guard = || &handle.expect::<session::Session>().guard;
    if let Some(session) = handle.object::<session::Session>()
        && !matches!(operation.as_str(), "settings" | "lookUp")
    {
        session.prepare().await?;
    }
    match operation.as_str() {
        "connect" => handle.fill(session::Session::new(input)?),
        "settings" => session::settings(handle.expect(), output)?,
        "reportCounters" => fs().report_counters(input.rest(|item| (item.text(), item.number()))).await?,
        "pingWorkers" => fs().ping_workers().await?,
        "getToken" => login::get_token(fs(), input, output).await?,
        "renewToken" => login::renew_token(fs(), input, output).await?,
        "cancelToken" => login::cancel_token(fs(), input).await?,

        "namespaces" => acceleration::namespaces(fs(), output).await?,
        "loadRoutes" => routes::load(handle.expect(), input, output).await?,
        "lookUp" => acceleration::look_up(fs(), input)?,
        "openVersion" => acceleration::open_version(fs(), input, output).await?,
        "locateObject" => acceleration::locate(fs(), input, output).await?,
        "knownFile" => known::file(Refresh::new(fs(), input), input, output).await?,
        "compareListing" => known::compare_listing(Refresh::new(fs(), input), input).await?,
        "refreshWritten" => Refresh::new(fs(), input).written(&input.path()?, input.flag()).await?,
        "refreshRemoved" => Refresh::new(fs(), input).removed(&input.path()?).await?,
        "refreshRenamed" => Refresh::new(fs(), input).renamed(&input.path()?, &input.path()?).await?,
        "refreshUploaded" => Refresh::new(fs(), input).uploaded(input, output).await?,

        "status" => files::status(fs(), input, output).await?,
        "list" => files::list(fs(), input, output).await?,
        "summary" => files::summary(fs(), input, output).await?,
        "capacity" => files::capacity(fs(), output).await?,
        "open" => files::open(fs(), guard(), input, output).await?,
        "recheckTree" => recheck_tree(fs(), input.path()?).await?,
        "recheck" => recheck(fs(), &input.path()?, Needs::Type).await?,
        "mkdirs" => files::make_directories(fs(), input).await?,
        "delete" => files::delete(fs(), guard(), input).await?,
        "rename" => files::rename(fs(), guard(), input).await?,
        "change" => files::change(fs(), input).await?,
        "aclStatus" => acls::status(fs(), input, output).await?,
        "changeAcl" => acls::change(fs(), input).await?,
        "xattrs" => files::xattrs(fs(), input, output).await?,
        "setXattr" => files::set_xattr(fs(), input).await?,
        "removeXattr" => fs().files().remove_xattr(&input.path()?, &input.text()).await?,

        "unbuffer" => handle.expect::<Reader>().unbuffer(),
        "create" => writer::create(handle.expect(), input).await?,
        "append" => writer::append(handle.expect(), input, output).await?,
        "flush" => handle.expect::<Writer>().flush(input, output).await?,
        "publishFlushed" => handle.expect::<Writer>().publish_flushed(output).await?,
        "publish" => handle.expect::<Writer>().publish().await?,
        "setPath" => handle.expect::<Writer>().set_path(input.path()?),
        unknown => panic!("unknown operation {unknown}"),
    }
    Ok(response)
}

/// Runs a native method in the runtime's context, and throws its error or panic as an exception.
fn guarded<'local, T: Default>(mut env: EnvUnowned<'local>, body: impl FnOnce(&mut Env<'local>) -> Result<T>) -> T {
    let outcome = env.with_env(|env| {
        let caught = catch_unwind(AssertUnwindSafe(|| {
            let _context = runtime::get()?.enter();
            body(env)
        }));
        caught.unwrap_or_else(|panic| Err(Exception::panic(&*panic))).inspect_err(|exception| {
            if !env.exception_check() {
                // If this throws nothing, `resolve` throws a RuntimeException.
                let _ = env.throw_new(JNIString::from(exception.class), JNIString::from(&exception.message));
            }
        })
    });
    outcome.resolve::<ThrowRuntimeExAndDefault>()
}

/// Blocks until `work` ends, the handle is closed, the thread is interrupted, or `timeout_ms` (unless 0) has passed.
fn wait<T>(
    env: &mut Env,
    class: &JClass,
    handle: &Handle,
    timeout_ms: i64,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let (started, limit) = (Instant::now(), Duration::from_millis(checked(timeout_ms)));
    let mut work = pin!(handle.closed.run_until_cancelled(work));
    loop {
        if let Ok(outcome) = runtime::get()?.block_on(timeout(POLL_INTERVAL, &mut work)) {
            return outcome.ok_or_else(Exception::closed)?;
        }
        // The call below can stall in a garbage collection, which must not count as a timeout.
        let is_overdue = !limit.is_zero() && started.elapsed() >= limit;
        if env.call_static_method(class, jni_str!("isInterrupted"), jni_sig!("()Z"), &[])?.z()? {
            return Err(Exception::interrupted());
        }
        if is_overdue {
            return Err(Exception::unavailable(format!("no response within {timeout_ms} ms")));
        }
    }
}

fn copy_to_buffer(env: &Env, data: &[u8], buffer: &JByteBuffer, offset: usize) -> Result<()> {
    let address = env.get_direct_buffer_address(buffer)?;
    assert!(offset + data.len() <= env.get_direct_buffer_capacity(buffer)?, "the data fits the buffer");
    // SAFETY: the range lies within the buffer, which the local reference keeps alive, and `data` is Rust's memory.
    unsafe { address.add(offset).copy_from_nonoverlapping(data.as_ptr(), data.len()) };
    Ok(())
}

fn checked<T>(number: impl TryInto<T, Error: std::fmt::Debug>) -> T {
    number.try_into().expect("Java checks offsets and lengths")
}
