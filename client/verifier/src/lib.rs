//! The trusted core as a WebAssembly module, for the page in `page/`. `build.py` combines the two.
//!
//! The module has no imports, so it can reach nothing but its own memory. The page uses a new
//! instance for each check: it calls [`reserve`] and fills the buffer for each input, then calls
//! [`check`], and reads the report as JSON from [`report`].

use std::cell::RefCell;

mod verdict;
mod view;

use candor_verify::time::Micros;
use verdict::Request;

/// The number of inputs: [`check`] names them in order. The time is in milliseconds, as text.
const INPUTS: usize = 9;

thread_local! {
    static BUFFERS: RefCell<[Vec<u8>; INPUTS]> = RefCell::default();
    static REPORT: RefCell<Vec<u8>> = RefCell::default();
}

/// Allocates an input and returns its address, which is null for an unknown input.
#[expect(unsafe_code, reason = "the attribute exports the function")]
#[unsafe(no_mangle)]
pub extern "C" fn reserve(input: usize, len: usize) -> *mut u8 {
    BUFFERS.with_borrow_mut(|buffers| {
        let Some(buffer) = buffers.get_mut(input) else {
            return std::ptr::null_mut();
        };
        *buffer = vec![0; len];
        buffer.as_mut_ptr()
    })
}

/// Verifies the inputs, and returns the length of the report.
#[expect(unsafe_code, reason = "the attribute exports the function")]
#[unsafe(no_mangle)]
pub extern "C" fn check() -> usize {
    let [
        evidence,
        policy,
        subject,
        tenant,
        origin,
        complete,
        now,
        contents,
        issued,
    ] = BUFFERS.take();
    let optional_text =
        |bytes: &[u8]| (!bytes.is_empty()).then(|| String::from_utf8_lossy(bytes).into());
    let request = Request {
        evidence,
        policy,
        subject: optional_text(&subject),
        tenant: optional_text(&tenant),
        origin: optional_text(&origin),
        require_complete: !complete.is_empty(),
        require_contents: !contents.is_empty(),
        require_issued: !issued.is_empty(),
    };

    let now = String::from_utf8_lossy(&now).parse().unwrap_or_default();
    let report = view::to_json(&verdict::verify(&request), Micros::from_millis(now));
    REPORT.set(report.to_bytes());
    REPORT.with_borrow(Vec::len)
}

/// Returns the address of the report.
#[expect(unsafe_code, reason = "the attribute exports the function")]
#[unsafe(no_mangle)]
pub extern "C" fn report() -> *const u8 {
    REPORT.with_borrow(Vec::as_ptr)
}
