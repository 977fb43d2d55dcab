/* timed_wait CALL CLOCK MILLISECONDS: waits in one system call until a deadline, and prints by how many
 * nanoseconds its own clock has passed it. With -DTRACES, the program imports ptrace, and so is detached. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <mqueue.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#ifdef TRACES
void *volatile keeps_symbol = ptrace;
#endif

static long long read_clock(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static void announce(void) {
    puts("waiting");
    fflush(stdout);
}

static int is_timeout(long result) { return result == -1 && errno == ETIMEDOUT; }

static int wait_in_queue(int sends, const struct timespec *deadline) {
    char name[32], message = 0;
    struct mq_attr attributes = {.mq_maxmsg = 1, .mq_msgsize = 1};
    sprintf(name, "/timed-wait-%d", getpid());
    mqd_t queue = mq_open(name, O_RDWR | O_CREAT | O_EXCL, 0600, &attributes);
    mq_unlink(name);
    if (sends) mq_send(queue, &message, 1, 0);
    announce();
    return is_timeout(sends ? mq_timedsend(queue, &message, 1, 0, deadline)
                            : mq_timedreceive(queue, &message, 1, NULL, deadline));
}

/* Returns whether the call ended because of its deadline. */
static int wait_until(const char *call, clockid_t clock, const struct timespec *deadline) {
    const struct itimerspec setting = {.it_value = *deadline};
    int clock_flag = clock == CLOCK_REALTIME ? FUTEX_CLOCK_REALTIME : 0;
    uint32_t word = 0, other = 0;
    if (!strcmp(call, "timerfd_settime")) {
        uint64_t count;
        int timer = timerfd_create(clock, 0);
        timerfd_settime(timer, TFD_TIMER_ABSTIME, &setting, NULL);
        announce();
        return read(timer, &count, sizeof count) == sizeof count;
    }
    if (!strcmp(call, "dup") || !strcmp(call, "fork")) {
        uint64_t count;
        int status, timer = timerfd_create(clock, 0);
        timerfd_settime(timer, TFD_TIMER_ABSTIME, &setting, NULL);
        int copy = dup(timer);
        close(timer);
        pid_t child = !strcmp(call, "fork") ? fork() : -1;
        if (child == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            _exit(read(copy, &count, sizeof count) != sizeof count);
        }
        if (child > 0) close(copy);
        announce();
        if (child > 0) return waitpid(child, &status, 0) == child && status == 0;
        return read(copy, &count, sizeof count) == sizeof count;
    }
    if (!strcmp(call, "periodic")) {
        /* It expires at once, and next at the deadline. */
        const struct itimerspec hourly = {{3600, 0}, {deadline->tv_sec - 3600, deadline->tv_nsec}};
        uint64_t count;
        int timer = timerfd_create(clock, 0);
        timerfd_settime(timer, TFD_TIMER_ABSTIME, &hourly, NULL);
        if (read(timer, &count, sizeof count) != sizeof count) return 0;
        announce();
        return read(timer, &count, sizeof count) == sizeof count;
    }
    if (!strcmp(call, "timer_settime")) {
        timer_t timer;
        sigset_t alarm;
        int signal;
        sigemptyset(&alarm);
        sigaddset(&alarm, SIGALRM);
        sigprocmask(SIG_BLOCK, &alarm, NULL);
        timer_create(clock, NULL, &timer);
        timer_settime(timer, TIMER_ABSTIME, &setting, NULL);
        announce();
        return sigwait(&alarm, &signal) == 0;
    }
    if (!strncmp(call, "mq_", 3)) return wait_in_queue(!strcmp(call, "mq_timedsend"), deadline);
    announce();
    if (!strcmp(call, "clock_nanosleep")) return clock_nanosleep(clock, TIMER_ABSTIME, deadline, NULL) == 0;
    if (!strcmp(call, "FUTEX_WAIT_BITSET"))
        return is_timeout(syscall(SYS_futex, &word, FUTEX_WAIT_BITSET_PRIVATE | clock_flag, 0, deadline, NULL, ~0));
    if (!strcmp(call, "FUTEX_WAIT_REQUEUE_PI"))
        return is_timeout(syscall(SYS_futex, &word, FUTEX_WAIT_REQUEUE_PI | clock_flag, 0, deadline, &other, 0));
    if (!strcmp(call, "futex_waitv")) {
        struct futex_waitv waiter = {.uaddr = (uintptr_t)&word, .flags = FUTEX_32};
        return is_timeout(syscall(SYS_futex_waitv, &waiter, 1, 0, deadline, clock));
    }
    /* The parent seems to hold the lock. */
    word = getppid();
    int operation = !strcmp(call, "FUTEX_LOCK_PI") ? FUTEX_LOCK_PI : FUTEX_LOCK_PI2 | clock_flag;
    return is_timeout(syscall(SYS_futex, &word, operation, 0, deadline, NULL, 0));
}

int main(int count, char **arguments) {
    clockid_t clock = atoi(arguments[2]);
    long long end = read_clock(clock) + atoll(arguments[3]) * 1000000;
    /* On a machine that has just started, a jump back makes the monotonic clock negative. */
    long long seconds = end / 1000000000 - (end % 1000000000 < 0);
    struct timespec deadline = {seconds, end - seconds * 1000000000};
    /* A wait that is not translated must not keep the test from ending. */
    if (fork() == 0) {
        pid_t waiter = getppid();
        close(STDOUT_FILENO);
        for (int turn = 0; turn < 3000 && getppid() == waiter; turn++) usleep(20000);
        if (getppid() == waiter) kill(waiter, SIGKILL);
        return 0;
    }
    if (!wait_until(arguments[1], clock, &deadline)) {
        printf("%s\n", strerror(errno));
        return 1;
    }
    /* This also shows whether the deadline is unchanged. */
    printf("%lld\n", read_clock(clock) - (deadline.tv_sec * 1000000000LL + deadline.tv_nsec));
    return deadline.tv_sec != seconds;
}
