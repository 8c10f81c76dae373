#include "check_site.h"

#include <dirent.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "site/provider.h"

enum { ROUNDS = 2, TRANSFER_SIZE = MEGABYTE + 3, TAG = 7, TIME_LIMIT = 10 * SECOND };

static const size_t packet_sizes[] = {8, 1000, SITE_PACKET_SIZE};

static struct {
  unsigned char out[TRANSFER_SIZE], in[TRANSFER_SIZE];
  struct work send, receive;
  size_t packets, transfers;  // that have finished
  const char *problem;
} trial;

static void take_finished(struct work *work, bool failed) {
  if (failed) {
    trial.problem = provider_error();
    return;
  }
  const bool received = work->kind == RECEIVES_PACKET || work->kind == RECEIVES_TRANSFER;
  const bool whole = work->kind != RECEIVES_TRANSFER || work->size == TRANSFER_SIZE;
  if (received && (!whole || memcmp(work->buffer, trial.out, work->size) != 0))
    trial.problem = "the data arrives changed";
  trial.packets += work->kind == RECEIVES_PACKET;
  trial.transfers += work->kind == RECEIVES_TRANSFER || work->kind == SENDS_TRANSFER;
}

// read_line keeps the provider going, as the other side may need that to finish its step.
static bool read_line(char *line, int room) {
  while (poll(&(struct pollfd){.fd = STDIN_FILENO, .events = POLLIN}, 1, 1) == 0) provider_poll(take_finished);
  return fgets(line, room, stdin) != NULL;
}

// These functions return NULL, or what went wrong.

static const char *open_provider(int number) {
  char text[2 * SITE_ADDRESS_LIMIT + 1];
  memset(&trial, 0, sizeof trial);
  for (size_t i = 0; i < TRANSFER_SIZE; i++)
    trial.out[i] = (unsigned char)((i + (size_t)number) * 0x9e3779b97f4a7c15 >> 56);
  trial.send = (struct work){.kind = SENDS_TRANSFER, .buffer = (char *)trial.out, .size = TRANSFER_SIZE};
  trial.receive = (struct work){.kind = RECEIVES_TRANSFER, .buffer = (char *)trial.in, .size = TRANSFER_SIZE};
  const char *problem = provider_open();
  if (problem) return problem;
  if (provider_transfer(&trial.receive, FI_ADDR_UNSPEC, TAG) != STARTED) return provider_error();
  printf("ok %s %s\n", address_format(provider_address(), text), provider_describe());
  return NULL;
}

static enum start send_next(fi_addr_t peer, size_t sent) {
  if (sent == COUNT(packet_sizes)) return provider_transfer(&trial.send, peer, TAG);
  struct packet packet = {.to = peer, .head = trial.out, .head_size = packet_sizes[sent]};
  return provider_send(&packet);
}

static const char *exchange_data(const char *line) {
  struct site_address address;
  fi_addr_t peer = 0;
  address_parse(&address, line);
  if (!provider_add_peer(&address, &peer)) return provider_error();
  size_t sent = 0;
  for (const uint64_t began = clock_now();
       !trial.problem && (trial.packets < COUNT(packet_sizes) || trial.transfers < 2);) {
    if (clock_now() - began > TIME_LIMIT) return "the data does not arrive";
    const enum start start = sent <= COUNT(packet_sizes) ? send_next(peer, sent) : TRY_LATER;
    if (start == REFUSED) return provider_error();
    sent += start == STARTED;
    if (!provider_poll(take_finished)) usleep(100);
  }
  if (!trial.problem) puts("ok received");
  return trial.problem;
}

static const char *refuse_leftover(const char *what) {
  static char text[PATH_MAX + 100];
  (void)snprintf(text, sizeof text, "the closed provider leaves %s, which cannot be checkpointed", what);
  return text;
}

static bool is_device(const char *path) {
  static const char *const harmless[] = {"/dev/null", "/dev/zero", "/dev/urandom", "/dev/random", "/dev/shm/"};
  for (size_t i = 0; i < COUNT(harmless); i++) {
    if (strncmp(path, harmless[i], strlen(harmless[i])) == 0) return false;
  }
  return strncmp(path, "/dev/", strlen("/dev/")) == 0 || strstr(path, "userfaultfd") || strstr(path, "io_uring");
}

static const char *check_descriptors(size_t *count) {
  const char *problem = NULL;
  DIR *directory = allocated(opendir("/proc/self/fd"));
  for (const struct dirent *entry; (entry = readdir(directory)); ++*count) {
    char path[PATH_MAX] = "";
    const bool inherited = strtol(entry->d_name, NULL, 10) <= STDERR_FILENO;
    if (!inherited && readlinkat(dirfd(directory), entry->d_name, path, sizeof path - 1) > 0 && is_device(path)) {
      problem = refuse_leftover(path);
    }
  }
  closedir(directory);
  return problem;
}

static const char *check_mappings(void) {
  const char *problem = NULL;
  FILE *maps = allocated(fopen("/proc/self/maps", "re"));
  for (char line[PATH_MAX]; fgets(line, sizeof line, maps);) {
    line[strcspn(line, "\n")] = '\0';
    const char *path = strchr(line, '/');
    if (path && is_device(path)) problem = refuse_leftover(path);
  }
  (void)fclose(maps);
  return problem;
}

static size_t read_status(const char *name) {
  size_t value = 0;
  FILE *status = allocated(fopen("/proc/self/status", "re"));
  for (char line[256]; fgets(line, sizeof line, status);) {
    if (strncmp(line, name, strlen(name)) == 0) value = strtoul(line + strlen(name), NULL, 10);
  }
  (void)fclose(status);
  return value;
}

static const char *close_provider(void) {
  static size_t earlier;  // descriptors and threads, after the last round
  static struct work outstanding;
  outstanding = (struct work){.kind = RECEIVES_TRANSFER, .buffer = (char *)trial.in, .size = TRANSFER_SIZE};
  if (provider_transfer(&outstanding, FI_ADDR_UNSPEC, TAG) == REFUSED) return provider_error();
  provider_close();
  size_t count = read_status("Threads:");
  const char *problem = check_descriptors(&count) ?: check_mappings();
  if (problem) return problem;
  if (read_status("VmPin:") > 0) return refuse_leftover("pinned memory");
  if (earlier > 0 && count > earlier) return "the provider leaves more descriptors or threads each time it is closed";
  earlier = count;
  puts("ok closed");
  return NULL;
}

bool check_site(void) {
  static const char silent[] = "the other host has not answered";
  char line[2 * SITE_ADDRESS_LIMIT + 2];
  const char *problem = NULL;
  for (int number = 0; number < ROUNDS && !problem; number++) {
    if (number > 0 && !read_line(line, sizeof line)) problem = silent;
    if (!problem) problem = open_provider(number);
    if (!problem) problem = read_line(line, sizeof line) ? exchange_data(line) : silent;
    if (!problem) problem = read_line(line, sizeof line) ? close_provider() : silent;
  }
  if (problem) puts(problem);
  return !problem;
}
