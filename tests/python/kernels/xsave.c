// Lets User-Mode Linux 6.1 run on processors with AMX. It is loaded with LD_PRELOAD.
//
// That kernel keeps the first 2,696 bytes of a thread's XSAVE area, which end with the registers of AVX-512. The host
// accepts only a whole area, but ignores any excess. Zeros stand for the rest, which no guest program can use.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <string.h>
#include <sys/types.h>
#include <sys/uio.h>

// <sys/ptrace.h> would declare the function with other parameters.
enum { SET_REGISTERS = 0x4205 };

long ptrace(int request, pid_t pid, void *address, void *data) {
    // The kernel has one thread, with a small stack.
    static char area[1 << 16];
    static typeof(ptrace) *original;
    if (!original) {
        original = dlsym(RTLD_NEXT, "ptrace");
    }
    if (request != SET_REGISTERS || address != (void *)NT_X86_XSTATE) {
        return original(request, pid, address, data);
    }
    const struct iovec *given = data;
    memcpy(area, given->iov_base, given->iov_len);
    return original(request, pid, address, &(struct iovec){area, sizeof area});
}
