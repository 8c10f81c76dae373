/* Has a fanotify descriptor, which no checkpoint takes, until SIGUSR1. From then on
   it writes over the file argv[1].RANK, again and again, until SIGUSR2 ends it. */
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/fanotify.h>
#include <time.h>
#include <unistd.h>

int main(int argc, char **argv)
{
	const struct timespec moment = { 0, 1000000 };
	char name[4096];
	sigset_t set;
	int sig, watch, file;
	long n;

	sigemptyset(&set);
	sigaddset(&set, SIGUSR1);
	sigaddset(&set, SIGUSR2);
	sigprocmask(SIG_BLOCK, &set, 0);
	snprintf(name, sizeof name, "%s.%s", argv[argc - 1], getenv("PMI_RANK"));
	file = open(name, O_RDWR | O_CREAT, 0600);
	watch = fanotify_init(FAN_CLASS_NOTIF | FAN_REPORT_FID, O_RDONLY);
	if (file < 0 || watch < 0 || sigwait(&set, &sig) != 0)
		return 1;
	close(watch);
	for (n = 0; sigtimedwait(&set, 0, &moment) != SIGUSR2; n++)
		if (pwrite(file, &n, sizeof n, 0) != sizeof n)
			return 1;
	return 0;
}
