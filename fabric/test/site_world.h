// Joins the ranks of a world by the channels of site/, over a provider that reorders packets, finishes each side of a
// transfer at a time of its own, and now and then is busy. Packets that are on their way outlive a closing.
#pragma once

#include "test/world.h"

void site_world_connect(struct rank *caller);

// site_world_step reports whether the channels are lost.
bool site_world_step(void);

void site_world_cut(void);
bool site_world_busy(void);

// site_world_transfers counts the transfers that have arrived.
size_t site_world_transfers(void);
