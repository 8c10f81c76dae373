// Circular lists whose nodes are part of their items. A node that is on no list is zero.
#pragma once

#include "base/base.h"

struct list {
  struct list *next, *previous;
};

static inline void list_init(struct list *head) { head->next = head->previous = head; }
static inline bool list_empty(const struct list *head) { return head->next == head; }

// list_add appends a node, unless it is on a list already.
static inline void list_add(struct list *head, struct list *node) {
  if (node->next) return;
  *node = (struct list){.next = head, .previous = head->previous};
  head->previous->next = node;
  head->previous = node;
}

// list_remove takes a node off its list, if it is on one.
static inline void list_remove(struct list *node) {
  if (!node->next) return;
  node->previous->next = node->next;
  node->next->previous = node->previous;
  *node = (struct list){0};
}

// EACH visits the nodes of a list. The body may remove the current one.
// NOLINTBEGIN(bugprone-macro-parentheses): `at` is declared here
#define EACH(at, head) \
  for (struct list *at = (head)->next, *at##_next = at->next; at != (head); at = at##_next, at##_next = at->next)
// NOLINTEND(bugprone-macro-parentheses)
