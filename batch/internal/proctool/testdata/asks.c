// A program that asks for a checkpoint, in each of its lives.
#include "../../../../include/lampause.h"
#include "fixture.h"

static volatile int lives;

static int count(int event, void *arg) {
  (void)arg;
  if (event == LAMPAUSE_RESTART) lives++;
  return 0;
}

int main(void) {
  need(lampause_register("lives", count, NULL) == 0);
  for (int life = 0; life < 3; life++) {
    need(lampause_checkpoint() == 0);
    while (lives <= life) pause_ms(1);
  }
  return 42;
}
