#include "wire/pod.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/settings.h"
#include "wire/socket.h"

enum { LINE_LIMIT = 400 };

static bool known;
static uint64_t last_answer;

int pod_request(const char *line) {
  const struct address to = address_abstract(settings()->pod);
  const struct timeval limit = {.tv_sec = 2};
  const int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return -1;
  if (setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) == 0 &&
      setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit) == 0 && connect(fd, &to.any, to.size) == 0 &&
      send(fd, line, strlen(line), MSG_NOSIGNAL) == (ssize_t)strlen(line)) {
    return fd;
  }
  close(fd);
  return -1;
}

static bool ask(void) {
  const int fd = pod_request("incarnation\n");
  if (fd < 0) return false;
  char answer[32] = "";
  (void)TEMP_FAILURE_RETRY(recv(fd, answer, sizeof answer - 1, 0));
  close(fd);
  char *end = NULL;
  last_answer = strtoull(answer, &end, 10);
  return end != answer && *end == '\n';
}

bool pod_incarnation(uint64_t *incarnation) {
  known = known || !*settings()->pod || ask();
  *incarnation = last_answer;
  return known;
}

void pod_forget(void) { known = false; }

void pod_warn(const char *format, ...) {
  static char previous[LINE_LIMIT];
  char text[LINE_LIMIT];
  va_list arguments;
  va_start(arguments, format);
  (void)vsnprintf(text, sizeof text, format, arguments);
  va_end(arguments);
  if (strcmp(text, previous) == 0) return;
  memcpy(previous, text, sizeof text);

  char line[sizeof text + sizeof "warn \n"];
  (void)snprintf(line, sizeof line, "warn %s\n", text);
  const int fd = *settings()->pod ? pod_request(line) : -1;
  if (fd >= 0) {
    close(fd);
  } else {
    (void)fprintf(stderr, "lampause fabric: %s\n", text);
  }
}
