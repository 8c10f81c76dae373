// Watches of files, of one that grows, of a directory, of a file without a name, one
// that ends after one event and one that was removed; in an epoll set, and shared with a child. Every event
// is told once, under the number that its watch always had, and no other is. With an
// argument it also makes files and removes them, which go back with a journal only.
#include "fixture.h"
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/inotify.h>
#include <sys/stat.h>
#include <sys/wait.h>

static int set, polled;

// told reads the next event and checks it.
static void told(int wd, uint32_t mask, const char *name) {
  static char buf[4096];
  static ssize_t n, at;
  if (at == n) {
    n = read(set, buf, sizeof buf), at = 0;
    need(n > 0);
  }
  struct inotify_event *e = (void *)(buf + at);
  at += sizeof *e + e->len;
  if (e->wd != wd || e->mask != mask || strcmp(e->len ? e->name : "", name)) {
    printf("event %x of watch %d (%s), not %x of %d (%s)\n", e->mask, e->wd, e->len ? e->name : "", mask, wd, name);
    fflush(stdout);
    _exit(9);
  }
}

static void silent(void) {
  struct epoll_event e;
  if (epoll_wait(polled, &e, 1, 0)) told(0, 0, "");
}

static void touch(const char *name) {
  int fd = open(name, O_WRONLY | O_CREAT, 0600);
  need(fd >= 0 && pwrite(fd, "x", 1, 0) == 1 && !close(fd));
}

int main(int argc, char **argv) {
  (void)argv;
  mkdir("dir", 0700);
  touch("file"), touch("once"), touch("removed"), touch("nameless");
  int nameless = open("nameless", O_RDWR), go[2];
  need((set = inotify_init1(IN_NONBLOCK)) >= 0 && (polled = epoll_create1(0)) >= 0 && !pipe(go));
  struct epoll_event ev = {EPOLLIN, {0}};
  need(!epoll_ctl(polled, EPOLL_CTL_ADD, set, &ev) && !unlink("nameless"));
  char link[64];
  sprintf(link, "/proc/self/fd/%d", nameless);
  need(inotify_add_watch(set, "removed", IN_MODIFY) == 1);
  need(inotify_add_watch(set, "file", IN_MODIFY | IN_CLOSE_WRITE) == 2);
  need(inotify_add_watch(set, "removed", IN_MODIFY | IN_ATTRIB) == 1 && !inotify_rm_watch(set, 1));
  told(1, IN_IGNORED, "");
  need(inotify_add_watch(set, "once", IN_MODIFY | IN_ONESHOT) == 3);
  need(inotify_add_watch(set, link, IN_MODIFY) == 4);
  int grows = open("grows", O_WRONLY | O_CREAT | O_APPEND, 0600); // a rollback cuts it
  need(inotify_add_watch(set, "grows", IN_MODIFY | IN_ATTRIB | IN_CLOSE_WRITE) == 5);
  int dir = inotify_add_watch(set, "dir", IN_CREATE | IN_DELETE | IN_MODIFY | IN_EXCL_UNLINK);
  need(dir == 6);
  pid_t child = fork();
  if (!child) {
    char c;
    need(read(go[0], &c, 1) == 1);
    told(2, IN_MODIFY, ""), told(2, IN_CLOSE_WRITE, "");
    _exit(7);
  }
  for (int s = 0; s < 12; s++) {
    silent();
    touch("file");
    told(2, IN_MODIFY, ""), told(2, IN_CLOSE_WRITE, "");
    need(pwrite(nameless, "y", 1, 0) == 1);
    told(4, IN_MODIFY, "");
    need(write(grows, "more", 4) == 4 && lseek(grows, 0, SEEK_CUR) == 4 * (s + 1));
    told(5, IN_MODIFY, "");
    if (argc > 1) {
      touch("dir/new");
      told(dir, IN_CREATE, "new"), told(dir, IN_MODIFY, "new");
      int fd = open("dir/new", O_WRONLY);
      need(!unlink("dir/new"));
      told(dir, IN_DELETE, "new");
      need(write(fd, "z", 1) == 1 && !close(fd)); // IN_EXCL_UNLINK
      silent();
    }
    if (s % 4 == 3) { // another number: a rollback takes it back
      need(!inotify_rm_watch(set, dir));
      told(dir, IN_IGNORED, "");
      need(inotify_add_watch(set, "dir", IN_CREATE | IN_DELETE | IN_MODIFY | IN_EXCL_UNLINK) == dir + 1);
      dir++;
    }
    step(s);
  }
  gate();
  silent();
  touch("removed"), touch("once"), touch("once");
  told(3, IN_MODIFY, ""), told(3, IN_IGNORED, "");
  silent();
  touch("file");
  int status;
  need(write(go[1], "x", 1) == 1 && waitpid(child, &status, 0) == child && WEXITSTATUS(status) == 7);
  silent();
  printf("fine\n");
  return 0;
}
