// A listener that speaks multipath TCP, as those of Go servers do, with plain
// clients: one that stays, and a new one at every step.
#include "fixture.h"
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <sys/socket.h>

#ifndef IPPROTO_MPTCP
#define IPPROTO_MPTCP 262
#endif

static struct sockaddr_in at = {.sin_family = AF_INET};

static int client(void) {
  int c = socket(AF_INET, SOCK_STREAM, 0);
  need(c >= 0 && !connect(c, (struct sockaddr *)&at, sizeof at));
  return c;
}

static void talk(int from, int to, char what) {
  char got = 0;
  need(write(from, &what, 1) == 1 && read(to, &got, 1) == 1 && got == what);
}

int main(void) {
  int l = socket(AF_INET, SOCK_STREAM, IPPROTO_MPTCP), on = 1;
  if (l < 0) l = socket(AF_INET, SOCK_STREAM, 0); // a kernel without it
  socklen_t len = sizeof at;
  at.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  need(l >= 0 && !setsockopt(l, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on));
  need(!bind(l, (struct sockaddr *)&at, sizeof at) && !listen(l, 5) && !getsockname(l, (struct sockaddr *)&at, &len));
  int c = client(), s = accept(l, NULL, NULL);
  need(s >= 0);
  for (int i = 0; i < 12; i++) {
    step(i);
    talk(c, s, 'a' + i);
    talk(s, c, 'A' + i);
    int d = client(), t = accept(l, NULL, NULL);
    need(t >= 0);
    talk(d, t, '0' + i);
    close(d), close(t);
  }
  gate();
  printf("fine\n");
  return 0;
}
