// Makes a file large while it has it open, and changes it in place. What a step writes depends on
// what is there, so one that is done twice shows. Step N waits for a file "goN".
#include "fixture.h"
#include <fcntl.h>
#include <string.h>

enum { BLOCK = 64 << 10, BLOCKS = 256, STEPS = 4, OTHERS = 60 };

static uint64_t block[BLOCK / 8];

int main(void) {
  int fd = open("large", O_RDWR | O_CREAT | O_TRUNC, 0644);
  need(fd >= 0);
  for (int i = 0; i < BLOCKS; i++) {
    memset(block, i % 200 + 1, BLOCK);
    need(write(fd, block, BLOCK) == BLOCK);
  }
  // A restart moves descriptors about, and finds little room above that of the file.
  for (int i = 0; i < OTHERS; i++) need(open("/dev/null", O_RDONLY) >= 0);
  for (int n = 0; n < STEPS; n++) {
    char go[16];
    step(n);
    snprintf(go, sizeof go, "go%d", n);
    while (access(go, F_OK)) pause_ms(2);
    for (int i = 0; i < 3; i++) {
      off_t at = (off_t)(i * 80 + n * (i > 0)) * BLOCK + 8000;
      uint64_t v;
      need(pread(fd, &v, 8, at) == 8);
      v = v * 31 + n;
      need(i == 1 ? pwrite(fd, &v, 8, at) == 8 : lseek(fd, at, SEEK_SET) == at && write(fd, &v, 8) == 8);
    }
    if (n == 1) need(ftruncate(fd, (off_t)(BLOCKS - 1) * BLOCK) == 0 && close(fd) == 0 && (fd = open("large", O_RDWR)) >= 0);
  }
  step(STEPS);
  return 0;
}
