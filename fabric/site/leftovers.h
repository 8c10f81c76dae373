// The descriptors and mappings of adapters that the site's library opens, and does not close with its objects.
// librdmacm and the providers efa and opx do that, also when another provider is chosen.
#pragma once

#include "base/base.h"

// What appears between these two calls belongs to the site's library.
void leftovers_begin_opening(void);
void leftovers_end_opening(void);

// leftovers_remain reports whether any of that is still open.
bool leftovers_remain(void);

// leftovers_close closes it. With `keep_numbers` the descriptors lead to /dev/null afterwards, so that a library
// which remembers them cannot write to a file of the program.
void leftovers_close(bool keep_numbers);

// leftovers_forked closes the descriptors in the child of a fork.
void leftovers_forked(void);
