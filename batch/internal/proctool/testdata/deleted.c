// Directories, links and devices that were deleted while the program has them open or
// works in them.
#include "things.h"
#include <dirent.h>
#include <errno.h>
#include <sys/inotify.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>

static struct stat stat_at(int dir, const char *path) {
  struct stat st;
  return fstatat(dir, path, &st, AT_EMPTY_PATH | AT_SYMLINK_NOFOLLOW) ? (struct stat){.st_nlink = 1} : st;
}

static int same(struct stat a, struct stat b) { return a.st_ino && a.st_ino == b.st_ino && a.st_dev == b.st_dev; }

static int is_deleted(struct stat st, mode_t mode) { return st.st_nlink == 0 && st.st_mode == mode; }

static int directory(const char *path) { return mkdir(path, 0750) ? -1 : open(path, O_RDONLY | O_DIRECTORY); }

// strays tells whether the way back has left a name behind.
static int strays(void) {
  DIR *d = opendir(".");
  int n = 0;
  for (struct dirent *e; (e = readdir(d));) n += strstr(e->d_name, ".lam-") && e->d_name[0] != '.';
  return closedir(d) || n;
}

// A child that works in a deleted directory. It obeys one letter at a time, and answers
// whether it is in that directory.
struct worker { int orders[2], answers[2]; };

static int ask(struct worker *w, char c) { return write(w->orders[1], &c, 1) == 1 && read(w->answers[0], &c, 1) == 1 && c; }

static int begin(struct worker *w, const char *path, int keeps_open) {
  need(!pipe(w->orders) && !pipe(w->answers));
  int home = open(".", O_PATH), fd = directory(path);
  if (!fork()) {
    need(!fchdir(fd) && !unlinkat(home, path, AT_REMOVEDIR) && !close(w->orders[1]) && (keeps_open || !close(fd)));
    for (char c; read(w->orders[0], &c, 1) == 1;) {
      if (c == 'l') need(!fchdir(home));
      struct stat here = stat_at(AT_FDCWD, ".");
      char name[4096];
      c = is_deleted(here, S_IFDIR | 0750) && !getcwd(name, sizeof name) && errno == ENOENT &&
          same(stat_at(AT_FDCWD, ".."), stat_at(home, "")) && (!keeps_open || same(here, stat_at(fd, "")));
      need(write(w->answers[1], &c, 1) == 1);
    }
    _exit(0);
  }
  return !close(fd) && !close(home) && ask(w, '?');
}

static int leads_to(int fd, const char *want) {
  char text[64] = {0};
  return readlinkat(fd, "", text, sizeof text - 1) > 0 && !strcmp(text, want);
}

static int was_named(int fd, const char *end) {
  char link[32], text[4096] = {0};
  sprintf(link, "/proc/self/fd/%d", fd);
  return readlink(link, text, sizeof text - 1) > 0 && !strcmp(strrchr(text, '/'), end);
}

static int takes_all(int fd) {
  struct stat st = stat_at(fd, "");
  return is_deleted(st, S_IFCHR | 0640) && st.st_rdev == makedev(1, 3) && write(fd, "x", 1) == 1;
}

int main(int argc, char **argv) {
  (void)argc;
  static struct worker plain, opened, again;
  static int dir, left, right, symbolic, device;
  static const struct timespec then[2] = {{1000, 7}, {1000, 7}};
  umask(0);
  struct thing things[] = {
    {"deleted working directory", FN(first ? begin(&plain, "plain", 0) : !ask(&plain, 'l')), FN(ask(&plain, '?') == first)},
    {"deleted working directory that is open", FN(first ? begin(&opened, "opened", 1) : !ask(&opened, 'l')), FN(ask(&opened, '?') == first)},
    {"deleted working directory whose name is taken", FN(!first || (begin(&again, "again", 0) && !mkdir("again", 0700))),
     FN(ask(&again, '?') && stat_at(AT_FDCWD, "again").st_mode == (S_IFDIR | 0700))},
    {"deleted directory", FN(first ? (dir = directory("empty")) >= 0 && !rmdir("empty") && !futimens(dir, then) : !fchmod(dir, 0)),
     FN(is_deleted(stat_at(dir, ""), S_IFDIR | (first ? 0750 : 0)) && was_named(dir, "/empty (deleted)") && access("empty", F_OK) &&
        stat_at(dir, "").st_mtim.tv_nsec == 7 && !strays())},
    {"deleted directory in a deleted one", FN(first ? !mkdir("top", 0711) && (left = directory("top/in")) >= 0 && !rmdir("top/in") &&
                                                      (right = directory("top/in")) >= 0 && !rmdir("top/in") && !rmdir("top") : !close(left)),
     FN(is_deleted(stat_at(right, ".."), S_IFDIR | 0711) && same(stat_at(right, "../.."), stat_at(AT_FDCWD, ".")) &&
        same(stat_at(left, ".."), stat_at(right, "..")) == first && !same(stat_at(left, ""), stat_at(right, "")))},
    {"deleted link", FN(first ? !mkdir("d", 0700) && !symlink("nowhere", "d/l") && (symbolic = open("d/l", O_PATH | O_NOFOLLOW)) >= 0 && !unlink("d/l") && !rmdir("d") : !close(symbolic)),
     FN((is_deleted(stat_at(symbolic, ""), S_IFLNK | 0777) && leads_to(symbolic, "nowhere")) == first)},
    {"deleted device", FN(first ? !mknod("null", S_IFCHR | 0640, makedev(1, 3)) && (device = open("null", O_RDWR)) >= 0 && !unlink("null") : !close(device)),
     FN(takes_all(device) == first)},
    // A rollback finds it in the process, and needs the directory above no more.
    {"deleted directory that outlives the one above", FN(first ? !mkdir("above", 0700) && (dir = directory("above/in")) >= 0 && !rmdir("above/in") : !rmdir("above") && !fchmod(dir, 0700)),
     FN(is_deleted(stat_at(dir, ""), S_IFDIR | (first ? 0750 : 0700))), ALONE},
    {"deleted directory below one that is replaced later", FN(first ? !mkdir("above", 0700) && (dir = directory("above/in")) >= 0 && !rmdir("above/in") : !rmdir("above") && !mkdir("above", 0700)),
     FN(same(stat_at(dir, ".."), stat_at(AT_FDCWD, "above")) == first), ALONE},
    {"deleted directory in a protected one", FN(first ? geteuid() && !mkdir("shut", 0700) && directory("shut/in") >= 0 && !rmdir("shut/in") && !chmod("shut", 0500) : 1), FN(1), ALONE},
    {"watch of a deleted directory", FN(directory("watched") >= 0 && inotify_add_watch(inotify_init(), "watched", IN_CREATE) > 0 && !rmdir("watched")), FN(1), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
