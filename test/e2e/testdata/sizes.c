// sizes GATES KIND=COUNT...: makes COUNT things of each kind, and prints "ready". When the file GATES/check exists, it
// checks them and uses them up, and prints "intact". It ends when GATES/end exists.
// It raises its soft limit of descriptors only if it needs more than that.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define NEED(ok) do { if (!(ok)) { fprintf(stderr, "%s: %s: %m\n", __func__, #ok); exit(1); } } while (0)

enum { PAGE = 4096, HOUR = 3600, RW = PROT_READ | PROT_WRITE };

typedef struct {
	long id;
	int fd[2];
	long *page;
	timer_t timer;
	pthread_t thread;
	sem_t turn;
} thing;

static const char *program;
static char dir[] = "files-XXXXXX";
static volatile sig_atomic_t handled;
static void count_signal(int sig) { handled++; }

static void send_id(thing *t) { NEED(write(t->fd[1], &t->id, 8) == 8); }
static void check_pair(thing *t) {
	long got;
	NEED(read(t->fd[0], &got, 8) == 8 && got == t->id && close(t->fd[0]) == 0 && close(t->fd[1]) == 0);
}
static void make_pipe(thing *t) { NEED(pipe(t->fd) == 0); send_id(t); }
static void make_unix(thing *t) { NEED(socketpair(AF_UNIX, SOCK_STREAM, 0, t->fd) == 0); send_id(t); }

static int bind_loopback(int type, struct sockaddr_in *at) {
	*at = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
	socklen_t size = sizeof *at;
	int fd = socket(AF_INET, type, 0);
	NEED(bind(fd, at, size) == 0 && getsockname(fd, at, &size) == 0);
	return fd;
}
static void make_tcp(thing *t) {
	static struct sockaddr_in at;
	static int listener;
	NEED(listener || listen(listener = bind_loopback(SOCK_STREAM, &at), 8) == 0);
	NEED(connect(t->fd[1] = socket(AF_INET, SOCK_STREAM, 0), &at, sizeof at) == 0 && (t->fd[0] = accept(listener, NULL, NULL)) >= 0);
	send_id(t);
}
static void make_udp(thing *t) {
	struct sockaddr_in at;
	t->fd[0] = bind_loopback(SOCK_DGRAM, &at);
	NEED(connect(t->fd[1] = socket(AF_INET, SOCK_DGRAM, 0), &at, sizeof at) == 0);
	send_id(t);
}

static void make_socket(thing *t) { NEED((*t->fd = socket(AF_INET, SOCK_STREAM, 0)) >= 0); }
static void check_socket(thing *t) { NEED(fcntl(*t->fd, F_GETOWN) == 0 && close(*t->fd) == 0); }
static void make_unowned(thing *t) { make_socket(t); NEED(fcntl(*t->fd, F_SETFL, O_ASYNC) == 0); }
static void make_owned(thing *t) { make_unowned(t); NEED(fcntl(*t->fd, F_SETOWN, getpid()) == 0); }
static void check_owned(thing *t) { NEED(fcntl(*t->fd, F_GETOWN) == getpid() && close(*t->fd) == 0); }

static void make_reader(thing *t) { NEED(lseek(*t->fd = open(program, O_RDONLY), t->id, SEEK_SET) == t->id); }
static void check_reader(thing *t) { NEED(lseek(*t->fd, 0, SEEK_CUR) == t->id && close(*t->fd) == 0); }

static char *name_file(thing *t) {
	static char name[256];
	NEED(*name || mkdtemp(dir));
	sprintf(name, "%s/%0200ld", dir, t->id);
	return name;
}
static void make_file(thing *t) { t->fd[1] = open(name_file(t), O_RDWR | O_CREAT, 0600); send_id(t); }
static void make_deleted(thing *t) { make_file(t); NEED(unlink(name_file(t)) == 0); }
static void make_memfd(thing *t) { t->fd[1] = memfd_create("sizes", 0); send_id(t); }
static void check_file(thing *t) {
	long got;
	NEED(pread(t->fd[1], &got, 8, 0) == 8 && got == t->id && close(t->fd[1]) == 0);
}
static void make_lock(thing *t) { make_file(t); NEED(lockf(t->fd[1], F_TLOCK, 1) == 0); }
static void check_lock(thing *t) {
	struct flock l = {.l_type = F_WRLCK};
	NEED(fcntl(t->fd[1], F_OFD_GETLK, &l) == 0 && l.l_type == F_WRLCK);
	check_file(t);
}

static int epoll_set;
static void make_polled(thing *t) {
	NEED(epoll_set || (epoll_set = epoll_create1(0)) > 0);
	NEED(epoll_ctl(epoll_set, EPOLL_CTL_ADD, *t->fd = eventfd(0, 0), &(struct epoll_event){EPOLLIN, {.ptr = t}}) == 0);
}
static void check_polled(thing *t) {
	struct epoll_event e;
	eventfd_t n;
	NEED(eventfd_write(*t->fd, 1) == 0 && epoll_wait(epoll_set, &e, 1, 0) == 1 && e.data.ptr == t);
	NEED(eventfd_read(*t->fd, &n) == 0 && n == 1 && close(*t->fd) == 0);
}

static void make_timerfd(thing *t) {
	NEED(timerfd_settime(*t->fd = timerfd_create(CLOCK_MONOTONIC, 0), 0, &(struct itimerspec){{t->id}, {HOUR}}, NULL) == 0);
}
static void check_timerfd(thing *t) {
	struct itimerspec left;
	NEED(timerfd_gettime(*t->fd, &left) == 0 && left.it_interval.tv_sec == t->id && close(*t->fd) == 0);
}
static void make_timer(thing *t) {
	NEED(timer_create(CLOCK_MONOTONIC, NULL, &t->timer) == 0 && timer_settime(t->timer, 0, &(struct itimerspec){{t->id}, {HOUR}}, NULL) == 0);
}
static void make_old_timer(thing *t) { // with the high id of a program that has used many
	for (int i = 0; i < 70000; i++)
		NEED(timer_create(CLOCK_MONOTONIC, NULL, &t->timer) == 0 && timer_delete(t->timer) == 0);
	make_timer(t);
}
static void check_timer(thing *t) {
	struct itimerspec left;
	NEED(timer_settime(t->timer, 0, &(struct itimerspec){0}, &left) == 0 && left.it_interval.tv_sec == t->id);
}

static sigset_t queued;
static void make_signal(thing *t) { NEED(sigqueue(getpid(), SIGRTMIN, (union sigval){.sival_ptr = t}) == 0); }
static void check_signal(thing *t) {
	siginfo_t info;
	NEED(sigtimedwait(&queued, &info, &(struct timespec){0}) == SIGRTMIN && info.si_ptr == t);
}

static void map_page(thing *t, int flags, int fd) { NEED((t->page = mmap(NULL, PAGE, RW, flags, fd, 0)) != MAP_FAILED); }
static void make_private(thing *t) { // neighbours differ, and so do not merge
	map_page(t, MAP_PRIVATE | MAP_ANONYMOUS, -1);
	*t->page = t->id;
	NEED(t->id % 2 || mprotect(t->page, PAGE, PROT_READ) == 0);
}
static void make_mapped(thing *t) { make_file(t); map_page(t, MAP_PRIVATE, t->fd[1]); NEED(close(t->fd[1]) == 0); }
static void check_mapping(thing *t) { NEED(*t->page == t->id && munmap(t->page, PAGE) == 0); }
static void make_shared(thing *t) { map_page(t, MAP_SHARED | MAP_ANONYMOUS, -1); *t->page = t->id; }
static void check_shared(thing *t) { NEED((*t->page)++ == t->id); }

static void await_turn(sem_t *turn) { while (sem_wait(turn) != 0) NEED(errno == EINTR); }
static void *run_thread(void *t) { await_turn(&((thing *)t)->turn); return t; }
static void make_thread(thing *t) {
	pthread_attr_t small;
	NEED(pthread_attr_init(&small) == 0 && pthread_attr_setstacksize(&small, 16 * PAGE) == 0 && sem_init(&t->turn, 0, 0) == 0);
	NEED(pthread_create(&t->thread, &small, run_thread, t) == 0);
}
static void check_thread(thing *t) {
	void *got;
	NEED(sem_post(&t->turn) == 0 && pthread_join(t->thread, &got) == 0 && got == t);
}

// A child answers one signal, and lives until its parent closes the lifeline.
static int lifeline[2], answers[2];
static void make_process(thing *t) {
	NEED(lifeline[1] || (pipe(lifeline) == 0 && pipe(answers) == 0));
	NEED((*t->fd = fork()) >= 0);
	if (*t->fd != 0)
		return;
	int sig;
	NEED(close(lifeline[1]) == 0 && sigwait(&queued, &sig) == 0 && write(answers[1], &t->id, 8) == 8);
	_exit(read(lifeline[0], &sig, 1));
}
static void check_process(thing *t) {
	long got;
	NEED(kill(*t->fd, SIGRTMIN) == 0 && read(answers[0], &got, 8) == 8 && got == t->id);
}

static const struct kind {
	const char *name;
	int descriptors;
	void (*make)(thing *), (*check)(thing *);
} kinds[] = {
	{"pipes", 2, make_pipe, check_pair},
	{"unix", 2, make_unix, check_pair},
	{"tcp", 2, make_tcp, check_pair},
	{"udp", 2, make_udp, check_pair},
	{"sockets", 1, make_socket, check_socket},
	{"unowned", 1, make_unowned, check_socket},
	{"owned", 1, make_owned, check_owned},
	{"readers", 1, make_reader, check_reader},
	{"files", 1, make_file, check_file},
	{"deleted", 1, make_deleted, check_file},
	{"memfds", 1, make_memfd, check_file},
	{"locks", 1, make_lock, check_lock},
	{"polled", 1, make_polled, check_polled},
	{"timerfds", 1, make_timerfd, check_timerfd},
	{"timers", 0, make_timer, check_timer},
	{"oldtimers", 0, make_old_timer, check_timer},
	{"signals", 0, make_signal, check_signal},
	{"private", 0, make_private, check_mapping},
	{"mapped", 0, make_mapped, check_mapping},
	{"shared", 0, make_shared, check_shared},
	{"threads", 0, make_thread, check_thread},
	{"processes", 0, make_process, check_process},
	{NULL},
};

static void await_gate(const char *line, const char *gates, const char *gate) {
	char path[PAGE];
	NEED(puts(line) >= 0 && fflush(stdout) == 0);
	for (snprintf(path, sizeof path, "%s/%s", gates, gate); access(path, F_OK) != 0;)
		usleep(50000);
}

int main(int argc, char **argv) {
	struct { const struct kind *kind; int count; thing *things; } sets[argc];
	struct rlimit limit;
	long id = 0, descriptors = 0;
	program = argv[0];
	NEED(argc > 2 && signal(SIGURG, count_signal) != SIG_ERR && getrlimit(RLIMIT_NOFILE, &limit) == 0);
	NEED(sigaddset(&queued, SIGRTMIN) == 0 && sigprocmask(SIG_BLOCK, &queued, NULL) == 0);
	for (int a = 2; a < argc; a++) {
		const struct kind *k = kinds;
		char name[16];
		NEED(sscanf(argv[a], "%15[a-z]=%d", name, &sets[a].count) == 2);
		while (k->name && strcmp(k->name, name) != 0)
			k++;
		NEED((sets[a].kind = k)->name && (sets[a].things = calloc(sets[a].count, sizeof(thing))));
		if ((descriptors += k->descriptors * sets[a].count) > limit.rlim_cur)
			NEED(setrlimit(RLIMIT_NOFILE, &(struct rlimit){limit.rlim_max, limit.rlim_max}) == 0);
		for (int i = 0; i < sets[a].count; i++) {
			sets[a].things[i].id = ++id;
			k->make(&sets[a].things[i]);
		}
	}
	await_gate("ready", argv[1], "check");
	NEED(raise(SIGURG) == 0 && handled == 1);
	for (int a = 2; a < argc; a++)
		for (int i = 0; i < sets[a].count; i++)
			sets[a].kind->check(&sets[a].things[i]);
	await_gate("intact", argv[1], "end");
	NEED(!lifeline[1] || close(lifeline[1]) == 0);
	for (int status; wait(&status) > 0;)
		NEED(status == 0);
	return 0;
}
