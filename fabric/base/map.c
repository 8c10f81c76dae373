#include "base/map.h"

#include <search.h>

#include "base/base.h"

static int compare(const void *left, const void *right) {
  const uint64_t a = *(const uint64_t *)left;
  const uint64_t b = *(const uint64_t *)right;
  return (a > b) - (a < b);
}

void map_add(struct map *map, void *item) { allocated(tsearch(item, &map->root, compare)); }

void *map_find(const struct map *map, uint64_t key) {
  void **found = tfind(&key, &map->root, compare);
  return found ? *found : NULL;
}

void map_remove(struct map *map, uint64_t key) { tdelete(&key, &map->root, compare); }

void map_clear(struct map *map, void (*release)(void *item)) {
  tdestroy(map->root, release);
  map->root = NULL;
}
