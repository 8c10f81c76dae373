// A program with a callback that does not return.
#include "../../../../include/lampause.h"
#include "fixture.h"

static int never(int event, void *arg) {
  (void)event, (void)arg;
  for (;;) pause();
}

int main(void) {
  need(lampause_register("never", never, NULL) == 0);
  for (int s = 0; s < 12; s++) step(s);
  gate();
  printf("fine\n");
  return 0;
}
