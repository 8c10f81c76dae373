/* The client of the test site's name service, as a module of glibc (nss(5)). Like that of SSSD,
 * it keeps its connection after a lookup, and connects again when it finds it closed.
 * A request is the line "TABLE KEY"; the answer is the entry, or an empty line. */
#define _GNU_SOURCE
#include <errno.h>
#include <grp.h>
#include <nss.h>
#include <pthread.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

enum { LINE = 512 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int server = -1;
static struct stat identity; /* of server: the program may close the number and use it again */
static pid_t owner;

static void disconnect(void) {
	close(server);
	server = -1;
}

static int connected(void) {
	struct sockaddr_un to = {AF_UNIX, SOCKET};
	struct stat now;
	if (server >= 0 && (fstat(server, &now) || now.st_dev != identity.st_dev || now.st_ino != identity.st_ino))
		server = -1;
	if (server >= 0 && owner != getpid())
		disconnect();
	if (server >= 0)
		return 1;
	owner = getpid();
	server = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (server >= 0 && (connect(server, (struct sockaddr *)&to, sizeof to) || fstat(server, &identity)))
		disconnect();
	return server >= 0;
}

static enum nss_status ask(const char *table, const char *key, char answer[LINE], int *err) {
	char request[LINE];
	int size = snprintf(request, LINE, "%s %.*s\n", table, (int)strcspn(key, "\n"), key);
	ssize_t got = 0;
	pthread_mutex_lock(&lock);
	for (int try = 0; try < 3 && got <= 0 && size < LINE; try++) {
		if (!connected())
			continue;
		if (send(server, request, size, MSG_NOSIGNAL) == size)
			got = TEMP_FAILURE_RETRY(recv(server, answer, LINE - 1, 0));
		if (got <= 0)
			disconnect();
	}
	pthread_mutex_unlock(&lock);
	if (got <= 1) {
		*err = ENOENT;
		return got == 1 ? NSS_STATUS_NOTFOUND : NSS_STATUS_UNAVAIL;
	}
	answer[got] = 0;
	return NSS_STATUS_SUCCESS;
}

/* Fills in either user or group. */
static enum nss_status lookup(const char *key, struct passwd *user, struct group *group, char *buf, size_t size, int *err) {
	char answer[LINE];
	enum nss_status status = ask(user ? "passwd" : "group", key, answer, err);
	if (status != NSS_STATUS_SUCCESS)
		return status;
	FILE *f = fmemopen(answer, strlen(answer), "r");
	if (!f)
		return NSS_STATUS_UNAVAIL;
	int failed = user ? fgetpwent_r(f, user, buf, size, &user) : fgetgrent_r(f, group, buf, size, &group);
	fclose(f);
	*err = failed;
	return failed ? NSS_STATUS_TRYAGAIN : NSS_STATUS_SUCCESS;
}

enum nss_status _nss_hesiod_getpwnam_r(const char *name, struct passwd *user, char *buf, size_t size, int *err) {
	return lookup(name, user, NULL, buf, size, err);
}

enum nss_status _nss_hesiod_getgrnam_r(const char *name, struct group *group, char *buf, size_t size, int *err) {
	return lookup(name, NULL, group, buf, size, err);
}

enum nss_status _nss_hesiod_getpwuid_r(uid_t id, struct passwd *user, char *buf, size_t size, int *err) {
	char key[16];
	sprintf(key, "#%u", id);
	return lookup(key, user, NULL, buf, size, err);
}

enum nss_status _nss_hesiod_getgrgid_r(gid_t id, struct group *group, char *buf, size_t size, int *err) {
	char key[16];
	sprintf(key, "#%u", id);
	return lookup(key, NULL, group, buf, size, err);
}

/* Adds the user's second group. */
enum nss_status _nss_hesiod_initgroups_dyn(const char *name, gid_t first, long *used, long *size, gid_t **groups, long limit, int *err) {
	char answer[LINE];
	enum nss_status status = ask("member", name, answer, err);
	if (status != NSS_STATUS_SUCCESS || (gid_t)atoi(answer) == first || (limit > 0 && *used >= limit))
		return status;
	if (*used == *size) {
		gid_t *more = reallocarray(*groups, *size + 1, sizeof *more);
		if (!more)
			return NSS_STATUS_UNAVAIL;
		*groups = more;
		++*size;
	}
	(*groups)[(*used)++] = atoi(answer);
	return status;
}
