// Sockets that do not block, and the wire over one. Calls return -1 and set errno.
#pragma once

#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "protocol/endpoint.h"

struct address {
  union {
    struct sockaddr any;
    struct sockaddr_in ip;
    struct sockaddr_un local;
  };
  socklen_t size;
};

struct address address_abstract(const char *name);

// address_of returns where an endpoint listens: for its own node, or for TCP.
struct address address_of(const struct name *name, bool local);

int socket_bind(const struct address *address, int type);
int socket_listen(const struct address *address);
int socket_connect(const struct address *address);  // which may still be under way

int socket_accept(int listener);
bool socket_hung_up(int fd);

// socket_reset closes a connection so that the kernel keeps nothing of it, and sends nothing later.
void socket_reset(int fd);

// socket_send sends a few bytes on a new connection, with a descriptor unless that is -1.
bool socket_send(int fd, const void *bytes, size_t size, int passed);

// socket_receive returns what wire.read does. A descriptor that comes along replaces `passed`.
ssize_t socket_receive(int fd, void *to, size_t room, int *passed);

// socket_wire does not take over the descriptor.
struct wire *socket_wire(int fd);

// close_descriptor closes a descriptor unless it is -1, and sets it to that. It keeps errno.
void close_descriptor(int *fd);
