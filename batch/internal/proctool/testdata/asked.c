// A program that has a file named "asked" from the begin of a checkpoint to its end, and has
// mapped one named "mapped".
#include "../../../../include/lampause.h"
#include "fixture.h"

static int told(int event, void *arg) {
  (void)arg;
  if (event != LAMPAUSE_BEFORE) return unlink("asked");
  return close(open("asked", O_CREAT | O_WRONLY, 0600));
}

int main(void) {
  const int fd = open("mapped", O_RDONLY);
  need(mmap(NULL, 4096, PROT_READ, MAP_PRIVATE, fd, 0) != MAP_FAILED && close(fd) == 0);
  need(lampause_register("told", told, NULL) == 0);
  for (int s = 0; s < 12; s++) step(s);
  gate();
  printf("fine\n");
  return 0;
}
