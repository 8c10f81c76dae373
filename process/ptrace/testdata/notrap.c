// Ignores SIGTRAP, and spends its time in the vdso. At SIGTERM it checks the whole action.
#include <signal.h>
#include <stdio.h>
#include <time.h>

static volatile sig_atomic_t end;

static void on_term(int s) { end = s; }

int main(void) {
	struct sigaction sa = { .sa_handler = SIG_IGN, .sa_flags = SA_NODEFER };
	struct timespec now;
	sigaddset(&sa.sa_mask, SIGHUP);
	sigaction(SIGTRAP, &sa, NULL);
	signal(SIGTERM, on_term);
	puts("ready");
	fflush(stdout);
	while (!end) clock_gettime(CLOCK_MONOTONIC_COARSE, &now);
	raise(SIGTRAP);
	sigaction(SIGTRAP, NULL, &sa);
	puts(sa.sa_handler == SIG_IGN && sa.sa_flags & SA_NODEFER && sigismember(&sa.sa_mask, SIGHUP) ? "fine" : "changed");
}
