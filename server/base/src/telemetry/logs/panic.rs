//! A panic is a log line and the end of the process.
//!
//! A server that lost a thread is not a server; what is durable is on disk and
//! a restart recovers it. Exit status 2, as the operators' tooling expects.
//!
//! Storage engines panic where their files make no sense. That is an error like any
//! other about damaged files, and ends the process like one, unless the engine's
//! caller contains it (`base/contained`).

use std::backtrace::Backtrace;
use std::panic::PanicHookInfo;

/// Installs the hook for the whole process.
pub fn exit_on_panic() {
    std::panic::set_hook(Box::new(|info| {
        let place = info.location().map_or("", |place| place.file());
        if ENGINES.iter().any(|engine| place.contains(engine)) {
            let text = text_of(info);
            tracing::error!(severity = "fatal", place, "{ENGINE_GAVE_UP}: {text}");
            if let Some(note) = crate::contained::ON_ENGINE_PANIC.get() {
                note();
            }
            super::flush();
            std::process::exit(FATAL_EXIT_STATUS);
        }
        write_line(info);
        super::flush();
        std::process::exit(PANIC_EXIT_STATUS);
    }));
    crate::contained::hide_from_hook();
}

fn text_of(info: &PanicHookInfo<'_>) -> String {
    let text = info.payload_as_str();
    text.unwrap_or("panic without a message").to_owned()
}

fn write_line(info: &PanicHookInfo<'_>) {
    let text = text_of(info);
    let place = info
        .location()
        .map_or_else(String::new, ToString::to_string);
    let thread = std::thread::current()
        .name()
        .unwrap_or("unnamed")
        .to_owned();
    let stacktrace = Backtrace::force_capture().to_string();
    tracing::error!(severity = "panic", place, thread, stacktrace, "{text}");
}

const PANIC_EXIT_STATUS: i32 = 2;
const FATAL_EXIT_STATUS: i32 = 1;
/// Parts of the paths of the engines' sources, as panics tell them.
const ENGINES: [&str; 2] = ["/redb-", "/sled-"];
const ENGINE_GAVE_UP: &str = "the storage engine cannot make sense of its files; if this \
                              happens at the next start too, replace this member";
