//! Copy-on-write pages with cheap snapshots. Apart from prefetching, this is the crate's only `unsafe` code.
//!
//! Pages are grouped into directories of 256, and a snapshot clones only the directory pointers. A writer
//! copies a shared directory or page before modifying it.
//!
//! Checking the reference count on every write would need a locked instruction on the page's first cache
//! line. Instead, each pointer records the *epoch* in which it was last known to be unique. Taking a snapshot
//! or sharing a page starts a new epoch.

use crate::cpu_cache::prefetch_line;
use std::{
    cell::UnsafeCell,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

pub(crate) const DIRECTORY_PAGES: usize = 256;

/// Returns the usable page size of a `total`-byte allocation, where `total` is a power of two.
///
/// This excludes the reference counts. Above 4 KiB it also excludes 8 bytes of slack, because allocators
/// round such sizes up unless they are slightly below a power of two.
pub(crate) const fn page_bytes(total: usize) -> usize {
    total - 2 * size_of::<usize>() - if total > 4096 { 8 } else { 0 }
}

/// A sparse array of copy-on-write pages of type `P`, numbered from 0.
#[derive(Debug)]
pub(crate) struct CowPages<P> {
    directories: Vec<Pointer<Directory<P>>>,
    /// The number of directories dropped from the front.
    dropped: usize,
    /// The number of pages. It is cached because procedure calls wait while memory usage is measured.
    count: usize,
    /// The current epoch, which is never 0. It is atomic so that several threads can read a snapshot. Only
    /// taking a snapshot and [`CowPages::share`] advance it.
    epoch: AtomicU64,
    /// The read-only zero page that stands in for all [released](CowPages::release) pages.
    zeros: Option<Pointer<P>>,
}

#[derive(Debug)]
struct Directory<P> {
    pages: [Option<Pointer<P>>; DIRECTORY_PAGES],
}

/// A pointer to a page or directory that may be shared with snapshots.
#[derive(Debug)]
struct Pointer<T> {
    target: Arc<Shared<T>>,
    /// The epoch in which `target` was last known to be unique, or 0 if never.
    owned_in: u64,
}

#[derive(Debug)]
struct Shared<T>(UnsafeCell<T>);

#[allow(unsafe_code, reason = "other threads read shared pages while the owner writes to unshared ones")]
// SAFETY: Any pointer can obtain `&T`, but only a unique pointer can obtain `&mut T` (see `Pointer::write`).
// `Arc<T>` allows the same access through `Arc::get_mut`, with the same bounds.
unsafe impl<T: Send + Sync> Sync for Shared<T> {}

impl<T> Pointer<T> {
    #[inline(always)]
    fn new(value: T, epoch: u64) -> Pointer<T> {
        Pointer { target: Arc::new(Shared(UnsafeCell::new(value))), owned_in: epoch }
    }

    #[inline]
    fn read(&self) -> &T {
        #[allow(unsafe_code, reason = "the cell is behind a reference count")]
        // SAFETY: A `&mut T` exists only while `write` mutably borrows the sole pointer to the target. That
        // cannot happen while `self`, which points to the target, is borrowed here.
        unsafe {
            &*self.target.0.get()
        }
    }
}

impl<T: Clone> Pointer<T> {
    /// Returns the target for writing, copying it first if it is shared. `epoch` must be the current epoch of
    /// the owning `CowPages`.
    #[inline]
    fn write(&mut self, epoch: u64) -> &mut T {
        if self.owned_in != epoch {
            self.make_unique(epoch);
        }

        #[allow(unsafe_code, reason = "epochs avoid checking the reference count on every write")]
        // SAFETY: `owned_in == epoch` means that `make_unique` or `new` found this pointer unique in the
        // current epoch. It cannot have been duplicated since then:
        // - `Directory::clone` is called only by `make_unique`, on a directory that has not been written in
        //   this epoch. None of its pages can be owned in this epoch.
        // - `CowPages::share_directories` and `CowPages::share` both start a new epoch.
        // The pointer is therefore still unique, and it is borrowed mutably.
        unsafe {
            &mut *self.target.0.get()
        }
    }

    #[cold]
    #[inline(never)]
    fn make_unique(&mut self, epoch: u64) {
        debug_assert_ne!(epoch, 0, "epoch 0 marks a shared pointer");
        if Arc::get_mut(&mut self.target).is_none() {
            self.target = Arc::new(Shared(UnsafeCell::new(self.read().clone())));
        }
        self.owned_in = epoch;
    }
}

impl<P> Directory<P> {
    /// Prefetches the reference counts of all pages. Otherwise their cache misses would dominate the cost of
    /// cloning or dropping a directory.
    fn prefetch_counts(&self) {
        for page in self.pages.iter().flatten() {
            prefetch_line(Arc::as_ptr(&page.target));
        }
    }
}

impl<P> Drop for Directory<P> {
    fn drop(&mut self) {
        self.prefetch_counts();
    }
}

impl<P> Clone for Directory<P> {
    fn clone(&self) -> Directory<P> {
        self.prefetch_counts();
        Directory { pages: std::array::from_fn(|slot| self.pages[slot].as_ref().map(Pointer::share)) }
    }
}

impl<T> Pointer<T> {
    #[inline]
    fn ptr_eq(&self, other: &Pointer<T>) -> bool {
        Arc::ptr_eq(&self.target, &other.target)
    }

    /// Returns a second pointer to the same target, not marked as unique. The caller must ensure that
    /// `self.owned_in` is not the current epoch, because `self` is no longer unique either.
    fn share(&self) -> Pointer<T> {
        Pointer { target: self.target.clone(), owned_in: 0 }
    }
}

/// An immutable snapshot of a single page.
#[derive(Debug)]
pub(crate) struct Page<P>(Pointer<P>);

impl<P> std::ops::Deref for Page<P> {
    type Target = P;

    fn deref(&self) -> &P {
        self.0.read()
    }
}

impl<P> Default for CowPages<P> {
    fn default() -> CowPages<P> {
        CowPages { directories: Vec::new(), dropped: 0, count: 0, epoch: AtomicU64::new(1), zeros: None }
    }
}

impl<P> Clone for CowPages<P> {
    fn clone(&self) -> CowPages<P> {
        self.freeze()
    }
}

impl<P> CowPages<P> {
    /// Returns a snapshot. Later writes to either copy do not affect the other.
    pub(crate) fn freeze(&self) -> CowPages<P> {
        self.share_directories(0..self.directories.len(), self.count)
    }

    /// Returns a snapshot of a range of directories. Writes to other directories cause no copying.
    pub(crate) fn freeze_part(&self, directories: Range<usize>) -> CowPages<P> {
        let pages =
            self.directories[directories.clone()].iter().flat_map(|directory| &directory.read().pages);
        self.share_directories(directories, pages.flatten().count())
    }

    fn share_directories(&self, directories: Range<usize>, count: usize) -> CowPages<P> {
        // The snapshot also starts in the new epoch, in which none of its pointers is marked as unique.
        let epoch = AtomicU64::new(self.epoch.fetch_add(1, Ordering::Relaxed) + 1);
        let dropped = self.dropped + directories.start;
        let directories = self.directories[directories].iter().map(Pointer::share).collect();
        CowPages { directories, dropped, count, epoch, zeros: None }
    }

    pub(crate) fn directories(&self) -> usize {
        self.directories.len()
    }

    /// Returns a snapshot of an existing page by cloning its pointer.
    pub(crate) fn share(&self, number: u32) -> Page<P> {
        // The page is no longer unique, so the next write must check its reference count again.
        self.epoch.fetch_add(1, Ordering::Relaxed);
        let directory = self.directories[self.directory(number)].read();
        let page = directory.pages[number as usize % DIRECTORY_PAGES].as_ref();
        Page(page.expect("the page exists").share())
    }

    /// Returns a page, which must exist.
    #[inline]
    pub(crate) fn page(&self, number: u32) -> &P {
        self.get(number).expect("the page exists")
    }

    #[inline]
    pub(crate) fn get(&self, number: u32) -> Option<&P> {
        self.pointer(number).map(Pointer::read)
    }

    #[inline]
    fn pointer(&self, number: u32) -> Option<&Pointer<P>> {
        let directory = self.directories.get(self.directory(number))?;
        directory.read().pages[number as usize % DIRECTORY_PAGES].as_ref()
    }

    /// Returns whether a page has not been written since the snapshot `before`.
    pub(crate) fn is_unchanged_since(&self, before: &CowPages<P>, number: u32) -> bool {
        let now = self.pointer(number);
        let before = before.pointer(number);
        now.zip(before).is_some_and(|(now, before)| now.ptr_eq(before))
    }

    /// Iterates over the pages that changed since the snapshot `before`, or over all pages if it is `None`.
    pub(crate) fn changed_since<'a>(
        &'a self,
        before: Option<&'a CowPages<P>>,
    ) -> impl Iterator<Item = (u32, &'a P)> {
        let directories = self.numbers().step_by(DIRECTORY_PAGES).zip(&self.directories);
        directories.flat_map(move |(first, now)| {
            let before = before.and_then(|before| before.directories.get(before.directory(first)));
            // Writing a page first copies its directory, so a shared directory has no changes.
            let is_same = before.is_some_and(|before| now.ptr_eq(before));
            let before = before.map(|before| &before.read().pages);
            let slots = if is_same { 0..0 } else { 0..DIRECTORY_PAGES };
            let pages = &now.read().pages;

            slots.filter_map(move |slot| {
                let page = pages[slot].as_ref()?;
                let before = before.and_then(|before| before[slot].as_ref());
                (!before.is_some_and(|before| page.ptr_eq(before)))
                    .then(|| (first + slot as u32, page.read()))
            })
        })
    }

    /// Returns the index of a page's directory. The index is out of bounds if the directory was dropped.
    #[inline]
    fn directory(&self, number: u32) -> usize {
        (number as usize / DIRECTORY_PAGES).wrapping_sub(self.dropped)
    }

    /// Returns the range of page numbers that the directories cover.
    fn numbers(&self) -> Range<u32> {
        let start = self.dropped * DIRECTORY_PAGES;
        start as u32..(start + self.directories.len() * DIRECTORY_PAGES) as u32
    }

    /// Iterates over the existing pages and their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &P)> {
        self.iter_from(0)
    }

    /// Iterates over the existing pages and their numbers, starting at `number`.
    pub(crate) fn iter_from(&self, number: u32) -> impl Iterator<Item = (u32, &P)> {
        let numbers = self.numbers();
        let numbers = numbers.start.max(number)..numbers.end;
        numbers.filter_map(|number| Some((number, self.get(number)?)))
    }

    /// Returns the bytes allocated for directories and pages, excluding any heap memory that the pages own.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        debug_assert_eq!(self.count, self.iter().count(), "the cached page count is current");

        let counts = 2 * size_of::<usize>();
        let page = size_of::<P>() + counts;
        let directory = size_of::<Directory<P>>() + counts;
        (self.directories.len() * directory + self.count * page) as u64
    }
}

impl<const N: usize> CowPages<[u8; N]> {
    /// Frees a page. It reads as zeros from now on, and the next write allocates it again.
    pub(crate) fn release(&mut self, number: u32) {
        // `self.zeros` keeps the zero page shared, so `make_unique` always copies it before a write.
        let zeros = self.zeros.get_or_insert_with(|| Pointer::new([0; N], 0)).share();
        self.set_pointer(number, zeros);
    }
}

impl<P: Clone> CowPages<P> {
    /// Returns an existing page for writing, copying it first if it is shared.
    #[inline]
    pub(crate) fn page_mut(&mut self, number: u32) -> &mut P {
        let epoch = *self.epoch.get_mut();
        let index = self.directory(number);
        let directory = self.directories[index].write(epoch);
        directory.pages[number as usize % DIRECTORY_PAGES].as_mut().expect("the page exists").write(epoch)
    }

    /// Stores a page, replacing any existing page with that number.
    #[inline(always)]
    pub(crate) fn set(&mut self, number: u32, page: P) {
        // Inlining lets the compiler zero an empty page in its final allocation instead of copying it.
        let page = Pointer::new(page, *self.epoch.get_mut());
        self.set_pointer(number, page);
    }

    fn set_pointer(&mut self, number: u32, page: Pointer<P>) {
        let epoch = *self.epoch.get_mut();
        let index = self.directory(number);
        assert!(index < 1 << 32, "page {number} was dropped");

        while self.directories.len() <= index {
            self.directories
                .push(Pointer::new(Directory { pages: [const { None }; DIRECTORY_PAGES] }, epoch));
        }

        let directory = self.directories[index].write(epoch);
        let old = directory.pages[number as usize % DIRECTORY_PAGES].replace(page);
        if old.is_none() {
            self.count += 1;
        }
    }

    /// Removes a page, if it exists.
    pub(crate) fn clear(&mut self, number: u32) {
        let epoch = *self.epoch.get_mut();
        let index = self.directory(number);
        if let Some(directory) = self.directories.get_mut(index) {
            let old = directory.write(epoch).pages[number as usize % DIRECTORY_PAGES].take();
            if old.is_some() {
                self.count -= 1;
            }
        }
    }

    /// Skips the page numbers below `number`. Must be called before any page is stored.
    #[cfg(test)]
    pub(crate) fn start_at(&mut self, number: u32) {
        assert!(self.directories.is_empty(), "start_at requires an empty page array");
        self.dropped = number as usize / DIRECTORY_PAGES;
    }

    /// Drops the directories that lie entirely below page `number` and renumbers the remaining pages. Returns
    /// the amount subtracted from each page number.
    pub(crate) fn drop_front(&mut self, number: u32) -> u64 {
        let count =
            (number as usize / DIRECTORY_PAGES).saturating_sub(self.dropped).min(self.directories.len());
        for directory in self.directories.drain(..count) {
            self.count -= directory.read().pages.iter().flatten().count();
        }
        (count * DIRECTORY_PAGES) as u64
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    use super::*;

    #[test]
    fn page_with_reference_counts_is_4_kib() {
        assert_eq!(size_of::<Shared<[u8; page_bytes(4096)]>>() + 2 * size_of::<usize>(), 4096);
        assert_eq!(size_of::<Option<Pointer<u8>>>(), 16);
    }

    #[test]
    fn snapshots_are_isolated_from_later_writes() {
        let mut random = SmallRng::seed_from_u64(7);
        let mut pages = CowPages::<[u32; 4]>::default();
        let mut model = vec![None; 1000];
        let mut copies = Vec::new();
        let mut shared = Vec::new();

        // Miri, which checks the unsafe code, is about a thousand times slower.
        let (steps, numbers) = if cfg!(miri) { (1500, 40) } else { (40_000, 1000) };
        for step in 0..steps {
            let number = random.random_range(0..numbers);
            match random.random_range(0..100) {
                0 => pages.set(number, [step; 4]),
                1 if pages.get(number).is_some() => pages.clear(number),
                2 if step % 10 == 0 => copies.push((pages.freeze(), model.clone())),
                3 if copies.len() > 5 => {
                    copies.swap_remove(random.random_range(0..copies.len()));
                }
                4 if !copies.is_empty() && step % 20 == 0 => {
                    // Snapshots of snapshots, and writes to snapshots, must be isolated too.
                    let index = random.random_range(0..copies.len());
                    let mut copy = copies[index].0.freeze();
                    let mut expected = copies[index].1.clone();
                    copy.set(number, [step; 4]);
                    expected[number as usize] = Some([step; 4]);
                    copies.push((copy, expected));
                    continue;
                }
                5 if pages.get(number).is_some() => shared.push((pages.share(number), *pages.page(number))),
                6 if shared.len() > 20 => {
                    shared.swap_remove(random.random_range(0..shared.len()));
                }
                _ if pages.get(number).is_some() => pages.page_mut(number)[(step % 4) as usize] = step,
                _ => continue,
            }

            model[number as usize] = pages.get(number).copied();
        }

        assert!(!copies.is_empty() && !shared.is_empty());
        for (page, expected) in shared.iter() {
            assert_eq!(**page, *expected);
        }

        copies.push((pages, model));
        for (copy, model) in &copies {
            for number in 0..1000u32 {
                assert_eq!(copy.get(number), model[number as usize].as_ref());
            }
        }
    }

    #[test]
    fn unique_directory_does_not_imply_unique_pages() {
        let mut pages = CowPages::<[u8; 1]>::default();
        for number in 0..2 {
            pages.set(number, [0]);
        }

        let mut copy = pages.freeze();
        pages.page_mut(0)[0] = 1;
        copy.page_mut(1)[0] = 2;
        assert_eq!((pages.page(1), copy.page(0)), (&[0], &[0]));
    }

    #[test]
    fn snapshots_are_readable_during_concurrent_writes() {
        let mut pages = CowPages::<[u64; 8]>::default();
        let count = if cfg!(miri) { 20 } else { 600 };
        for number in 0..count {
            pages.set(number, [u64::from(number); 8]);
        }

        std::thread::scope(|scope| {
            for round in 0..4u64 {
                let copy = pages.freeze();
                scope.spawn(move || {
                    for (number, page) in copy.iter() {
                        assert_eq!(page, &[u64::from(number) + round; 8]);
                    }
                });

                for number in 0..count {
                    for word in pages.page_mut(number).iter_mut() {
                        *word += 1;
                    }
                }
            }
        });
    }
}
