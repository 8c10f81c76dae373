// A program with an unread answer in a netlink socket, as the C library has one while it looks up a name.
#include <linux/netlink.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "gate.h"

int main(void) {
	struct nlmsghdr ask = {sizeof ask, NLMSG_NOOP, NLM_F_REQUEST | NLM_F_ACK, 1, 0};
	if (send(socket(AF_NETLINK, SOCK_RAW, 0), &ask, sizeof ask, 0) < 0) return 9;
	printf("ready\n");
	fflush(stdout);
	gate();
	return 0;
}
