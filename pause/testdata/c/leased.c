// Holds a lease on the file "early" in the directory argv[1], and takes one on "late" when "go" appears.
// When "write" appears it gives the first up, and opens that file for writing.
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int main(int argc, char **argv) {
  signal(SIGIO, SIG_IGN);
  if (argc < 2 || chdir(argv[1])) return 1;
  int early = open("early", O_RDONLY), late = open("late", O_RDONLY);
  if (fcntl(early, F_SETLEASE, F_RDLCK)) return 2;
  puts("ready");
  fflush(stdout);
  while (access(getenv("GATE"), F_OK)) {
    if (!unlink("write") && (fcntl(early, F_SETLEASE, F_UNLCK) || open("early", O_RDWR) < 0 || close(creat("on", 0600)))) return 5;
    if (!unlink("go") && (fcntl(late, F_SETLEASE, F_WRLCK) || close(creat("on", 0600)))) return 3;
    usleep(1000);
  }
  return fcntl(early, F_GETLEASE) == F_RDLCK && fcntl(late, F_GETLEASE) == F_UNLCK ? 0 : 4;
}
