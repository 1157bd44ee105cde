/* A stalled disk: fsync and fdatasync block while the file STALL_FILE exists. Loaded with LD_PRELOAD. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int after_stall(long call, int file) {
  const char *path = getenv("STALL_FILE");
  while (path && access(path, F_OK) == 0) usleep(10000);
  return (int)syscall(call, file);
}

int fsync(int file) { return after_stall(SYS_fsync, file); }

int fdatasync(int file) { return after_stall(SYS_fdatasync, file); }
