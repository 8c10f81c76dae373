// A program that closes what it does not know, and so the descriptor of lampause.h.
#include "../../../../include/lampause.h"
#include "fixture.h"

static int told(int event, void *arg) {
  (void)event, (void)arg;
  return 0;
}

int main(void) {
  need(lampause_register("told", told, NULL) == 0);
  for (int fd = 3; fd < 100; fd++) close(fd);
  for (int s = 0; s < 12; s++) step(s);
  gate();
  printf("fine\n");
  return 0;
}
