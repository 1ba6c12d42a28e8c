//! The key `q`, which ends `flumen top`. A thread reads it, because a sample may wait for a node.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use std::io::stdin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// The terminal's earlier modes, which a drop restores.
pub(super) struct QuitKey(Termios);

impl QuitKey {
    /// Ends the process at the key. `None` if standard input is not a terminal that this process may read.
    pub(super) fn watch() -> Option<QuitKey> {
        let saved = tcgetattr(stdin()).ok().filter(|_| !is_in_background())?;
        let mut modes = saved.clone();
        let signal = Arc::new(AtomicUsize::new(0));
        for number in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
            let _ = signal_hook::flag::register_usize(number, signal.clone(), number as usize);
        }
        modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        let _ = tcsetattr(stdin(), OptionalActions::Now, &modes);
        let terminal = QuitKey(saved.clone());
        std::thread::spawn(move || {
            while signal.load(Ordering::Relaxed) == 0 && !is_quit_pressed() {}
            drop(terminal);
            if let number @ 1.. = signal.load(Ordering::Relaxed) {
                let _ = signal_hook::low_level::emulate_default_handler(number as i32);
            }
            std::process::exit(0)
        });
        Some(QuitKey(saved))
    }
}

impl Drop for QuitKey {
    fn drop(&mut self) {
        if !is_in_background() {
            let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
        }
    }
}

/// The kernel stops a background process, such as one under timeout(1), that reads or changes its terminal.
fn is_in_background() -> bool {
    tcgetpgrp(stdin()).is_ok_and(|group| group != rustix::process::getpgrp())
}

/// A terminal that has closed counts as the key.
fn is_quit_pressed() -> bool {
    let input = stdin();
    let mut key = [0];
    poll(&mut [PollFd::new(&input, PollFlags::IN)], Some(&POLL_TIMEOUT)) == Ok(1)
        && (rustix::io::read(&input, &mut key) != Ok(1) || key.eq_ignore_ascii_case(b"q"))
}
