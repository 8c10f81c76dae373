// Chooses among the providers and adapters of the site's libfabric.
#pragma once

#include "site/library.h"

// choose_provider returns what the caller has to free, or NULL with a `problem`. It honours LAM_FABRIC_PROVIDER,
// which has the site's value of FI_PROVIDER.
struct fi_info *choose_provider(const struct site_library *library, const char **problem);
