//! A TLS client for the servers that rustls cannot reach, such as those with only CBC ciphers. It
//! does not authenticate the server.
//!
//! The host's OpenSSL 3 is loaded at the first use. Linking it, as the `openssl` crate does, would
//! add 0.4 MB of relocated data to every process. Only a static binary links it: see [`use_linked`].

#![expect(unsafe_code, reason = "calls a C library")]

use std::ffi::{CString, c_char, c_int, c_long, c_uint, c_void};
use std::os::fd::{AsFd, AsRawFd as _};
use std::ptr::{null, null_mut};
use std::sync::OnceLock;

const INIT_NO_LOAD_CONFIG: u64 = 0x80;
const INIT_NO_ATEXIT: u64 = 0x8_0000;
const OP_LEGACY_SERVER_CONNECT: u64 = 1 << 2;
const OP_IGNORE_UNEXPECTED_EOF: u64 = 1 << 7;
const OP_NO_RENEGOTIATION: u64 = 1 << 30;
const MODE_ENABLE_PARTIAL_WRITE: c_long = 1;
const MODE_ACCEPT_MOVING_WRITE_BUFFER: c_long = 2;
const CTRL_MODE: c_int = 33;
const CTRL_SET_TLSEXT_HOSTNAME: c_int = 55;
const CTRL_SET_MIN_PROTO_VERSION: c_int = 123;
const TLS1_VERSION: c_long = 0x301;
const ERROR_WANT_READ: c_int = 2;
const ERROR_WANT_WRITE: c_int = 3;
const ERROR_ZERO_RETURN: c_int = 6;

type Handle = *mut c_void;

static LIBRARY: OnceLock<Library> = OnceLock::new();

macro_rules! functions {
    ($($field:ident = $symbol:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        #[derive(Debug)]
        struct Library {
            $($field: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        fn load() -> Option<Library> {
            // SAFETY: the name ends with a NUL. The library is never unloaded.
            let library = unsafe { libc::dlopen(c"libssl.so.3".as_ptr(), libc::RTLD_NOW) };
            if library.is_null() {
                return None;
            }
            Some(Library { $($field: {
                type Function = unsafe extern "C" fn($($argument),*) $(-> $result)?;
                let name = concat!(stringify!($symbol), "\0");
                // SAFETY: the library is loaded, and the name ends with a NUL.
                let address = unsafe { libc::dlsym(library, name.as_ptr().cast()) };
                // SAFETY: the address is null, or that of a function with this signature.
                unsafe { std::mem::transmute::<Handle, Option<Function>>(address) }?
            },)* })
        }

        /// Selects the OpenSSL that the caller's binary is linked with. The function is inline, so
        /// that other binaries do not refer to its symbols.
        #[inline]
        pub fn use_linked() {
            unsafe extern "C" {
                $(fn $symbol($(_: $argument),*) $(-> $result)?;)*
            }
            LIBRARY.get_or_init(|| Library { $($field: $symbol,)* });
        }
    };
}

functions! {
    init = OPENSSL_init_ssl(u64, *const c_void) -> c_int;
    clear_errors = ERR_clear_error();
    client_method = TLS_client_method() -> *const c_void;
    new_context = SSL_CTX_new(*const c_void) -> Handle;
    free_context = SSL_CTX_free(Handle);
    new = SSL_new(Handle) -> Handle;
    free = SSL_free(Handle);
    ctrl = SSL_ctrl(Handle, c_int, c_long, *mut c_void) -> c_long;
    set_options = SSL_set_options(Handle, u64) -> u64;
    set_ciphers = SSL_set_cipher_list(Handle, *const c_char) -> c_int;
    set_alpn = SSL_set_alpn_protos(Handle, *const u8, c_uint) -> c_int;
    set_fd = SSL_set_fd(Handle, c_int) -> c_int;
    connect = SSL_connect(Handle) -> c_int;
    read = SSL_read(Handle, *mut u8, c_int) -> c_int;
    write = SSL_write(Handle, *const u8, c_int) -> c_int;
    shutdown = SSL_shutdown(Handle) -> c_int;
    error = SSL_get_error(Handle, c_int) -> c_int;
}

/// The reason why a call has not completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Incomplete {
    /// Repeat the call when the socket is readable.
    WantsRead,
    /// Repeat the call, with the same data, when the socket is writable.
    WantsWrite,
    /// The server has closed the connection.
    Closed,
    /// The connection is unusable.
    Failed,
    /// The host has no OpenSSL 3.
    NotInstalled,
}

/// The client's end of a connection with TLS 1.0 or later.
#[derive(Debug)]
pub struct Session<S> {
    library: &'static Library,
    ssl: Handle,
    socket: S,
}

// SAFETY: OpenSSL's objects may move between threads. `Session` is not `Sync`.
unsafe impl<S: Send> Send for Session<S> {}

impl<S: AsFd> Session<S> {
    /// Prepares a handshake on a connected socket. `name` and `alpn` are not sent if empty.
    #[expect(clippy::multiple_unsafe_ops_per_block, reason = "the calls have the same conditions")]
    pub fn new(socket: S, name: &str, alpn: &[u8]) -> Result<Self, Incomplete> {
        let library = LIBRARY.get().or_else(|| load().map(|it| LIBRARY.get_or_init(|| it)));
        let library = library.ok_or(Incomplete::NotInstalled)?;
        let name = CString::new(name).or(Err(Incomplete::Failed))?;
        let length = u8::try_from(alpn.len()).or(Err(Incomplete::Failed))?;
        let alpn = [&[length], alpn].concat();
        // SAFETY: a null context is allowed in both calls. The connection has its own reference.
        let ssl = unsafe {
            (library.init)(INIT_NO_LOAD_CONFIG | INIT_NO_ATEXIT, null());
            let context = (library.new_context)((library.client_method)());
            let ssl = (library.new)(context);
            (library.free_context)(context);
            ssl
        };
        if ssl.is_null() {
            return Err(Incomplete::Failed);
        }
        let session = Self { library, ssl, socket };
        let options = OP_LEGACY_SERVER_CONNECT | OP_IGNORE_UNEXPECTED_EOF | OP_NO_RENEGOTIATION;
        let mode = MODE_ENABLE_PARTIAL_WRITE | MODE_ACCEPT_MOVING_WRITE_BUFFER;
        let host = name.as_ptr().cast_mut().cast();
        // SAFETY: `ssl` is valid, OpenSSL copies the strings, and the socket outlives `ssl`.
        let is_ready = unsafe {
            (library.set_options)(ssl, options);
            (library.ctrl)(ssl, CTRL_MODE, mode, null_mut());
            (library.ctrl)(ssl, CTRL_SET_MIN_PROTO_VERSION, TLS1_VERSION, null_mut()) == 1
                && (library.set_ciphers)(ssl, c"DEFAULT:@SECLEVEL=0".as_ptr()) == 1
                && (name.is_empty() || (library.ctrl)(ssl, CTRL_SET_TLSEXT_HOSTNAME, 0, host) == 1)
                && (length == 0
                    || (library.set_alpn)(ssl, alpn.as_ptr(), c_uint::from(length) + 1) == 0)
                && (library.set_fd)(ssl, session.socket.as_fd().as_raw_fd()) == 1
        };
        if is_ready { Ok(session) } else { Err(Incomplete::Failed) }
    }

    /// Returns the socket.
    pub fn socket(&self) -> &S {
        &self.socket
    }

    /// Continues the handshake.
    pub fn handshake(&self) -> Result<(), Incomplete> {
        // SAFETY: `ssl` is valid.
        self.call(|| unsafe { (self.library.connect)(self.ssl) }).map(drop)
    }

    /// Reads into a buffer that is not empty.
    pub fn read(&self, buffer: &mut [u8]) -> Result<usize, Incomplete> {
        let length = c_int::try_from(buffer.len()).unwrap_or(c_int::MAX);
        // SAFETY: `ssl` is valid, and the buffer has at least `length` bytes.
        self.call(|| unsafe { (self.library.read)(self.ssl, buffer.as_mut_ptr(), length) })
    }

    /// Writes a part of `data`, which is not empty.
    pub fn write(&self, data: &[u8]) -> Result<usize, Incomplete> {
        let length = c_int::try_from(data.len()).unwrap_or(c_int::MAX);
        // SAFETY: `ssl` is valid, and the data has at least `length` bytes.
        self.call(|| unsafe { (self.library.write)(self.ssl, data.as_ptr(), length) })
    }

    /// Sends `close_notify`, and does not wait for the server's.
    pub fn shutdown(&self) -> Result<(), Incomplete> {
        // SAFETY: `ssl` is valid.
        let send = || unsafe { (self.library.shutdown)(self.ssl) };
        self.call(|| if send() < 0 { -1 } else { 1 }).map(drop)
    }

    fn call(&self, function: impl FnOnce() -> c_int) -> Result<usize, Incomplete> {
        // SAFETY: no conditions. The thread's queue may hold the errors of another connection.
        unsafe { (self.library.clear_errors)() };
        let result = function();
        if let Ok(count @ 1..) = usize::try_from(result) {
            return Ok(count);
        }
        // SAFETY: `ssl` is valid.
        Err(match unsafe { (self.library.error)(self.ssl, result) } {
            ERROR_WANT_READ => Incomplete::WantsRead,
            ERROR_WANT_WRITE => Incomplete::WantsWrite,
            ERROR_ZERO_RETURN => Incomplete::Closed,
            _ => Incomplete::Failed,
        })
    }
}

impl<S> Drop for Session<S> {
    fn drop(&mut self) {
        // SAFETY: `ssl` is valid, and not used again. OpenSSL does not close the socket.
        unsafe { (self.library.free)(self.ssl) };
    }
}
