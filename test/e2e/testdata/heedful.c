/* heedful GATE: processes that report whatever they notice of being stopped and continued, until the file GATE exists. */
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

static const char *role;

static void noticed(const char *what)
{
	dprintf(1, "%s noticed %s\n", role, what);
}

static void on_signal(int sig) { noticed(sig == SIGCONT ? "SIGCONT" : "SIGCHLD"); }

static void handle(int sig, int flags)
{
	sigaction(sig, &(struct sigaction){.sa_handler = on_signal, .sa_flags = flags}, NULL);
}

static pid_t spawn(const char *name, void (*body)(void))
{
	pid_t pid = fork();

	if (pid == 0) {
		role = name;
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		for (;;)
			body();
	}
	return pid;
}

static void naps(void) { usleep(200); }

static void sleeps(void)
{
	sleep(3600);
	noticed("an early end");
}

static void *thread(void *unused)
{
	for (;;)
		naps();
	return unused;
}

static void handles_with(int flags)
{
	pthread_t other;

	handle(SIGCONT, flags);
	handle(SIGCHLD, flags);
	spawn("a child", naps);
	spawn("a sleeper", sleeps);
	pthread_create(&other, NULL, thread, NULL);
	for (;;)
		pause();
}

/* lampause traces a process with a handler that lacks SA_RESTART. */
static void handles(void) { handles_with(0); }
static void restarts(void) { handles_with(SA_RESTART); }

static void waits(void)
{
	for (pid_t child = spawn("a child", naps);; noticed("a child's stop"))
		waitpid(child, NULL, WUNTRACED | WCONTINUED);
}

static void takes_signals(void)
{
	sigset_t all;

	sigfillset(&all);
	sigprocmask(SIG_BLOCK, &all, NULL);
	for (spawn("a child", naps);;)
		noticed(sigwaitinfo(&all, NULL) < 0 ? "EINTR" : "a signal");
}

static void polls(void)
{
	epoll_wait(epoll_create1(0), &(struct epoll_event){0}, 1, -1);
	noticed("EINTR");
}

static void writes(void)
{
	static char much[1 << 20];
	int ends[2];

	if (pipe(ends) == 0 && write(ends[1], much, sizeof much) > 0)
		noticed("a short write");
}

/* Its child ends by itself, and it cannot be stopped before that. */
static void spawns(void)
{
	handle(SIGCONT, SA_RESTART);
	if (vfork() == 0) {
		usleep(100000);
		_exit(0);
	}
	wait(NULL);
	usleep(100000);
}

static void stops(void)
{
	raise(SIGSTOP);
	noticed("that it runs");
}

static void stops_traced(void)
{
	handle(SIGUSR1, 0);
	stops();
}

#define SPAWN(body) spawn(#body, body)

int main(int argc, char **argv)
{
	pid_t stopped[] = {SPAWN(stops), SPAWN(stops_traced)};

	SPAWN(handles), SPAWN(restarts), SPAWN(waits), SPAWN(takes_signals), SPAWN(polls), SPAWN(writes), SPAWN(spawns);
	for (int i = 0; i < 2; i++)
		waitpid(stopped[i], NULL, WUNTRACED);
	usleep(300000);
	dprintf(1, "ready\n");
	while (argc > 1 && access(argv[1], F_OK) != 0)
		usleep(20000);
	return 0;
}
