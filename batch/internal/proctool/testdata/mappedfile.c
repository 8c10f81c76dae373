// mappedfile MEGABYTES clean|dirty: counts in a file that is mapped shared, as
// numpy.memmap does. Only a store to a clean page changes the file's times.
#include "fixture.h"
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>

int main(int argc, char **argv) {
  need(argc == 3);
  long size = atol(argv[1]) << 20;
  int fd = open("counter", O_RDWR | O_CREAT | O_TRUNC, 0600);
  need(fd >= 0 && !ftruncate(fd, size));
  int *counter = mmap(0, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  need(counter != MAP_FAILED);
  memset(counter, 0, size);
  for (int s = 0; s < 2; s++) {
    if (!strcmp(argv[2], "clean")) need(!msync(counter, size, MS_SYNC));
    printf("count %d\n", ++*counter);
    fflush(stdout);
    while (access(s ? "gate" : "more", F_OK)) pause_ms(2);
  }
  return 0;
}
