// A root directory of the program's own: chroot(2). A child is in it, and does what
// its parent sends; the parent stays outside, where the orders of the test are.
#include "things.h"
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>

struct order {
  int (*fn)(int, const struct thing *), first;
};

static int line[2];

static int send_child(int (*fn)(int, const struct thing *), int first) {
  int r;
  need(write(line[0], &(struct order){fn, first}, sizeof(struct order)) > 0 && read(line[0], &r, sizeof r) > 0);
  return r;
}

#define CHILD(...) FN(send_child(FN(__VA_ARGS__), first))

static int put(const char *path, char c) {
  int fd = open(path, O_WRONLY | O_CREAT, 0666);
  return write(fd, &c, 1) == 1 && !close(fd);
}

static char got(int fd) {
  char c = 0;
  return pread(fd, &c, 1, 0) == 1 ? c : 0;
}

static char get(const char *path) {
  int fd = open(path, O_RDONLY), c = got(fd);
  close(fd);
  return c;
}

static char *map(const char *path) {
  int fd = open(path, O_RDONLY);
  char *p = mmap(0, 4096, PROT_READ, MAP_PRIVATE, fd, 0);
  close(fd);
  return p;
}

static int mapped(char *p) { return !msync(p, 4096, MS_ASYNC); }

static int named_socket(void) { return !bind(socket(AF_UNIX, SOCK_DGRAM, 0), (void *)&(struct sockaddr_un){AF_UNIX, "/s"}, sizeof(struct sockaddr_un)); }

int main(int argc, char **argv) {
  (void)argc;
  static int outer, jailed;
  static char *in, *out;
  need(!mkdir("jail", 0755) && !mkdir("jail/a", 0755) && put("jail/mark", 'j') && put("jail/a/mark", 'a') && put("mark", 'o'));
  need(!socketpair(AF_UNIX, SOCK_STREAM, 0, line));
  if (!fork()) {
    close(line[0]);
    outer = open("mark", O_RDONLY), out = map("mark"), in = map("jail/mark");
    jailed = !chroot("jail");
    for (struct order o; read(line[1], &o, sizeof o) > 0;) need(write(line[1], &(int){jailed && o.fn(o.first, 0)}, sizeof(int)) > 0);
    _exit(0);
  }
  close(line[1]);
  struct thing things[] = {
    {"chroot", CHILD(1), CHILD(get("/mark") == 'j' && get("/../mark") == 'j')},
    {"working directory inside of a chroot", CHILD(!chdir(first ? "/a" : "/")), CHILD(get("mark") == (first ? 'a' : 'j'))},
    {"file outside of a chroot", CHILD(first || !close(outer)), CHILD((got(outer) == 'o') == first)},
    {"mapping inside of a chroot", CHILD(first || !munmap(in, 4096)), CHILD(first ? mapped(in) && *in == 'j' : !mapped(in))},
    {"file that is written inside of a chroot", CHILD(put("/a/log", '0' + first)), CHILD(get("/a/log") == '0' + first)},
    {"working directory outside of a chroot", CHILD(first || !chdir("/")), CHILD(get("mark") == (first ? 'o' : 'j')), ALONE},
    {"mapping outside of a chroot", CHILD(first || !munmap(out, 4096)), CHILD(mapped(out) == first), ALONE},
    {"chroot since", CHILD(first || !chroot("/a")), CHILD(get("/mark") == (first ? 'j' : 'a')), ALONE},
    {"unix socket inside of a chroot", CHILD(named_socket()), CHILD(1), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
