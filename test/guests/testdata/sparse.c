// sparse GATE: has 32 MB and changes little of it, until the file GATE exists. Then it checks all.
#include <stdio.h>
#include <unistd.h>

enum { WORDS = 4 << 20 };
static volatile unsigned long data[WORDS];

int main(int argc, char **argv) {
  unsigned long sum = 0;
  for (unsigned long i = 0; i < WORDS; i++) sum += data[i] = i * 0x9e3779b97f4a7c15;
  dprintf(1, "ready\n");
  for (unsigned long i = 0; argc == 2 && access(argv[1], F_OK); i++) {
    data[i % 100 * 512]++, sum++;
    usleep(100000);
  }
  for (unsigned long i = 0; i < WORDS; i++) sum -= data[i];
  puts(sum ? "wrong" : "right");
  return sum != 0;
}
