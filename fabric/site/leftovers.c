#include "site/leftovers.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

// A descriptor, or else a mapping.
struct use {
  int fd;
  uintptr_t start, end;
};

struct uses {
  struct use *all;
  size_t count;
};

static struct uses before, opened;

// is_adapter agrees with internal/kernel/devices, and adds the devices that providers use beside an adapter.
static bool is_adapter(const char *path) {
  static const char *const prefixes[] = {
      "/dev/infiniband/", "anon_inode:[infinibandevent]", "anon_inode:[devx_async_", "/dev/cxi", "/dev/hfi1", "/dev/rv",
      "/dev/xpmem"};
  for (size_t i = 0; i < COUNT(prefixes); i++) {
    if (strncmp(path, prefixes[i], strlen(prefixes[i])) == 0) return true;
  }
  return false;
}

static void add_use(struct uses *uses, struct use use) {
  uses->all = allocated(reallocarray(uses->all, uses->count + 1, sizeof use));
  uses->all[uses->count++] = use;
}

static void list_descriptors(struct uses *uses) {
  DIR *directory = opendir("/proc/self/fd");
  if (!directory) return;
  for (const struct dirent *entry; (entry = readdir(directory));) {
    char path[64] = "";
    if (readlinkat(dirfd(directory), entry->d_name, path, sizeof path - 1) > 0 && is_adapter(path)) {
      add_use(uses, (struct use){.fd = (int)strtol(entry->d_name, NULL, 10)});
    }
  }
  closedir(directory);
}

static void list_mappings(struct uses *uses) {
  FILE *maps = fopen("/proc/self/maps", "re");
  if (!maps) return;
  char *line = NULL;
  for (size_t room = 0; getline(&line, &room, maps) > 0;) {
    const char *path = strchr(line, '/');
    if (!path || !is_adapter(path)) continue;
    char *dash = NULL;
    const uintptr_t start = strtoul(line, &dash, 16);
    add_use(uses, (struct use){.fd = -1, .start = start, .end = strtoul(dash + 1, NULL, 16)});
  }
  free(line);
  (void)fclose(maps);
}

static bool has_use(const struct uses *uses, const struct use *use) {
  for (const struct use *at = uses->all; at < uses->all + uses->count; at++) {
    if (at->fd == use->fd && at->start == use->start && at->end == use->end) return true;
  }
  return false;
}

// select_uses replaces `result` by the present uses that `others` has, or else by those that it lacks.
static void select_uses(struct uses *result, const struct uses *others, bool among_them) {
  struct uses now = {0};
  list_descriptors(&now);
  list_mappings(&now);
  size_t count = 0;
  for (size_t i = 0; i < now.count; i++) {
    if (has_use(others, &now.all[i]) == among_them) now.all[count++] = now.all[i];
  }
  free(result->all);
  *result = (struct uses){now.all, count};
}

void leftovers_begin_opening(void) { select_uses(&before, &opened, false); }

void leftovers_end_opening(void) {
  select_uses(&opened, &before, false);
  for (size_t i = 0; i < opened.count; i++) {
    if (opened.all[i].fd >= 0) fcntl(opened.all[i].fd, F_SETFD, FD_CLOEXEC);
  }
}

bool leftovers_remain(void) {
  if (opened.count > 0) select_uses(&opened, &opened, true);
  return opened.count > 0;
}

void leftovers_close(bool keep_numbers) {
  if (!leftovers_remain()) return;
  const int nothing = keep_numbers ? open("/dev/null", O_RDONLY | O_CLOEXEC) : -1;
  for (const struct use *use = opened.all; use < opened.all + opened.count; use++) {
    if (use->fd < 0) {
      munmap((void *)use->start, use->end - use->start);  // NOLINT(performance-no-int-to-ptr): from /proc
    } else if (keep_numbers) {
      dup3(nothing, use->fd, O_CLOEXEC);
    } else {
      close(use->fd);
    }
  }
  if (nothing >= 0) close(nothing);
  opened.count = 0;
}

void leftovers_forked(void) { leftovers_close(true); }
