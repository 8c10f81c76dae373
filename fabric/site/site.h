// The wire of --fabric ofi. A process asks its pod's directory for its settings, opens the site's provider, and
// publishes its address; it looks up those of its peers there. lamd/pod/fabric describes these requests.
//
// Without endpoints, and in the other modes, these calls do nothing.
#pragma once

#include "protocol/endpoint.h"

// site_note_caller records code of the MPI library: the libfabric that this would load is the site's.
void site_note_caller(const void *code);

void site_join(struct endpoint *endpoint);

// site_leave closes the endpoint's channels, and after the last endpoint all else.
void site_leave(struct endpoint *endpoint);

// site_opening reports whether it is not known yet if the provider can be used.
bool site_opening(void);

// site_usable reports whether the provider is open, or may be soon.
bool site_usable(void);

// site_call has a peer's address looked up. The peer then gets a channel, or falls back to sockets.
void site_call(struct peer *peer);

// site_progress reports whether anything happened. It needs a `tick` about every TICK.
bool site_progress(bool tick);

// site_close leaves nothing in the kernel. The next tick opens all again.
void site_close(void);

// site_give_up closes the provider for good. Sockets carry what the process may still send.
void site_give_up(void);

// site_forked closes descriptors in the child of a fork.
void site_forked(void);
