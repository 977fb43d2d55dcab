// Replaces two functions of the C library, for events that a test cannot otherwise cause.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

// Once the file $SLEPT_FILE exists, the machine seems to have slept for an hour.
int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*original)(clockid_t, struct timespec *);
    if (!original) original = dlsym(RTLD_NEXT, "clock_gettime");
    int result = original(clock, time);
    const char *file = clock == CLOCK_BOOTTIME ? getenv("SLEPT_FILE") : NULL;
    if (file && access(file, F_OK) == 0) time->tv_sec += 3600;
    return result;
}

// The process is killed before it renames anything to a path that contains $KILL_BEFORE_RENAME.
int rename(const char *from, const char *to) {
    int (*original)(const char *, const char *) = dlsym(RTLD_NEXT, "rename");
    const char *part = getenv("KILL_BEFORE_RENAME");
    if (part && strstr(to, part)) raise(SIGKILL);
    return original(from, to);
}
