// A program that takes part in its checkpoints: a callback that has to run between any two
// lives, critical sections that no callback interrupts, memory that need not be kept, and
// memory that the callback fills again.
#include "../../../../include/lampause.h"
#include "fixture.h"

enum { size = 1 << 20 };
static unsigned char *scratch, *table, *kept;
static volatile int ready = 1, befores, afters;

static void fill(void) {
  for (int i = 0; i < size; i++) table[i] = (unsigned char)(i * 7 + i / 4096);
}

static int told(int event, void *arg) {
  need(arg == (void *)&ready);
  if (event == LAMPAUSE_BEFORE) {
    need(ready);
    ready = 0, befores++;
    memset(table, 1, size); // what is in there now must not matter
    return 0;
  }
  need(!ready);
  fill();
  ready = 1, afters++;
  return 0;
}

static void *visit(void *arg) {
  for (;;) {
    lampause_enter();
    need(ready);
    for (int i = 0; i < size; i += 4096) need(table[i] == (unsigned char)(i * 7 + i / 4096));
    need(ready);
    lampause_leave();
    pause_ms(1);
  }
  return arg;
}

int main(void) {
  unsigned char *all = mmap(NULL, 3 * size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  scratch = all, table = all + size, kept = all + 2 * size;
  fill();
  need(lampause_register("table", told, (void *)&ready) == 0);
  need(lampause_drop(scratch, size) == 0 && lampause_rebuild(table, size) == 0);
  pthread_t other;
  need(pthread_create(&other, NULL, visit, NULL) == 0);
  for (int s = 0; s < 12; s++) {
    memset(scratch, s, size);
    for (int i = 0; i < size; i++) kept[i] = (unsigned char)(s ? kept[i] + 1 : i);
    step(s);
  }
  gate();
  for (int i = 0; i < size; i++) need(kept[i] == (unsigned char)(i + 11));
  lampause_enter();
  need(ready && befores <= afters + 1);
  lampause_leave();
  printf("fine\n");
  return 0;
}
