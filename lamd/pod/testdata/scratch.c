/*
 * Ranks that work with files which they close again: each step appends a line to a
 * log in $TMPDIR and in /dev/shm, makes a directory, which must not be there yet, and
 * calls itself by the name of a socket, and counts in a message queue. They work in a
 * deleted directory. After argv[1] steps every rank prints how many
 * lines it has, and the last one.
 */
#include <fcntl.h>
#include <mpi.h>
#include <mqueue.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

static int append(const char *name, int step)
{
	FILE *f = fopen(name, "a");

	return !f || fprintf(f, "%d\n", step) < 0 || fclose(f);
}

static void count(int rank, const char *name)
{
	char line[20] = "";
	int n = 0;
	FILE *f = fopen(name, "r");

	while (f && fgets(line, sizeof line, f))
		n++;
	printf("rank %d has %d lines up to %s", rank, n, line);
}

static struct sockaddr_un door = { AF_UNIX };

/* listens returns a socket that others find by its name. */
static int listens(int rank)
{
	const int fd = socket(AF_UNIX, SOCK_STREAM, 0);

	snprintf(door.sun_path, sizeof door.sun_path, "%s/door%d", getenv("TMPDIR"), rank);
	if (bind(fd, (struct sockaddr *)&door, sizeof door) || listen(fd, 5)) {
		perror(door.sun_path);
		exit(4);
	}
	return fd;
}

/* binds_near gives a socket a relative name in $TMPDIR, which the rank then leaves. */
static int binds_near(int rank)
{
	struct sockaddr_un near = { AF_UNIX };

	snprintf(near.sun_path, sizeof near.sun_path, "near%d", rank);
	return chdir(getenv("TMPDIR")) || bind(socket(AF_UNIX, SOCK_DGRAM, 0), (struct sockaddr *)&near, sizeof near);
}

static int call(int listener, char say)
{
	char heard = 0;
	const int out = socket(AF_UNIX, SOCK_STREAM, 0);
	const int failed = connect(out, (struct sockaddr *)&door, sizeof door) || write(out, &say, 1) != 1;
	const int in = failed ? -1 : accept(listener, NULL, NULL);

	return failed || read(in, &heard, 1) != 1 || heard != say || close(in) || close(out);
}

/* counts takes the number of this step from the queue of a rank, and leaves the next. */
static int counts(int rank, int step)
{
	struct mq_attr size = { .mq_maxmsg = 1, .mq_msgsize = sizeof step };
	char name[20];
	int had = 0, next = step + 1;
	mqd_t q;

	snprintf(name, sizeof name, "/steps%d", rank);
	q = mq_open(name, O_RDWR | O_CREAT | O_NONBLOCK, 0600, &size);
	mq_receive(q, (char *)&had, sizeof had, NULL);
	return had != step || mq_send(q, (char *)&next, sizeof next, 0) || mq_close(q);
}

static int in_deleted(void)
{
	struct stat st;

	return !stat(".", &st) && st.st_nlink == 0;
}

int main(int argc, char **argv)
{
	char log[200], shm[200], dir[200];
	int rank, door_fd, steps = argc > 1 ? atoi(argv[1]) : 100;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	snprintf(log, sizeof log, "%s/log%d", getenv("TMPDIR"), rank);
	snprintf(shm, sizeof shm, "/dev/shm/log%d", rank);
	door_fd = listens(rank);
	snprintf(dir, sizeof dir, "%s/gone%d", getenv("TMPDIR"), rank);
	if (binds_near(rank) || mkdir(dir, 0700) || chdir(dir) || rmdir(dir))
		return 5;
	for (int s = 0; s < steps; s++) {
		snprintf(dir, sizeof dir, "%s/%d.%d", getenv("TMPDIR"), rank, s);
		if (append(log, s) || append(shm, s) || mkdir(dir, 0700) || call(door_fd, (char)s) ||
		    counts(rank, s) || !in_deleted()) {
			perror(dir);
			return 3;
		}
		MPI_Barrier(MPI_COMM_WORLD);
		if (!getenv("HURRY"))
			usleep(10000);
		if (rank == 0 && s % 10 == 0) {
			printf("step %d \n", s);
			fflush(stdout);
		}
	}
	count(rank, log);
	count(rank, shm);
	MPI_Finalize();
	return 0;
}
