//! The contract of the I/O traits, as tests that run against every backend. They check only what the traits
//! guarantee, and nothing about performance.
#![allow(clippy::unwrap_used, reason = "a test, helpers included")]

mod channels;
mod files;
mod names;
mod sockets;
mod streams;
mod tasks;

mod on_any;
mod on_glommio;
mod on_mem;
mod on_plain;
mod on_ring;
mod restricted;

#[path = "../../../src/polling.rs"]
mod polling;
#[path = "../../../src/seccomp.rs"]
mod seccomp;
#[path = "../../../src/skip.rs"]
mod skip;

use flumen_io::{IoBackend, Machine};
use polling::{eventually, poll_once_and_drop};
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use tempfile::TempDir;

/// A machine and an empty directory to work in.
pub(crate) struct Fixture<M> {
    pub(crate) machine: M,
    pub(crate) dir: PathBuf,
    /// Removes a real directory on drop.
    pub(crate) keep: Option<TempDir>,
}

impl<M: Machine> Fixture<M> {
    /// Runs one main future per core to completion.
    pub(crate) fn run(self, mains: Vec<Main<M::Backend>>) {
        self.machine.run(mains).unwrap();
        drop(self.keep);
    }

    /// Runs on a single core.
    pub(crate) fn one_core<F>(self, main: impl FnOnce(M::Backend, PathBuf) -> F + Send + 'static)
    where
        F: Future<Output = ()> + 'static,
    {
        let dir = self.dir.clone();
        self.run(vec![main_of(move |backend| main(backend, dir))]);
    }
}

pub(crate) type Main<B> = Box<dyn FnOnce(B) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// One core's main future, boxed so that each core can have a different one.
pub(crate) fn main_of<B, F>(main: impl FnOnce(B) -> F + Send + 'static) -> Main<B>
where
    F: Future<Output = ()> + 'static,
{
    Box::new(move |backend| Box::pin(main(backend)))
}

/// Declares one test per contract function for a backend. `$fixtures` returns the fixtures to run each test
/// on.
macro_rules! contract {
    ($fixtures:path: $($module:ident :: { $($test:ident),* $(,)? })*) => {
        $(mod $module {
            $(#[test]
            fn $test() {
                for fixture in $fixtures() {
                    crate::$module::$test(fixture);
                }
            })*
        })*
    };
}
pub(crate) use contract;

/// Declares all contract tests.
macro_rules! whole_contract {
    ($fixtures:path) => {
        crate::contract! { $fixtures:
            files::{
                written_data_is_read_back_after_reopening,
                durable_writes_and_syncs_keep_the_bytes,
                dropping_the_cache_loses_no_write,
                unaligned_and_forbidden_operations_are_rejected,
                a_read_ends_at_the_end_of_the_file,
                allocated_space_reads_as_zeros,
                truncate_shrinks_and_extends_with_zeros,
                concurrent_writes_all_complete,
                a_cancelled_write_corrupts_neither_memory_nor_file,
                an_open_file_survives_rename_and_unlink,
                cancelled_size_changes_still_complete,
                create_new_rejects_an_existing_file,
            }
            names::{
                an_open_file_is_only_at_the_path_that_names_it,
                directories_are_created_listed_and_removed,
                a_rename_replaces_the_target,
                abandoned_renames_and_unlinks_still_complete,
                a_lock_has_one_holder,
                free_space_is_reported,
            }
            tasks::{
                timers_fire_in_order_and_never_early,
                a_task_runs_detached_or_returns_its_value,
                spawn_does_not_run_on_the_callers_stack,
                yielding_loops_starve_no_task,
                entropy_varies_and_clocks_advance,
                a_timeout_ends_a_wait,
                computations_beyond_the_queue_wait_and_return_their_values,
                cancelled_computations_do_not_block_later_ones,
            }
            channels::{
                values_arrive_in_order,
                a_full_channel_applies_backpressure,
                all_waiting_senders_complete,
                send_returns_the_value_after_the_receiver_is_dropped,
                a_closed_channel_delivers_its_remaining_values,
                ten_thousand_round_trips_between_cores,
            }
            sockets::{
                an_address_in_use_is_refused,
                connecting_to_a_closed_port_is_refused,
                two_hundred_connections_are_served,
                a_disconnected_client_does_not_stop_accepting,
                a_dropped_accept_loses_no_connection,
                a_closed_listener_fails_accepts_and_frees_the_port,
                a_stream_moves_to_another_core_with_unread_bytes,
            }
            streams::{
                bytes_arrive_in_order,
                a_slow_reader_applies_backpressure,
                each_direction_shuts_down_separately,
                the_end_is_seen_when_it_arrives_with_the_last_bytes,
                the_end_is_seen_without_a_read,
                a_dropped_read_loses_nothing,
                a_reset_ends_a_write,
                shutdown_wakes_a_waiting_read,
                shutdown_wakes_a_waiting_write,
                both_directions_run_at_once,
                a_dropped_write_closes_the_stream,
            }
        }
    };
}
pub(crate) use whole_contract;
