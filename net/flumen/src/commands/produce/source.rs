//! The input of `flumen produce`, which SIGTERM or SIGINT ends. The bytes that are in a pipe by then are still
//! read, because their writer has no other copy.

use crate::commands::lines::Utf16Converter;
use flumen_cli::print::{self, units};
use flumen_model::{Code, Error, Result};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a signal can go unnoticed by a read.
const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
/// The time for the last acks. It is below the 10 s after which Docker sends SIGKILL.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The error of a read that a signal has ended. The system never reports this kind.
const CUT: io::ErrorKind = io::ErrorKind::Other;

/// A file, pipe or terminal. Its clones share one position.
#[derive(Clone)]
pub(super) struct Source {
    name: Arc<str>,
    reader: Arc<Mutex<Reader>>,
    /// The number of lines that need no further ack.
    finished_lines: Arc<AtomicU64>,
}

/// The input after any conversion, and the count of its lines.
struct Reader {
    input: Box<dyn Read + Send>,
    /// A regular file keeps its unread lines.
    is_regular: bool,
    /// The signal that has arrived; 0 if none.
    signal: Arc<AtomicUsize>,
    /// A read has failed because of the signal.
    is_cut: bool,
    line_feeds: u64,
    is_mid_line: bool,
}

/// The bytes of a file, up to a signal. A read then fails with [`CUT`].
struct InterruptibleFile {
    file: File,
    is_regular: bool,
    signal: Arc<AtomicUsize>,
    /// After a signal: the bytes that are still to be read.
    left_bytes: Option<u64>,
}

impl Source {
    pub(super) fn new(file: File, name: &str, is_regular: bool, is_raw: bool) -> Source {
        let signal = Arc::<AtomicUsize>::default();
        let bytes = InterruptibleFile { file, is_regular, signal: signal.clone(), left_bytes: None };
        let input: Box<dyn Read + Send> =
            if is_raw { Box::new(bytes) } else { Box::new(Utf16Converter::new(bytes)) };
        let reader = Reader { input, is_regular, signal, is_cut: false, line_feeds: 0, is_mid_line: false };
        Source { name: name.into(), reader: Arc::new(Mutex::new(reader)), finished_lines: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Reader> {
        self.reader.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a signal end the input. The producer's calls can block for minutes, so a thread ends the process if
    /// the acks are late. A second signal changes nothing, because `timeout` sends two.
    pub(super) fn end_on_signals(&self) -> Result<()> {
        for signal in [SIGTERM, SIGINT] {
            signal_hook::flag::register_usize(signal, self.lock().signal.clone(), signal as usize)
                .map_err(signal_error)?;
        }
        let mut signals = Signals::new([SIGTERM, SIGINT]).map_err(signal_error)?;
        let source = self.clone();
        let watch = move || {
            signals.forever().next();
            std::thread::sleep(FLUSH_TIMEOUT);
            source.exit_with_unacknowledged_lines()
        };
        std::thread::Builder::new().spawn(watch).map(drop).map_err(signal_error)
    }

    pub(super) fn add_finished_lines(&self, count: u64) {
        self.finished_lines.fetch_add(count, Ordering::Relaxed);
    }

    fn exit_with_unacknowledged_lines(&self) {
        // The lock is kept, so that the other thread neither reads nor reports a success.
        let mut reader = self.lock();
        let _ = io::copy(&mut *reader, &mut io::sink());
        let lines = reader.line_feeds + u64::from(reader.is_mid_line);
        let missing = lines.saturating_sub(self.finished_lines.load(Ordering::Relaxed));
        let mut message = format!(
            "failed to store up to {} of the {} read from {}: the node has not acknowledged them within {} s \
             of the signal",
            units::count(missing),
            units::counted(lines, "line"),
            self.name,
            FLUSH_TIMEOUT.as_secs()
        );
        if reader.is_regular && reader.is_cut {
            message += "; the rest of the file was not read";
        }
        std::process::exit(print::fail(&Error::new(Code::Timeout, message)).number().into());
    }

    /// Whether a signal, and not the end of the input, has ended the reading.
    pub(super) fn is_cut(&self) -> bool {
        self.lock().is_cut
    }

    /// Ends the process by the signal that has cut the input, as its sender expects. Returns an error instead if
    /// lines were left behind.
    pub(super) fn exit_by_signal(&self) -> Error {
        let reader = self.lock();
        let (name, lines) = (&self.name, reader.line_feeds);
        let message = if reader.is_regular {
            format!("stopped by a signal: the lines of {name} after line {lines} are not stored")
        } else if reader.is_mid_line {
            format!("stopped by a signal: 1 unfinished line of {name} is not stored, nor is later input")
        } else {
            let _ =
                signal_hook::low_level::emulate_default_handler(reader.signal.load(Ordering::Relaxed) as i32);
            "stopped by a signal".to_owned()
        };
        Error::new(Code::NotReady, message)
    }
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.lock().read(buffer)
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer).inspect_err(|error| self.is_cut |= error.kind() == CUT)?;
        self.line_feeds += buffer[..read].iter().filter(|byte| **byte == b'\n').count() as u64;
        self.is_mid_line = buffer[..read].last().map_or(self.is_mid_line, |last| *last != b'\n');
        Ok(read)
    }
}

impl InterruptibleFile {
    fn is_signalled(&self) -> bool {
        self.signal.load(Ordering::Relaxed) != 0
    }

    fn is_at_end_of_file(&mut self) -> io::Result<bool> {
        Ok(self.is_regular && self.file.stream_position()? >= self.file.metadata()?.len())
    }

    /// Waits for input or a signal.
    fn wait(&self) -> io::Result<()> {
        while !self.is_signalled() {
            match poll(&mut [PollFd::new(&self.file, PollFlags::IN)], Some(&POLL_TIMEOUT)) {
                Ok(0) | Err(Errno::INTR) => {}
                ready => return Ok(ready.map(drop)?),
            }
        }
        Ok(())
    }

    /// Reads no more than had arrived at the signal, so that a busy writer cannot delay the exit.
    fn read_remainder(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let arrived =
            || if self.is_regular { 0 } else { rustix::io::ioctl_fionread(&self.file).unwrap_or(0) };
        let left_bytes = self.left_bytes.unwrap_or_else(arrived);
        let read = (&self.file).take(left_bytes).read(buffer)?;
        self.left_bytes = Some(left_bytes - read as u64);
        Ok(read)
    }
}

impl Read for InterruptibleFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait()?;
        let read = if self.is_signalled() { self.read_remainder(buffer)? } else { self.file.read(buffer)? };
        // The same signal may have ended the writer, so an unfinished last line must not become a record.
        if read == 0 && self.is_signalled() && !self.is_at_end_of_file()? {
            return Err(io::Error::new(CUT, "stopped by a signal"));
        }
        Ok(read)
    }
}

fn signal_error(error: io::Error) -> Error {
    Error::new(Code::LimitReached, format!("failed to install signal handlers: {error}"))
}
