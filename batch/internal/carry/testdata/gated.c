// gated DIR changes files and prints in three phases. After phase N it creates DIR/reached.N and
// waits for DIR/open.N. It asks for a checkpoint after the first. A phase that runs twice on the
// same files fails or gives another result.
#include "lampause.h"
#include <stdio.h>
#include <sys/stat.h>

#define MUST(ok) do { if (!(ok)) { perror(#ok); exit(1); } } while (0)

static void gate(const char *dir, int phase) {
  char path[4096];
  snprintf(path, sizeof path, "%s/reached.%d", dir, phase);
  MUST(close(creat(path, 0644)) == 0);
  snprintf(path, sizeof path, "%s/open.%d", dir, phase);
  while (access(path, F_OK) != 0) usleep(10000);
}

int main(int argc, char **argv) {
  MUST(argc == 2);
  int total = open("total", O_RDWR | O_CREAT | O_EXCL, 0644);
  int log = open("log", O_WRONLY | O_CREAT | O_APPEND, 0644);
  MUST(total >= 0 && log >= 0);
  for (int phase = 1; phase <= 3; phase++) {
    long sum = 0;
    MUST(pread(total, &sum, sizeof sum, 0) >= 0);
    sum = 10 * sum + phase;
    MUST(pwrite(total, &sum, sizeof sum, 0) == sizeof sum);

    char name[32];
    snprintf(name, sizeof name, "phase.%d", phase);
    MUST(mkdir(name, 0755) == 0);
    MUST(phase == 1 || rename("result", strcat(name, "/previous")) == 0);
    int result = open("result", O_WRONLY | O_CREAT | O_EXCL, 0644);
    MUST(dprintf(result, "%ld\n", sum) > 0 && close(result) == 0);

    MUST(dprintf(log, "phase %d\n", phase) > 0);
    MUST(dprintf(1, "phase %d: %ld\n", phase, sum) > 0);
    MUST(phase > 1 || lampause_checkpoint() == 0);
    if (phase < 3) gate(argv[1], phase);
  }
  return 0;
}
