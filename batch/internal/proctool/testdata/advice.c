// What is said of memory beside its contents: madvise(2), mlock(2), mbind(2),
// mseal(2), prctl(2) PR_SET_VMA.
#include "things.h"
#include <errno.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

enum { PAGES = 4, SIZE = PAGES * 4096 };

// vm_flag tells whether /proc/self/smaps has that flag for the mapping at p.
static int vm_flag(const void *p, const char *flag) {
  char line[512];
  unsigned long a, b, at = (unsigned long)p;
  int in = 0, has = 0;
  FILE *f = fopen("/proc/self/smaps", "re");
  need(f);
  while (fgets(line, sizeof line, f)) {
    if (sscanf(line, "%lx-%lx ", &a, &b) == 2) in = a <= at && at < b;
    if (in && !strncmp(line, "VmFlags:", 8)) has = strstr(line, flag) != 0;
  }
  fclose(f);
  return has;
}

static int named(const void *p, const char *name) {
  char line[512];
  unsigned long a, b, at = (unsigned long)p;
  int has = 0;
  FILE *f = fopen("/proc/self/maps", "re");
  need(f);
  while (fgets(line, sizeof line, f))
    if (sscanf(line, "%lx-%lx ", &a, &b) == 2 && a <= at && at < b) has = strstr(line, name) != 0;
  fclose(f);
  return has;
}

static int readable(const void *p) {
  int fd[2];
  need(!pipe(fd));
  int ok = write(fd[1], p, 1) == 1;
  close(fd[0]);
  close(fd[1]);
  return ok;
}

static void *map(int flags) {
  void *p = mmap(0, SIZE, PROT_READ | PROT_WRITE, (flags & 15 ? 0 : MAP_PRIVATE) | MAP_ANONYMOUS | flags, -1, 0);
  if (p != MAP_FAILED) *(int *)p = 1;
  return p;
}

static void *map_file(const char *name) {
  int fd = open(name, O_RDWR | O_CREAT, 0600);
  need(!ftruncate(fd, SIZE));
  void *p = mmap(0, SIZE, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  close(fd);
  return p;
}

static int policy(void *p) {
  int v = -1;
  return syscall(SYS_get_mempolicy, &v, 0, 0, p, 2) ? -1 : v;
}

#define ADVICE(name, yes, no, flag, how) \
  {name, FN(!madvise(p, SIZE, first ? yes : no)), FN(vm_flag(p, " " flag) == first), how}
#define STATIC_MAP(flags) static void *p; if (!p) p = map(flags)

static void *m[32];

static char *late;

int main(int argc, char **argv) {
  (void)argc;
  for (int i = 0; i < 32; i++) m[i] = i >= 30 ? 0 : map(i == 10 ? MAP_SHARED : i == 11 ? MAP_NORESERVE : i == 12 ? MAP_GROWSDOWN : 0), mmap(0, 4096, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  struct thing things[] = {
#define ADVISE(name, i, yes, no, flag) {name, FN(!madvise(m[i], SIZE, first ? yes : no)), FN(vm_flag(m[i], " " flag) == first)}
    ADVISE("MADV_HUGEPAGE", 0, MADV_HUGEPAGE, MADV_NOHUGEPAGE, "hg"),
    ADVISE("MADV_NOHUGEPAGE", 1, MADV_NOHUGEPAGE, MADV_HUGEPAGE, "nh"),
    ADVISE("MADV_DONTFORK", 2, MADV_DONTFORK, MADV_DOFORK, "dc"),
    ADVISE("MADV_DONTDUMP", 3, MADV_DONTDUMP, MADV_DODUMP, "dd"),
    ADVISE("MADV_WIPEONFORK", 4, 18, 19, "wf"),
    ADVISE("MADV_MERGEABLE", 5, MADV_MERGEABLE, MADV_UNMERGEABLE, "mg"),
    ADVISE("MADV_RANDOM", 6, MADV_RANDOM, MADV_NORMAL, "rr"),
    ADVISE("MADV_SEQUENTIAL", 7, MADV_SEQUENTIAL, MADV_NORMAL, "sr"),
    {"MADV_GUARD_INSTALL", FN(!madvise((char *)m[8] + 4096, 4096, first ? 102 : 103)), FN(readable((char *)m[8] + 4096) != first)},
    {"MADV_GUARD_INSTALL never written", FN(({ if (!m[30]) m[30] = mmap(0, SIZE, 3, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0); !madvise(m[30], SIZE, first ? 102 : 103); })), FN(readable(m[30]) != first)},
    {"mlock", FN(!(first ? mlock(m[9], SIZE) : munlock(m[9], SIZE))), FN(vm_flag(m[9], " lo") == first)},
    ADVISE("MADV_DONTFORK of shared memory", 10, MADV_DONTFORK, MADV_DOFORK, "dc"),
    {"MAP_NORESERVE", FN(m[11] != MAP_FAILED), FN(vm_flag(m[11], " nr"))},
    {"MAP_GROWSDOWN", FN(m[12] != MAP_FAILED), FN(vm_flag(m[12], " gd"))},
    {"MAP_DROPPABLE", FN(({ if (!m[31]) m[31] = mmap(0, SIZE, 3, 8 | MAP_ANONYMOUS, -1, 0); m[31] != MAP_FAILED; })), FN(vm_flag(m[31], " dp")), ALONE},
    {"mlock2 on fault", FN(!(first ? mlock2(m[13], SIZE, 1) : munlock(m[13], SIZE))), FN(vm_flag(m[13], " lo") == first && vm_flag(m[13], " lf") == first)},
    {"locked page that is written later", FN(first ? !mlock2(late = mmap(0, 4096, 3, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), 4096, 1) : (*late = 1)), FN(vm_flag(late, " lo") && ((first && !mode()) || *late == !first))},
    {"mbind", FN(({ unsigned long node = 1; !syscall(SYS_mbind, m[14], SIZE, first ? 2 : 1, &node, 64, 0); })), FN(policy(m[14]) == (first ? 2 : 1))},
    {"PR_SET_VMA_ANON_NAME", FN(!prctl(PR_SET_VMA, PR_SET_VMA_ANON_NAME, m[15], SIZE, first ? "one" : "two")), FN(named(m[15], first ? "[anon:one]" : "[anon:two]"))},
    {"mseal", FN(!first || !syscall(462, m[16], SIZE, 0)), FN(munmap(m[16], SIZE) == -1 && errno == EPERM), ALONE},
    {"pkey_mprotect", FN(({ static int key; if (!key) key = pkey_alloc(0, 0); key > 0 && !pkey_mprotect(m[17], SIZE, 3, first ? key : 0); })), FN(1)},
    {"userfaultfd", FN(({ static int fd; if (first) fd = syscall(SYS_userfaultfd, O_CLOEXEC | 1); else close(fd); fd > 0; })), FN(1), ALONE},
    {"MAP_HUGETLB", FN(({ void *p = mmap(0, 1 << 21, 3, MAP_PRIVATE | MAP_ANONYMOUS | MAP_HUGETLB, -1, 0); p != MAP_FAILED; })), FN(1), ALONE},
    {"memfd_secret", FN(({ static int fd; if (first) fd = syscall(447, O_CLOEXEC); fd > 0; })), FN(1), ALONE},
    {"deleted file mapped private", FN(({ int fd = open("gone", O_RDWR | O_CREAT, 0600); int ok = !ftruncate(fd, SIZE) && mmap(0, SIZE, 3, MAP_PRIVATE, fd, 0) != MAP_FAILED; unlink("gone"); close(fd); ok; })), FN(1), ALONE},
    {"file that is unmapped later", FN(first ? (m[29] = map_file("mapped")) != MAP_FAILED : !munmap(m[29], SIZE)), FN(readable(m[29]) == first)},
    {"MADV_FREE", FN(!madvise(m[19], SIZE, MADV_FREE)), FN(*(volatile int *)m[19] == 0 || *(volatile int *)m[19] == 1)},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
