//! Settings of the system's allocator.

/// Lets all threads of the process allocate from one pool. Call it first in `main`, if a node has a large replicated state.
///
/// The allocator of glibc keeps a pool (an *arena*) for each thread, and memory that is freed in one pool serves no other.
/// A replicated state is written by whichever thread brings the entry, so a node could grow to many times its state.
///
/// Threads that allocate much at the same time then wait for each other. The call affects only glibc. A number of
/// arenas in `MALLOC_ARENA_MAX` or `GLIBC_TUNABLES` takes precedence.
///
/// ```
/// nodewright::use_one_arena();
/// ```
pub fn use_one_arena() {
    #[cfg(target_env = "gnu")]
    {
        const M_ARENA_MAX: std::ffi::c_int = -8;
        #[expect(unsafe_code, reason = "no library wraps this call")]
        // SAFETY: this is the signature in `malloc.h`. The function takes any numbers, and locks the allocator itself.
        unsafe extern "C" {
            safe fn mallopt(parameter: std::ffi::c_int, value: std::ffi::c_int) -> std::ffi::c_int;
        }
        let is_tuned = std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("arena_max"));
        if !is_tuned && std::env::var_os("MALLOC_ARENA_MAX").is_none() {
            mallopt(M_ARENA_MAX, 1);
        }
    }
}

/// Lets glibc keep up to 16 MiB of freed memory, so that a stream of blocks reuses its pages.
///
/// glibc keeps freed memory up to twice the size of the largest buffer that was ever freed (see `M_MMAP_THRESHOLD` in
/// `man mallopt`). With blocks of 1 MiB, that is less than one transfer uses, and each block would fault its pages in
/// again. So this function allocates and frees 8 MiB once. Setting the limit with `mallopt` instead would switch off
/// the automatic adjustment, which the program's larger buffers need.
#[cfg(feature = "ring")]
pub(crate) fn keep_freed_blocks() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(8 << 20)));
}
