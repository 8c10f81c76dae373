// The connection to the directory in the pod's supervisor, which carries lines of text. No call waits.
#pragma once

#include "base/base.h"

bool line_open(void);
void line_close(void);
bool line_is_open(void);

// line_write queues a line, which the format ends.
void line_write(const char *format, ...) __attribute__((format(printf, 1, 2)));

// line_flush sends what the socket takes.
void line_flush(void);

// line_read returns the next line without its end, which is valid until the next call; NULL if there is none yet.
// It closes the connection when the supervisor has.
char *line_read(void);
