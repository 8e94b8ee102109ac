//! PostgreSQL's own library for connections, loaded when the relay starts. It knows every way to authenticate,
//! and every server's WAL receiver needs it. So it is there, and no build needs its files.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::os::fd::{BorrowedFd, RawFd};
use std::path::Path;
use std::ptr::null_mut;
use std::sync::Arc;

const NAME: &str = "libpq.so.5";
/// Values of `ExecStatusType` and `ConnStatusType` in `libpq-fe.h`. They are part of its binary interface.
const CONNECTION_OK: c_int = 0;
const COMMAND_OK: c_int = 1;
const TUPLES_OK: c_int = 2;
const COPY_OUT: c_int = 3;
const COPY_BOTH: c_int = 8;

macro_rules! functions {
    ($($name:ident = $symbol:literal: fn($($argument:ty),*) $(-> $result:ty)?;)*) => {
        struct Functions { $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)* }

        impl Functions {
            /// # Safety
            /// `library` must be an open library with these functions.
            unsafe fn load(library: *mut c_void) -> Result<Functions, String> {
                $(
                    // SAFETY: the caller vouches for the library, and the name ends with a zero.
                    let $name = unsafe { libc::dlsym(library, $symbol.as_ptr()) };
                    if $name.is_null() {
                        return Err(format!("{NAME} has no function {:?}", $symbol));
                    }
                )*
                // SAFETY: the types are those in `libpq-fe.h`, which has not changed them in this major version.
                Ok(unsafe { Functions { $($name: std::mem::transmute::<
                    *mut c_void, unsafe extern "C" fn($($argument),*) $(-> $result)?
                >($name),)* } })
            }
        }
    };
}

functions! {
    connect = c"PQconnectdb": fn(*const c_char) -> *mut c_void;
    status = c"PQstatus": fn(*const c_void) -> c_int;
    error = c"PQerrorMessage": fn(*const c_void) -> *const c_char;
    parameter = c"PQparameterStatus": fn(*const c_void, *const c_char) -> *const c_char;
    finish = c"PQfinish": fn(*mut c_void);
    socket = c"PQsocket": fn(*const c_void) -> c_int;
    execute = c"PQexec": fn(*mut c_void, *const c_char) -> *mut c_void;
    next_result = c"PQgetResult": fn(*mut c_void) -> *mut c_void;
    result_status = c"PQresultStatus": fn(*const c_void) -> c_int;
    result_error = c"PQresultErrorMessage": fn(*const c_void) -> *const c_char;
    fields = c"PQnfields": fn(*const c_void) -> c_int;
    rows = c"PQntuples": fn(*const c_void) -> c_int;
    value = c"PQgetvalue": fn(*const c_void, c_int, c_int) -> *const c_char;
    length = c"PQgetlength": fn(*const c_void, c_int, c_int) -> c_int;
    clear = c"PQclear": fn(*mut c_void);
    set_nonblocking = c"PQsetnonblocking": fn(*mut c_void, c_int) -> c_int;
    consume = c"PQconsumeInput": fn(*mut c_void) -> c_int;
    get_copy = c"PQgetCopyData": fn(*mut c_void, *mut *mut c_char, c_int) -> c_int;
    put_copy = c"PQputCopyData": fn(*mut c_void, *const c_char, c_int) -> c_int;
    flush = c"PQflush": fn(*mut c_void) -> c_int;
    free = c"PQfreemem": fn(*mut c_void);
}

#[derive(Clone)]
pub(super) struct Library(Arc<Functions>);

impl Library {
    /// Loads the library, from the system's places or from near PostgreSQL's directory for extensions.
    pub(super) fn find(extensions: Option<&Path>) -> Result<Library, String> {
        let near = extensions.into_iter().flat_map(|dir| [dir.to_owned(), dir.join("..")]);
        let places = std::iter::once(NAME.into()).chain(near.map(|dir| dir.join(NAME)));
        for place in places {
            let Ok(name) = CString::new(place.as_os_str().as_encoded_bytes()) else { continue };
            // SAFETY: the name ends with a zero. libpq does nothing when it is loaded.
            let library = unsafe { libc::dlopen(name.as_ptr(), libc::RTLD_NOW) };
            if !library.is_null() {
                // SAFETY: the library is never closed.
                return unsafe { Functions::load(library) }.map(|functions| Library(Arc::new(functions)));
            }
        }
        Err(format!("PostgreSQL's library {NAME} cannot be loaded: install it (`libpq5` on Debian)"))
    }
}

/// What a command returned.
pub(super) enum Answer {
    /// The values of the only row.
    Row(Vec<Vec<u8>>),
    /// The connection streams from now on.
    Stream,
}

/// A connection for replication, or for SQL.
pub(super) struct Connection {
    library: Library,
    inner: *mut c_void,
}

// SAFETY: libpq allows a connection in any thread, if only one uses it at a time. `Connection` is not `Sync`.
unsafe impl Send for Connection {}

impl Connection {
    /// Connects, within the time limits of the connection string.
    pub(super) fn open(library: &Library, conninfo: &str) -> Result<Connection, String> {
        // As PostgreSQL's WAL receiver does. The last value of a parameter counts.
        Connection::open_for_sql(library, &format!("{conninfo} replication=true dbname=replication"))
    }

    pub(super) fn open_for_sql(library: &Library, conninfo: &str) -> Result<Connection, String> {
        let conninfo = CString::new(conninfo).map_err(|error| error.to_string())?;
        // SAFETY: the text ends with a zero.
        let inner = unsafe { (library.0.connect)(conninfo.as_ptr()) };
        let connection = Connection { library: library.clone(), inner };
        // SAFETY: libpq accepts a null pointer here.
        match unsafe { (library.0.status)(inner) } {
            CONNECTION_OK => Ok(connection),
            _ => Err(connection.error()),
        }
    }

    fn error(&self) -> String {
        // SAFETY: the text belongs to the connection, and is copied at once.
        text(unsafe { (self.library.0.error)(self.inner) })
    }

    pub(super) fn parameter(&self, name: &CStr) -> String {
        // SAFETY: as above.
        text(unsafe { (self.library.0.parameter)(self.inner, name.as_ptr()) })
    }

    /// Whether the server has not closed the connection.
    pub(super) fn is_open(&mut self) -> bool {
        // SAFETY: the connection is open until this is dropped.
        unsafe {
            (self.library.0.consume)(self.inner) == 1 && (self.library.0.status)(self.inner) == CONNECTION_OK
        }
    }

    pub(super) fn socket(&self) -> BorrowedFd<'_> {
        // SAFETY: the connection keeps its socket until this is dropped.
        unsafe { BorrowedFd::borrow_raw((self.library.0.socket)(self.inner) as RawFd) }
    }

    /// Runs a command and waits for its result.
    pub(super) fn run(&mut self, command: &str) -> Result<Answer, String> {
        let command = CString::new(command).map_err(|error| error.to_string())?;
        // SAFETY: the result is freed below, after its values were copied.
        unsafe {
            let functions = &self.library.0;
            let result = (functions.execute)(self.inner, command.as_ptr());
            let answer = match (functions.result_status)(result) {
                COPY_BOTH | COPY_OUT => Ok(Answer::Stream),
                COMMAND_OK => Ok(Answer::Row(Vec::new())),
                TUPLES_OK if (functions.rows)(result) == 1 => {
                    let value = |column| {
                        let length =
                            usize::try_from((functions.length)(result, 0, column)).unwrap_or_default();
                        let begin = (functions.value)(result, 0, column).cast::<u8>();
                        std::slice::from_raw_parts(begin, length).to_vec()
                    };
                    Ok(Answer::Row((0..(functions.fields)(result)).map(value).collect()))
                }
                _ => Err(text((functions.result_error)(result))),
            };
            (functions.clear)(result);
            answer
        }
    }

    /// Runs a `COPY ... TO STDOUT`, and passes on each row as it arrives.
    pub(super) fn copy_out(&mut self, statement: &str, mut each: impl FnMut(&[u8])) -> Result<(), String> {
        self.run(statement)?;
        let functions = &self.library.0;
        let mut row: *mut c_char = null_mut();
        // SAFETY: libpq sets the row if it returns its length. Rows and the result are freed after their last use.
        unsafe {
            while let Ok(length @ 1..) = usize::try_from((functions.get_copy)(self.inner, &raw mut row, 0)) {
                each(std::slice::from_raw_parts(row.cast::<u8>(), length));
                (functions.free)(row.cast());
            }
            let result = (functions.next_result)(self.inner);
            let status = (functions.result_status)(result);
            (functions.clear)(result);
            if status == COMMAND_OK { Ok(()) } else { Err(self.error()) }
        }
    }

    /// Makes the methods below return at once.
    pub(super) fn set_nonblocking(&mut self) -> Result<(), String> {
        // SAFETY: the connection is open until this is dropped.
        let set = unsafe { (self.library.0.set_nonblocking)(self.inner, 1) };
        if set == 0 { Ok(()) } else { Err(self.error()) }
    }

    /// Takes what the server has sent from the socket.
    pub(super) fn consume(&mut self) -> Result<(), String> {
        // SAFETY: as above.
        let taken = unsafe { (self.library.0.consume)(self.inner) };
        if taken == 1 { Ok(()) } else { Err(self.error()) }
    }

    /// The next message of the stream, if one is there.
    pub(super) fn receive(&mut self) -> Result<Option<Vec<u8>>, String> {
        let mut buffer: *mut c_char = null_mut();
        // SAFETY: libpq sets the buffer if it returns its length, and the buffer is freed after it was copied.
        unsafe {
            match (self.library.0.get_copy)(self.inner, &raw mut buffer, 1) {
                0 => Ok(None),
                -1 => Err("the primary has ended the stream".to_owned()),
                length => match usize::try_from(length) {
                    Ok(length) => {
                        let message = std::slice::from_raw_parts(buffer.cast::<u8>(), length).to_vec();
                        (self.library.0.free)(buffer.cast());
                        Ok(Some(message))
                    }
                    Err(_) => Err(self.error()),
                },
            }
        }
    }

    /// Queues a message for the server.
    pub(super) fn send(&mut self, message: &[u8]) -> Result<(), String> {
        let length = c_int::try_from(message.len()).map_err(|error| error.to_string())?;
        // SAFETY: libpq copies the message.
        let queued = unsafe { (self.library.0.put_copy)(self.inner, message.as_ptr().cast(), length) };
        if queued == 1 { Ok(()) } else { Err(self.error()) }
    }

    /// Sends queued messages. Returns whether some are left.
    pub(super) fn flush(&mut self) -> Result<bool, String> {
        // SAFETY: the connection is open until this is dropped.
        match unsafe { (self.library.0.flush)(self.inner) } {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.error()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // SAFETY: nothing uses the connection after this.
        unsafe { (self.library.0.finish)(self.inner) }
    }
}

/// A text of libpq on one line.
fn text(words: *const c_char) -> String {
    if words.is_null() {
        return String::new();
    }
    // SAFETY: libpq ends its texts with a zero.
    let words = unsafe { CStr::from_ptr(words) }.to_string_lossy();
    words.split_whitespace().collect::<Vec<_>>().join(" ")
}
