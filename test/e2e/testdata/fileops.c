/* fileops OPERATION COUNT [PREFIX]: repeats one operation in the working directory, with no other
 * calls on files, so that nfs-cost.sh can count its requests.
 *
 *   create     makes the files PREFIX0, PREFIX1... of 100 bytes
 *   append     opens the file "log", appends 100 bytes, and closes it
 *   remove     removes the files PREFIX0, PREFIX1...
 *   overwrite  writes the next 64 KiB of the file "large", which is opened once
 */
#include <err.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static char data[65536];

static void put(const char *name, int flags, int writes, ssize_t bytes)
{
	const int fd = open(name, flags, 0644);

	if (fd < 0)
		err(1, "open %s", name);
	while (writes--)
		if (write(fd, data, bytes) != bytes)
			err(1, "write %s", name);
	if (close(fd))
		err(1, "close %s", name);
}

int main(int argc, char **argv)
{
	if (argc < 3)
		errx(2, "usage: fileops create|append|remove|overwrite COUNT [PREFIX]");
	const int count = atoi(argv[2]);
	char name[256];

	memset(data, 'x', sizeof data);
	if (!strcmp(argv[1], "overwrite")) {
		put("large", O_RDWR, count, sizeof data);
		return 0;
	}
	for (int i = 0; i < count; i++) {
		snprintf(name, sizeof name, "%s%d", argc > 3 ? argv[3] : "", i);
		if (!strcmp(argv[1], "create"))
			put(name, O_WRONLY | O_CREAT | O_TRUNC, 1, 100);
		else if (!strcmp(argv[1], "append"))
			put("log", O_WRONLY | O_CREAT | O_APPEND, 1, 100);
		else if (strcmp(argv[1], "remove"))
			errx(2, "%s: no such operation", argv[1]);
		else if (unlink(name))
			err(1, "remove %s", name);
	}
	return 0;
}
