// lam-fabric-check --ofi tries the site's libfabric with the same program on another host, in two rounds of three
// steps. Each step but the first waits for a line, and each that succeeds prints a line that begins with "ok ".
//
//   1. It opens the provider, and prints its address and a description.
//   2. It reads the other's address, and exchanges packets and a transfer, of which it checks every byte.
//   3. It closes the provider with receives outstanding, and looks for what would prevent a checkpoint.
#pragma once

#include <stdbool.h>

// check_site prints what went wrong, unless it returns true.
bool check_site(void);
