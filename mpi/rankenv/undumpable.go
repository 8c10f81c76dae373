package rankenv

import "slices"

// StoresUndumpable reports whether an environment has the user's request that processes stay dumpable, so that
// checkpoints hold the memory which they wanted to hide.
func StoresUndumpable(env []string) bool { return slices.Contains(env, "LAM_STORE_UNDUMPABLE=1") }
