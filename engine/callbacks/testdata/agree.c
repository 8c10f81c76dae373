// A program whose callback fails or hangs at one event: agree EVENT fail|hang. With "close" it
// takes four seconds to close descriptors, and succeeds.
#include "../../../include/lampause.h"
#include <stdio.h>

static int odd, hangs, fds[40], open_fds;

static int heard(int event, void *arg) {
  (void)arg;
  printf("%d\n", event), fflush(stdout);
  if (event != odd) return 0;
  if (open_fds) {
    while (open_fds) close(fds[--open_fds]), usleep(100000);
    return 0;
  }
  while (hangs) usleep(1000);
  return 7;
}

int main(int argc, char **argv) {
  char line[16];
  if (argc == 3) odd = atoi(argv[1]), hangs = *argv[2] == 'h';
  while (argc == 3 && *argv[2] == 'c' && open_fds < 40) fds[open_fds++] = dup(0);
  setvbuf(stdin, NULL, _IONBF, 0);
  while (fgets(line, sizeof line, stdin)) {
    int err = 0;
    switch (*line) {
    case 'r': err = lampause_register("licence", heard, NULL); break;
    case 'e': lampause_enter(); break;
    case 'l': lampause_leave(); break;
    case 'd': close((int)lampause_state_.page->fd); break; // as a daemon does
    case 'b': memcpy(lampause_state_.page->magic + 4, "", 1); break;
    case 'c': err = close((int)lampause_state_.page->fd); break; // as daemons do with all they have
    case 'a': err = lampause_checkpoint(); break;
    }
    printf("done %d\n", err), fflush(stdout);
  }
  return 0;
}
