// The one endpoint that a process has at the site's provider. It sends packets from a pool and receives them into it.
// Transfers use the program's buffers, which are registered for that one transfer.
//
// Nothing that was started can be cancelled on every provider. So the only way to stop it is to close the provider.
#pragma once

#include <rdma/fabric.h>
#include <sys/uio.h>

#include "base/list.h"

enum { SITE_ADDRESS_LIMIT = 1024, SITE_PACKET_SIZE = 66 * KILOBYTE, LENT_PARTS = 2 };

struct site_address {
  size_t size;
  unsigned char bytes[SITE_ADDRESS_LIMIT];
};

// What the provider works on.
struct work {
  struct fi_context2 context;  // first: the provider's
  struct list node;
  enum { RECEIVES_PACKET, SENDS_PACKET, RECEIVES_TRANSFER, SENDS_TRANSFER } kind;
  uint64_t owner;  // of the caller's choice, except for RECEIVES_PACKET
  char *buffer;
  size_t size;
  struct fid_mr *region;
  struct iovec parts[1 + LENT_PARTS];  // which opx reads until a send has finished
};

enum start { STARTED, TRY_LATER, REFUSED };

// provider_open returns NULL, or what went wrong.
const char *provider_open(void);
bool provider_is_open(void);

// When provider_close returns, the provider touches no memory, and the process has nothing of an adapter.
void provider_close(void);

// provider_forked closes what it can in the child of a fork, and leaves the parent's queues alone.
void provider_forked(void);

const struct site_address *provider_address(void);

// provider_describe names the provider, its adapter and the library.
const char *provider_describe(void);

// provider_error returns why the last call was refused, or the last work has failed.
const char *provider_error(void);

bool provider_add_peer(const struct site_address *address, fi_addr_t *peer);

// A packet to send. provider_send takes as many bytes as fit, and tells how many in `size`.
struct packet {
  fi_addr_t to;
  uint64_t owner;
  const void *head;
  size_t head_size;
  const struct iovec *parts;
  size_t count, size;
  bool confirmed;  // it is to finish only when the other side has it
  bool reported;   // set by provider_send: provider_poll will report its end
};

enum start provider_send(struct packet *packet);

// provider_can_lend reports whether a packet with so many parts can be sent without a copy.
bool provider_can_lend(size_t count);

// provider_lend does so. The packet's bytes and the caller's work stay until that is reported.
enum start provider_lend(struct work *work, const struct packet *packet);

// provider_transfer starts a work of the caller, which stays until it is reported or the provider is closed. The bits
// of the tag that the provider lacks are dropped; it has at least the low 32.
enum start provider_transfer(struct work *work, fi_addr_t peer, uint64_t tag);

// provider_poll passes on what has finished, and reports whether that was anything. A packet is valid during the call,
// which must not close the provider.
bool provider_poll(void (*finished)(struct work *work, bool failed));

// address_format writes hexadecimal digits to a text of 2 * SITE_ADDRESS_LIMIT + 1 bytes, and returns that.
char *address_format(const struct site_address *address, char *text);

// address_parse reads such digits up to the first other character.
void address_parse(struct site_address *address, const char *text);
