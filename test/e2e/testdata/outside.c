/* What is outside of a job, and a rank that needs it:
 *   outside serve IP PORT               answers bytes and datagrams with the same, bytes also
 *                                       at the socket outside.sock beside the program
 *   outside names IP ADDRESS            a name server that knows ADDRESS for every name
 *   outside need NAME PORT PROGRAM ...  runs PROGRAM and keeps connections to that server
 *                                       meanwhile, as one for licences is kept; says at the
 *                                       end how often they were reset and made anew */
#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

static void die(const char *what)
{
	perror(what);
	exit(1);
}

static struct sockaddr_in address(const char *ip, int port)
{
	struct sockaddr_in a = {.sin_family = AF_INET, .sin_port = htons(port)};
	if (inet_pton(AF_INET, ip, &a.sin_addr) != 1)
		die(ip);
	return a;
}

static int at(const char *ip, int port, int type)
{
	const struct sockaddr_in a = address(ip, port);
	const int fd = socket(AF_INET, type, 0), reuse = type == SOCK_STREAM; /* an earlier test has had the port */
	setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &reuse, sizeof reuse);
	if (bind(fd, (const struct sockaddr *)&a, sizeof a) != 0)
		die("bind");
	return fd;
}

/* child forks a process that ends with this one. */
static int child(void)
{
	const pid_t parent = getpid(), pid = fork();
	if (pid == 0 && (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent))
		_exit(1);
	return pid == 0;
}

/* beside is the address of the socket beside the program. */
static struct sockaddr_un beside(void)
{
	struct sockaddr_un a = {.sun_family = AF_UNIX};
	const ssize_t n = readlink("/proc/self/exe", a.sun_path, sizeof a.sun_path - 6);
	if (n < 0)
		die("exe");
	strcpy(a.sun_path + n, ".sock");
	return a;
}

static void answer(int fd)
{
	char buf[2048];

	for (listen(fd, 9);;) {
		const int c = accept(fd, NULL, NULL);
		if (child()) {
			ssize_t n;
			while ((n = read(c, buf, sizeof buf)) > 0)
				if (write(c, buf, n) != n)
					break;
			exit(0);
		}
		close(c);
	}
}

static void serve(const char *ip, int port)
{
	char buf[2048];

	signal(SIGCHLD, SIG_IGN);
	if (child()) {
		struct sockaddr_in from;
		for (const int fd = at(ip, port, SOCK_DGRAM);;) {
			socklen_t size = sizeof from;
			const ssize_t n = recvfrom(fd, buf, sizeof buf, 0, (struct sockaddr *)&from, &size);
			sendto(fd, buf, n < 0 ? 0 : n, 0, (struct sockaddr *)&from, size);
		}
	}
	const struct sockaddr_un name = beside();
	const int local = socket(AF_UNIX, SOCK_STREAM, 0);
	unlink(name.sun_path);
	if (bind(local, (const struct sockaddr *)&name, sizeof name) != 0 || chmod(name.sun_path, 0666) != 0)
		die(name.sun_path);
	if (child())
		answer(local);
	answer(at(ip, port, SOCK_STREAM));
}

/* RFC 1035: the answer is the query with another head, and for type A one record. */
static void names(const char *ip, const char *known)
{
	static const unsigned char record[] = {0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4};
	const struct sockaddr_in a = address(known, 0);
	unsigned char q[2048];
	struct sockaddr_in from;

	for (const int fd = at(ip, 53, SOCK_DGRAM);;) {
		socklen_t size = sizeof from;
		if (recvfrom(fd, q, 512, 0, (struct sockaddr *)&from, &size) < 12)
			continue;
		size_t end = 12;
		while (q[end] != 0)
			end += q[end] + 1;
		end += 5;
		const int found = q[end - 3] == 1;
		q[2] |= 0x80;
		q[3] = 0x80;
		memset(q + 6, 0, 6);
		q[7] = found;
		if (found) {
			memcpy(q + end, record, sizeof record);
			memcpy(q + end + sizeof record, &a.sin_addr, 4);
			end += sizeof record + 4;
		}
		sendto(fd, q, end, 0, (struct sockaddr *)&from, size);
	}
}

static int to(const char *name, const char *port, int type)
{
	const struct addrinfo want = {.ai_family = AF_INET, .ai_socktype = type};
	struct addrinfo *found;
	const int why = getaddrinfo(name, port, &want, &found);
	if (why != 0) {
		fprintf(stderr, "%s: %s\n", name, gai_strerror(why));
		exit(1);
	}
	const int fd = socket(AF_INET, type, 0);
	if (connect(fd, found->ai_addr, found->ai_addrlen) != 0)
		die(name);
	freeaddrinfo(found);
	return fd;
}

static int toService(void)
{
	const struct sockaddr_un a = beside();
	const int fd = socket(AF_UNIX, SOCK_STREAM, 0);
	if (connect(fd, (const struct sockaddr *)&a, sizeof a) != 0)
		die(a.sun_path);
	return fd;
}

static int works(int fd)
{
	char c = 'x';
	return send(fd, &c, 1, MSG_NOSIGNAL) == 1 && read(fd, &c, 1) == 1;
}

static void need(char **argv)
{
	const struct timeval patience = {.tv_sec = 1};
	int stream = to(argv[0], argv[1], SOCK_STREAM), service = toService(), resets = 0, status;
	const int packets = to(argv[0], argv[1], SOCK_DGRAM); /* never made anew */
	const pid_t program = fork();

	if (program == 0) {
		close(stream);
		close(service);
		close(packets);
		execvp(argv[2], argv + 2);
		die(argv[2]);
	}
	setsockopt(packets, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
	while (waitpid(program, &status, WNOHANG) == 0) {
		char c = 'x';
		if (!works(stream)) {
			if (errno != ECONNRESET)
				die("server");
			resets++;
			close(stream);
			stream = to(argv[0], argv[1], SOCK_STREAM);
		}
		if (!works(service)) {
			resets++;
			close(service);
			service = toService();
		}
		int tries = 0;
		do { /* a datagram may be lost */
			if (tries++ == 5)
				die("datagrams");
			send(packets, &c, 1, 0);
		} while (recv(packets, &c, 1, 0) != 1);
		usleep(20000);
	}
	fprintf(stderr, "resets: %d\n", resets);
	exit(WIFEXITED(status) ? WEXITSTATUS(status) : 1);
}

int main(int argc, char **argv)
{
	if (argc == 4 && strcmp(argv[1], "serve") == 0)
		serve(argv[2], atoi(argv[3]));
	if (argc == 4 && strcmp(argv[1], "names") == 0)
		names(argv[2], argv[3]);
	if (argc > 4 && strcmp(argv[1], "need") == 0)
		need(argv + 2);
	return 64;
}
