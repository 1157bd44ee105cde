/* Positioned writes below STALL_DIRECTORY block while the file STALL_FILE exists. Loaded with LD_PRELOAD. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pwrite64(int file, const void *data, size_t length, off_t offset) {
  char link[32];
  char path[PATH_MAX] = "";
  snprintf(link, sizeof link, "/proc/self/fd/%d", file);
  int is_below = readlink(link, path, sizeof path - 1) > 0 && strstr(path, getenv("STALL_DIRECTORY")) == path;
  while (is_below && access(getenv("STALL_FILE"), F_OK) == 0) usleep(10000);
  return syscall(SYS_pwrite64, file, data, length, offset);
}
