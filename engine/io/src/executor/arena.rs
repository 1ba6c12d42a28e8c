//! A core's memory for direct I/O and for cached batches. It consists of huge pages if the kernel grants
//! them: a device transfers one physical run several times faster than scattered 4 KiB pages. The arena grows
//! with use, and keeps its memory until its core has stopped and its last extent is dropped.

use super::free_list::FreeList;
use crate::real::numa;
use crossbeam_queue::SegQueue;
use std::alloc::{Layout, handle_alloc_error};
use std::cell::RefCell;
use std::ops::Range;
use std::ptr::{null_mut, with_exposed_provenance_mut};
use std::sync::Arc;

const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The address space that is reserved at a time.
const REGION_BYTES: usize = 64 << 20;
/// The arena faults in up to this much ahead of its use, and at most a quarter of its size.
const LEAD_BYTES_MAX: usize = 8 << 20;

thread_local! {
    static ARENA: RefCell<Arena> = RefCell::default();
}

/// An anonymous mapping.
struct Region(Range<usize>);

impl Region {
    fn map(len: usize) -> Region {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the kernel chooses the address, so no existing memory is affected.
        let start = unsafe { libc::mmap(null_mut(), len, access, flags, -1, 0) };
        if start == libc::MAP_FAILED {
            handle_alloc_error(
                Layout::array::<u8>(len).expect("a buffer is far smaller than the address space"),
            );
        }
        Region(start.expose_provenance()..start.addr() + len)
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and every extent of it keeps it alive.
        unsafe { libc::munmap(with_exposed_provenance_mut(self.0.start), self.0.len()) };
    }
}

#[derive(Clone, Copy)]
#[repr(i32)]
enum Advice {
    HugePages = libc::MADV_HUGEPAGE,
    FaultIn = libc::MADV_POPULATE_WRITE,
}

/// If the kernel refuses, the arena has ordinary pages, or faults them in at their first use.
fn advise(range: &Range<usize>, advice: Advice) {
    if !cfg!(miri) {
        // SAFETY: neither advice changes the contents of any memory.
        unsafe { libc::madvise(with_exposed_provenance_mut(range.start), range.len(), advice as i32) };
    }
}

/// The part of an arena that its extents refer to, from any thread.
#[derive(Default)]
struct Shared {
    regions: SegQueue<Region>,
    /// Extents that other threads have dropped.
    returned: SegQueue<Range<usize>>,
}

#[derive(Default)]
struct Arena {
    shared: Arc<Shared>,
    free: FreeList,
    /// The rest of the newest region, which has never been in `free`.
    unused: Range<usize>,
    used_bytes: usize,
    /// The size to which it grows without demand.
    reserved_bytes: usize,
    /// The addresses to fault in next. It is empty once they are taken.
    ahead: Range<usize>,
}

impl Arena {
    fn allocate(&mut self, len: usize) -> Extent {
        while let Some(range) = self.shared.returned.pop() {
            self.free.put(range);
        }
        loop {
            match self.free.take(len) {
                Some(range) => return Extent { range, shared: self.shared.clone() },
                None => self.grow(len.next_multiple_of(HUGE_PAGE_BYTES)),
            }
        }
    }

    fn fault_in(&self, range: Range<usize>) -> impl FnOnce() + Send + use<> {
        let mapped = self.shared.clone();
        move || {
            advise(&range, Advice::FaultIn);
            drop(mapped);
        }
    }

    #[cold]
    fn grow(&mut self, len: usize) {
        if self.unused.len() < len {
            // The padding for the alignment also keeps the free list from joining two regions.
            let region = Region::map(len.max(REGION_BYTES) + HUGE_PAGE_BYTES);
            let start = region.0.start.next_multiple_of(HUGE_PAGE_BYTES);
            self.free.put(std::mem::replace(&mut self.unused, start..start + len.max(REGION_BYTES)));
            self.ahead = start..start;
            advise(&self.unused, Advice::HugePages);
            numa::prefer_local_node(&self.unused);
            self.shared.regions.push(region);
        }
        self.free.put(self.unused.start..self.unused.start + len);
        self.unused.start += len;
        self.used_bytes += len;
        let lead = (self.used_bytes / 4).min(LEAD_BYTES_MAX) / HUGE_PAGE_BYTES * HUGE_PAGE_BYTES;
        self.ahead = self.ahead.start.max(self.unused.start)..(self.unused.start + lead).min(self.unused.end);
    }
}

/// After this thread's arena has grown, a job for another thread that faults in the pages that it will need
/// next.
pub(super) fn take_prefault() -> Option<impl FnOnce() + Send> {
    ARENA.with_borrow_mut(|arena| {
        let range = Some(arena.ahead.clone()).filter(|range| !range.is_empty())?;
        arena.ahead.start = range.end;
        Some(arena.fault_in(range))
    })
}

/// Adds to the size that [`take_reserved`] gives this thread's arena.
pub(super) fn reserve(bytes: usize) {
    ARENA.with_borrow_mut(|arena| arena.reserved_bytes += bytes);
}

/// Grows this thread's arena by a page toward its reserved size. Returns the job that faults it in.
pub(super) fn take_reserved() -> Option<impl FnOnce() + Send> {
    ARENA.with_borrow_mut(|arena| {
        (arena.used_bytes < arena.reserved_bytes).then(|| {
            arena.grow(HUGE_PAGE_BYTES);
            arena.fault_in(arena.unused.start - HUGE_PAGE_BYTES..arena.unused.start)
        })
    })
}

/// Memory of an arena, with zeros or its previous contents. It may be dropped on any thread.
pub(super) struct Extent {
    range: Range<usize>,
    shared: Arc<Shared>,
}

impl Extent {
    /// Takes memory from this thread's arena. It is aligned to a block if all lengths are whole blocks.
    pub(super) fn allocate(len: usize) -> Extent {
        ARENA.with_borrow_mut(|arena| arena.allocate(len))
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        // SAFETY: the range is mapped, initialized and part of no other extent. Mutation needs a mutable
        // borrow, and the kernel writes only while an operation owns the extent.
        unsafe { std::slice::from_raw_parts(with_exposed_provenance_mut(self.range.start), self.range.len()) }
    }

    #[inline]
    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `bytes`, and `self` is borrowed mutably.
        unsafe {
            std::slice::from_raw_parts_mut(with_exposed_provenance_mut(self.range.start), self.range.len())
        }
    }
}

impl Drop for Extent {
    fn drop(&mut self) {
        let freed = ARENA.try_with(|arena| {
            let arena = &mut *arena.borrow_mut();
            Arc::ptr_eq(&arena.shared, &self.shared).then(|| arena.free.put(self.range.clone()))
        });
        if !matches!(freed, Ok(Some(()))) {
            self.shared.returned.push(self.range.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extent_returns_to_its_arena_from_another_thread() {
        let mut first = Extent::allocate(4096);
        assert_eq!(first.range.start % HUGE_PAGE_BYTES, 0);
        first.bytes_mut()[9] = 1;
        std::thread::spawn(move || drop(first)).join().unwrap();
        assert_eq!(Extent::allocate(4096).bytes()[9], 1);
    }

    #[test]
    fn reserved_memory_includes_the_used_and_serves_later_extents() {
        let _used = Extent::allocate(HUGE_PAGE_BYTES);
        reserve(3 * HUGE_PAGE_BYTES);
        assert_eq!(std::iter::from_fn(take_reserved).count(), 2);
        let _later = Extent::allocate(2 * HUGE_PAGE_BYTES);
        assert_eq!(ARENA.with_borrow(|arena| arena.used_bytes), 3 * HUGE_PAGE_BYTES);
    }

    #[test]
    #[cfg_attr(miri, ignore = "makes system calls")]
    fn the_memory_prefers_the_numa_node_of_its_core() {
        if numa::policy(None) != Some(libc::MPOL_DEFAULT) {
            return crate::skip::skip("this process cannot choose a NUMA policy");
        }
        let extent = Extent::allocate(4096);
        assert_eq!(numa::policy(Some(extent.range.start)), Some(libc::MPOL_PREFERRED));
    }

    #[test]
    fn an_extent_outlives_its_thread() {
        let mut extent = std::thread::spawn(|| Extent::allocate(4096)).join().unwrap();
        extent.bytes_mut()[4095] += 7;
        assert_eq!(extent.bytes()[4095], 7);
    }

    #[test]
    #[cfg_attr(miri, ignore = "maps too much")]
    fn a_late_prefault_keeps_the_contents_and_an_extent_may_exceed_a_region() {
        let _small = Extent::allocate(4096);
        assert!(take_prefault().is_none(), "an idle node stays small");
        let _large = Extent::allocate(16 << 20);
        let prefault = take_prefault().unwrap();
        assert!(take_prefault().is_none());
        let mut extents = [HUGE_PAGE_BYTES, REGION_BYTES + 4096].map(Extent::allocate);
        extents.iter_mut().for_each(|extent| *extent.bytes_mut().last_mut().unwrap() = 5);
        prefault();
        assert!(extents.iter().all(|extent| extent.bytes().last() == Some(&5)));
    }
}
