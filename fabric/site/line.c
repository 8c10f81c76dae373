#include "site/line.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "wire/pod.h"
#include "wire/socket.h"

enum { LONGEST_LINE = 8 * KILOBYTE };

static struct {
  int fd;
  char *unsent;
  size_t unsent_size;
  char unread[LONGEST_LINE];
  size_t begin, end;
} line = {.fd = -1};

bool line_open(void) {
  line.fd = pod_request("directory\n");
  return line.fd >= 0;
}

void line_close(void) {
  close_descriptor(&line.fd);
  line.unsent_size = line.begin = line.end = 0;
}

bool line_is_open(void) { return line.fd >= 0; }

void line_write(const char *format, ...) {
  char *text = NULL;
  va_list arguments;
  va_start(arguments, format);
  const int size = vasprintf(&text, format, arguments);
  va_end(arguments);
  text = allocated(size < 0 ? NULL : text);
  line.unsent = allocated(realloc(line.unsent, line.unsent_size + (size_t)size));
  memcpy(line.unsent + line.unsent_size, text, (size_t)size);
  line.unsent_size += (size_t)size;
  free(text);
}

void line_flush(void) {
  if (line.unsent_size == 0) return;
  const ssize_t size = send(line.fd, line.unsent, line.unsent_size, MSG_NOSIGNAL | MSG_DONTWAIT);
  if (size <= 0) return;  // line_read finds an end
  line.unsent_size -= (size_t)size;
  memmove(line.unsent, line.unsent + size, line.unsent_size);
}

char *line_read(void) {
  while (line.fd >= 0) {
    char *start = line.unread + line.begin;
    char *end = memchr(start, '\n', line.end - line.begin);
    if (end) {
      *end = '\0';
      line.begin = (size_t)(end + 1 - line.unread);
      return start;
    }
    line.end -= line.begin;
    line.begin = 0;
    memmove(line.unread, start, line.end);
    const ssize_t size = recv(line.fd, line.unread + line.end, sizeof line.unread - line.end, MSG_DONTWAIT);
    if (size < 0 && (errno == EAGAIN || errno == EINTR)) break;
    if (size > 0) {
      line.end += (size_t)size;
    } else {
      line_close();
    }
  }
  return NULL;
}
