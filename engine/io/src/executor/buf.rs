//! Aligned buffers for direct I/O. A buffer comes from the allocating core's pool and returns to the pool of
//! the core that drops it. Its memory is always initialized, with zeros or with its previous contents.

use crate::real::pool::Pool;
use crate::traits::Buf;
use flumen_model::node::limits::BLOCK_BYTES;
use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::ptr::NonNull;

thread_local! {
    static POOL: Pool<Memory> = const { Pool::new() };
}

/// A block-aligned allocation.
struct Memory {
    start: NonNull<u8>,
    len: usize,
}

// SAFETY: it exclusively owns its allocation, which is not tied to a thread.
unsafe impl Send for Memory {}

impl Memory {
    fn layout(len: usize) -> Layout {
        Layout::from_size_align(len, BLOCK_BYTES).expect("a buffer is far smaller than the address space")
    }

    fn zeroed(len: usize) -> Memory {
        assert!(len > 0, "an allocation is not empty");
        let layout = Memory::layout(len);
        // SAFETY: the layout is not empty.
        let start = unsafe { alloc_zeroed(layout) };
        Memory { start: NonNull::new(start).unwrap_or_else(|| handle_alloc_error(layout)), len }
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: allocated with this layout, and exclusively owned.
        unsafe { dealloc(self.start.as_ptr(), Memory::layout(self.len)) }
    }
}

/// An aligned buffer.
pub struct CoreBuf {
    memory: Option<Memory>,
    /// At most the size of the allocation.
    len: usize,
}

impl CoreBuf {
    /// A buffer that may still hold its previous contents.
    pub(crate) fn unzeroed(len: usize) -> CoreBuf {
        assert!(len > 0 && len.is_multiple_of(BLOCK_BYTES), "buffers are whole blocks, not {len} bytes");
        // Use few size classes, at most an eighth apart, because large writes rarely have the same length
        // twice.
        let size = len.next_multiple_of(len.next_power_of_two() / 16);
        let kept = POOL.with(|pool| pool.take(size));
        CoreBuf { memory: Some(kept.unwrap_or_else(|| Memory::zeroed(size))), len }
    }

    fn memory(&self) -> &Memory {
        self.memory.as_ref().expect("taken only on drop")
    }
}

impl AsRef<[u8]> for CoreBuf {
    fn as_ref(&self) -> &[u8] {
        let memory = self.memory();
        // SAFETY: the memory is initialized and at least this long. Mutation needs a mutable borrow, and the
        // kernel writes only while an operation owns the buffer.
        unsafe { std::slice::from_raw_parts(memory.start.as_ptr(), self.len) }
    }
}

impl Buf for CoreBuf {
    fn bytes(&self) -> &[u8] {
        self.as_ref()
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        let memory = self.memory();
        // SAFETY: as in `as_ref`, and `self` is borrowed mutably.
        unsafe { std::slice::from_raw_parts_mut(memory.start.as_ptr(), self.len) }
    }
}

impl Drop for CoreBuf {
    fn drop(&mut self) {
        if let Some(memory) = self.memory.take() {
            // An exiting thread has no pool any more, so the memory is freed.
            let _ = POOL.try_with(|pool| pool.put(memory.len, memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_reused_and_may_be_dropped_on_another_thread() {
        let mut first = CoreBuf::unzeroed(BLOCK_BYTES);
        first.bytes_mut().fill(1);
        let at = first.bytes().as_ptr();
        drop(first);
        let again = CoreBuf::unzeroed(BLOCK_BYTES);
        assert_eq!((again.bytes().as_ptr(), again.bytes()[9]), (at, 1));
        std::thread::spawn(move || drop(again)).join().expect("it only drops");
    }

    #[test]
    fn a_large_buffer_is_reused_for_a_similar_length() {
        // New memory is zeroed, even if the allocator returns the same address.
        CoreBuf::unzeroed(245 * BLOCK_BYTES).bytes_mut()[9] = 1;
        let again = CoreBuf::unzeroed(251 * BLOCK_BYTES);
        assert_eq!((again.bytes()[9], again.bytes().len()), (1, 251 * BLOCK_BYTES));
    }
}
