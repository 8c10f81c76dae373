// Makes every call that a witness sees, in an empty working directory, and prints what each
// one returns and leaves behind. Who runs it compares that with a run without a witness.
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <linux/landlock.h>
#include <sched.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>
#include <utime.h>

#define SAY(what)                                                                            \
  do {                                                                                       \
    errno = 0;                                                                               \
    long got = (long)(what);                                                                 \
    printf("%d %s = %ld %s\n", __LINE__, #what, got, got < 0 ? strerrorname_np(errno) : ""); \
  } while (0)

// opened prints all that a program can find out about a new descriptor, and closes it.
static void opened(int line, int fd) {
  if (fd < 0) {
    printf("%d open: %s\n", line, strerrorname_np(errno));
    return;
  }
  struct stat st;
  fstat(fd, &st);
  char link[64], name[4200], fdinfo[256] = "";
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t n = readlink(link, name, sizeof name - 1);
  name[n < 0 ? 0 : n] = 0;
  snprintf(link, sizeof link, "/proc/self/fdinfo/%d", fd);
  FILE *f = fopen(link, "r");
  char *flags = f && fgets(fdinfo, sizeof fdinfo, f) ? fgets(fdinfo, sizeof fdinfo, f) : "\n";
  if (f) fclose(f);
  printf("%d open: fd %d, flags %#x, cloexec %d, mode %o, size %ld, links %ld, owner %d:%d, %.20s, writes %zd, %s", line,
         fd < 3 ? fd : 3, // files that may be changed in place get higher numbers
         fcntl(fd, F_GETFL), fcntl(fd, F_GETFD), st.st_mode, (long)st.st_size, (long)st.st_nlink, st.st_uid, st.st_gid,
         st.st_nlink && strrchr(name, '/') ? strrchr(name, '/') : "?", write(fd, "12345", 5), flags);
  close(fd);
}
#define OPEN(what) (errno = 0, opened(__LINE__, what))

static int by_name(const struct dirent **a, const struct dirent **b) { return strcmp((*a)->d_name, (*b)->d_name); }

static void tree(const char *dir, int depth) {
  struct dirent **all;
  int n = scandir(dir, &all, NULL, by_name);
  for (int i = 0; i < n; i++) {
    char path[8192], to[256] = "";
    if (!strcmp(all[i]->d_name, ".") || !strcmp(all[i]->d_name, "..")) continue;
    snprintf(path, sizeof path, "%s/%s", dir, all[i]->d_name);
    struct stat st;
    if (lstat(path, &st)) continue;
    if (S_ISLNK(st.st_mode)) to[readlink(path, to, sizeof to - 1)] = 0;
    printf("%*s%.40s %o %ld bytes, %ld links %s\n", 2 * depth, "", all[i]->d_name, st.st_mode,
           S_ISDIR(st.st_mode) ? 0 : (long)st.st_size, (long)st.st_nlink, to);
    if (S_ISDIR(st.st_mode)) tree(path, depth + 1);
    free(all[i]);
  }
  free(all);
}

static void opens(void) {
  OPEN(open("new", O_WRONLY | O_CREAT, 0666));
  OPEN(open("new", O_WRONLY | O_CREAT | O_EXCL, 0666));
  OPEN(open("new", O_RDWR | O_CLOEXEC));
  OPEN(open("new", O_WRONLY | O_APPEND));
  OPEN(open("new", O_RDONLY));
  OPEN(open("new", O_RDONLY | O_TRUNC));
  OPEN(open("new", O_WRONLY | O_SYNC | O_NONBLOCK | O_NOATIME));
  OPEN(open("new", O_PATH | O_RDWR));
  OPEN(open("new", O_WRONLY | O_DIRECTORY));
  OPEN(open("new/", O_WRONLY | O_CREAT, 0666));
  OPEN(open("none", O_WRONLY));
  OPEN(open("none/new", O_WRONLY | O_CREAT, 0666));
  OPEN(open("new/new", O_WRONLY | O_CREAT, 0666));
  OPEN(open(".", O_WRONLY));
  OPEN(open("", O_WRONLY | O_CREAT, 0666));
  OPEN(open((char *)8, O_WRONLY | O_CREAT, 0666));
  OPEN(creat("created", 0751));
  umask(027);
  OPEN(open("masked", O_WRONLY | O_CREAT, 0777));
  umask(0);
  OPEN(open("unmasked", O_WRONLY | O_CREAT, 06777));
  umask(022);
  OPEN(open("unwritable", O_WRONLY | O_CREAT, 0400));
  OPEN(open("unwritable", O_WRONLY));
  OPEN(open(".", O_WRONLY | O_TMPFILE, 0600));
  symlink("new", "link");
  symlink("dangling", "loose");
  symlink("circle", "circle");
  OPEN(open("link", O_WRONLY));
  OPEN(open("link", O_WRONLY | O_NOFOLLOW));
  OPEN(open("link", O_WRONLY | O_CREAT | O_EXCL, 0666));
  OPEN(open("loose", O_WRONLY));
  OPEN(open("loose", O_WRONLY | O_CREAT, 0666));
  OPEN(open("circle", O_WRONLY | O_CREAT, 0666));
  char *long_name = malloc(6000);
  memset(long_name, 'x', 6000);
  long_name[300] = 0;
  OPEN(open(long_name, O_WRONLY | O_CREAT, 0666));
  long_name[300] = 'x', long_name[255] = 0;
  OPEN(open(long_name, O_WRONLY | O_CREAT, 0666));
  for (int i = 0; i < 5998; i += 2) memcpy(long_name + i, "./", 3);
  OPEN(open(long_name, O_WRONLY | O_CREAT, 0666));
  strcpy(long_name + 4090, "far");
  OPEN(open(long_name, O_WRONLY | O_CREAT, 0666));
  char *page = mmap(NULL, 8192, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  munmap(page + 4096, 4096);
  OPEN(open(strcpy(page + 4092, "end"), O_WRONLY | O_CREAT, 0666));
  memset(page + 4092, 'x', 4);
  OPEN(open(page + 4092, O_WRONLY | O_CREAT, 0666));
  OPEN(open("/dev/null", O_WRONLY | O_CLOEXEC));
  mkfifo("fifo", 0600);
  OPEN(open("fifo", O_WRONLY | O_NONBLOCK));
  struct { unsigned long flags, mode, resolve; } how = {O_WRONLY | O_CREAT | O_CLOEXEC, 0640, 0};
  OPEN(syscall(SYS_openat2, AT_FDCWD, "how", &how, sizeof how));
  how.resolve = 8;  // RESOLVE_BENEATH
  OPEN(syscall(SYS_openat2, AT_FDCWD, "../beneath", &how, sizeof how));
  OPEN(syscall(SYS_openat2, AT_FDCWD, "beneath", &how, sizeof how));
  how.mode = 1 << 20;
  OPEN(syscall(SYS_openat2, AT_FDCWD, "wrong", &how, sizeof how));
}

static void directories(void) {
  SAY(mkdir("d", 0777));
  SAY(mkdir("d", 0777));
  SAY(mkdir("d/e/f", 0777));
  int d = open("d", O_RDONLY | O_DIRECTORY);
  SAY(mkdirat(d, "e", 01777));
  OPEN(openat(d, "relative", O_WRONLY | O_CREAT, 0666));
  OPEN(openat(d, "../up", O_WRONLY | O_CREAT, 0666));
  OPEN(openat(99, "relative", O_WRONLY | O_CREAT, 0666));
  OPEN(openat(1, "relative", O_WRONLY | O_CREAT, 0666));
  char cwd[4096], absolute[4200];
  snprintf(absolute, sizeof absolute, "%s/d/absolute", getcwd(cwd, sizeof cwd));
  OPEN(openat(99, absolute, O_WRONLY | O_CREAT, 0666));
  SAY(renameat(d, "relative", AT_FDCWD, "renamed"));
  SAY(renameat2(d, "absolute", AT_FDCWD, "renamed", RENAME_NOREPLACE));
  SAY(renameat2(d, "absolute", AT_FDCWD, "renamed", RENAME_EXCHANGE));
  SAY(renameat2(d, "absolute", AT_FDCWD, "renamed", 1 << 20));
  SAY(rename("d", "renamed"));
  SAY(rename("renamed", "d"));
  SAY(rename("d", "d/e/f"));
  SAY(rename("none", "d"));
  SAY(rename("d", "moved"));
  OPEN(openat(d, "after", O_WRONLY | O_CREAT, 0666));
  SAY(chdir("moved"));
  OPEN(open("in-moved", O_WRONLY | O_CREAT, 0666));
  SAY(rmdir("../moved"));
  SAY(rmdir("e"));
  SAY(rmdir("e"));
  SAY(rmdir("in-moved"));
  SAY(unlink("in-moved"));
  SAY(unlink("in-moved"));
  SAY(unlink("../moved"));
  SAY(unlinkat(d, "after", 0));
  SAY(unlinkat(d, "after", 77));
  SAY(chdir(".."));
  SAY(unlinkat(AT_FDCWD, "moved", AT_REMOVEDIR));
  SAY(rmdir("."));
  SAY(unlink((char *)8));
}

static void links(void) {
  SAY(link("new", "hard"));
  SAY(link("new", "hard"));
  SAY(link("none", "hard2"));
  SAY(linkat(AT_FDCWD, "link", AT_FDCWD, "hard-link", 0));
  SAY(linkat(AT_FDCWD, "link", AT_FDCWD, "hard-file", AT_SYMLINK_FOLLOW));
  SAY(symlink("somewhere", "soft"));
  SAY(symlink("somewhere", "soft"));
  SAY(symlink("", "empty"));
  SAY(symlinkat("else", AT_FDCWD, "soft2"));
  int fd = open(".", O_RDWR | O_TMPFILE, 0644);
  char name[64];
  snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
  SAY(linkat(AT_FDCWD, name, AT_FDCWD, "published", AT_SYMLINK_FOLLOW));
  close(fd);
  SAY(mknod("pipe", S_IFIFO | 0622, 0));
  SAY(mknod("plain", S_IFREG | 0666, 0));
  SAY(mknod("pipe", S_IFIFO | 0622, 0));
  struct sockaddr_un a = {AF_UNIX, "socket"};
  int s = socket(AF_UNIX, SOCK_STREAM, 0);
  SAY(bind(s, (void *)&a, sizeof a));
  close(s);
  s = socket(AF_UNIX, SOCK_STREAM, 0);
  SAY(bind(s, (void *)&a, sizeof a));
  SAY(bind(s, (void *)&a, 2));
  close(s);
}

static void attributes(void) {
  struct timeval tv[2] = {{1000, 5}, {2000, 6}};
  struct timespec ts[2] = {{3000, 7}, {0, UTIME_OMIT}};
  struct utimbuf ub = {4000, 5000};
  int fd = open("new", O_RDWR);
  SAY(truncate("new", 77));
  SAY(truncate("none", 77));
  SAY(truncate(".", 77));
  SAY(truncate("new", -1));
  SAY(ftruncate(fd, 99));
  SAY(ftruncate(0, 0));
  SAY(ftruncate(99, 0));
  SAY(fallocate(fd, 0, 0, 4096));
  SAY(chmod("new", 0604));
  SAY(chmod("none", 0604));
  SAY(chmod("/proc/version", 0777));
  SAY(fchmod(fd, 0640));
  SAY(fchmodat(AT_FDCWD, "new", 0644, 0));
  SAY(chown("new", getuid(), getgid()));
  SAY(lchown("link", -1, getgid()));
  SAY(fchown(fd, -1, -1));
  SAY(fchownat(fd, "", -1, getgid(), AT_EMPTY_PATH));
  SAY(utime("new", &ub));
  SAY(utimes("new", tv));
  SAY(futimens(fd, ts));
  SAY(utimensat(AT_FDCWD, "link", ts, AT_SYMLINK_NOFOLLOW));
  SAY(setxattr("new", "user.a", "value", 5, 0));
  SAY(fsetxattr(fd, "user.b", "value", 5, 0));
  SAY(removexattr("new", "user.a"));
  SAY(removexattr("new", "user.a"));
  SAY(fremovexattr(fd, "user.b"));
  SAY(fcntl(fd, F_SETFL, O_APPEND));
  SAY(fcntl(fd, F_SETFL, 0));
  struct stat st;
  fstat(fd, &st);
  printf("atime %ld, mtime %ld.%ld\n", st.st_atim.tv_sec, st.st_mtim.tv_sec, st.st_mtim.tv_nsec);
  close(fd);
}

// descriptors: what a program has open already, opened anew.
static void descriptors(void) {
  int fd = open("new", O_RDWR);
  dup2(fd, 20);
  close(fd);
  OPEN(open("/proc/self/fd/20", O_WRONLY));
  OPEN(open("/dev/fd/20", O_WRONLY | O_TRUNC));
  OPEN(open("/proc/thread-self/fd/20", O_RDWR));
  symlink("/dev/fd/20", "by-link");
  OPEN(open("by-link", O_WRONLY | O_APPEND));
  OPEN(open("/dev/fd/21", O_WRONLY));
  close(20);
  // Names that begin at a descriptor, in a number that others have for something else.
  struct timeval tv[2] = {{1000, 5}, {2000, 6}};
  struct stat st;
  int dir = open(".", O_RDONLY | O_DIRECTORY);
  for (int n = 3; n < 20; n++) dup2(dir, n);
  OPEN(open("/proc/self/fd/7/below", O_WRONLY | O_CREAT | O_EXCL, 0640));
  OPEN(open("/dev/fd/7/below", O_WRONLY | O_CREAT | O_EXCL, 0640));
  SAY(mkdir("/proc/self/fd/8/under", 0750));
  SAY(rename("/proc/self/fd/7/below", "/dev/fd/9/under/below"));
  SAY(link("/proc/thread-self/fd/7/under/below", "/proc/self/fd/9/beside"));
  SAY(symlink("under", "/proc/self/cwd/beyond"));
  SAY(unlink("/proc/self/fd/7/under/below"));
  SAY(rmdir("/proc/self/fd/7/under"));
  for (int n = 4; n < 20; n++) close(n);
  fd = open("beside", O_RDWR);
  for (int n = 4; n < 20; n++) dup2(fd, n);
  SAY(chmod("/proc/self/fd/7", 0604));
  SAY(truncate("/dev/fd/8", 3));
  SAY(chown("/proc/self/fd/9", -1, getgid()));
  SAY(utimes("/proc/self/fd/7", tv));
  symlink("/proc/self/fd/7", "to-fd");
  SAY(chmod("to-fd", 0606));
  SAY(setxattr("to-fd", "user.a", "value", 5, 0));
  fstat(fd, &st);
  printf("mode %o, size %ld, mtime %ld\n", st.st_mode, (long)st.st_size, st.st_mtim.tv_sec);
  for (int n = 3; n < 20; n++) close(n);

  int p[2];
  if (pipe(p)) exit(9);
  dup2(p[1], 20);
  OPEN(open("/dev/fd/20", O_WRONLY));
  close(20), close(p[0]), close(p[1]);
  OPEN(open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC));

  struct rlimit few = {12, 12};
  setrlimit(RLIMIT_NOFILE, &few);
  while ((fd = open("/dev/null", O_RDONLY)) >= 0) {}
  printf("%s\n", strerrorname_np(errno));
  SAY(open("new", O_WRONLY));
  SAY(open("too-many", O_WRONLY | O_CREAT, 0666));
  SAY(access("too-many", F_OK));
  close(7);
  SAY(open("one-more", O_WRONLY | O_CREAT, 0666));
}

static void put(const char *file, const char *text) {
  int fd = open(file, O_WRONLY);
  SAY(write(fd, text, strlen(text)));
  close(fd);
}

// The ways of a process to get other rights, or to see other files. Some are for root alone.
static void another_user(void) { SAY(setgid(1501) == 0); SAY(setuid(1502) == 0); }
static void confined(void) {
  struct landlock_ruleset_attr rules = {.handled_access_fs = LANDLOCK_ACCESS_FS_WRITE_FILE};
  int fd = syscall(SYS_landlock_create_ruleset, &rules, sizeof rules, 0);
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  SAY(syscall(SYS_landlock_restrict_self, fd, 0));
  close(fd);
}
static void namespace(void) {
  char map[64];
  snprintf(map, sizeof map, "%d %d 1", getuid(), getuid());
  SAY(unshare(CLONE_NEWUSER | CLONE_NEWNS));
  put("/proc/self/uid_map", map);
  SAY(mount("none", "/", NULL, MS_REC | MS_PRIVATE, NULL));
  SAY(mount("none", "inside", "tmpfs", 0, NULL));
}
static void other_root(void) { SAY(chroot("inside")); }
static void hidden(void) { prctl(PR_SET_DUMPABLE, 0); }

static void rights(void) {
  void (*ways[])(void) = {hidden, another_user, other_root, namespace, confined};
  SAY(mkdir("inside", 0777)); SAY(chmod("inside", 0777)); SAY(chmod(".", 0777));
  OPEN(open("mine", O_WRONLY | O_CREAT, 0600));
  OPEN(open("locked", O_WRONLY | O_CREAT, 0000));
  for (int i = 0; i < 5; i++) {
    fflush(stdout);
    if (!fork()) {
      ways[i]();
      OPEN(open("mine", O_WRONLY));
      OPEN(open("locked", O_WRONLY));
      OPEN(open("/absolute", O_WRONLY | O_CREAT | O_EXCL, 0666));
      unlink("/absolute");
      OPEN(open("inside/made", O_WRONLY | O_CREAT, 0666));
      SAY(rename("inside/made", "inside/moved"));
      SAY(unlink("inside/moved"));
      SAY(chmod("mine", 0600));
      SAY(truncate("mine", 3));
      fflush(stdout);
      _exit(0);
    }
    wait(NULL);
  }
}

int main(void) {
  umask(022);
  opens();
  directories();
  links();
  attributes();
  fflush(stdout);
  tree(".", 0);
  fflush(stdout);
  if (!fork()) {
    descriptors();
    fflush(stdout);
    _exit(0);
  }
  wait(NULL);
  rights();
  tree(".", 0);
  fflush(stdout);
  return 0;
}
