// Items by number, in a tree of the C library. An item is a struct that begins with its uint64_t key.
#pragma once

#include <stdint.h>

struct map {
  void *root;
};

void map_add(struct map *map, void *item);
void *map_find(const struct map *map, uint64_t key);  // NULL if there is none
void map_remove(struct map *map, uint64_t key);

// map_clear empties the map, and passes each item to `release`.
void map_clear(struct map *map, void (*release)(void *item));
