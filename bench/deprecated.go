package bench

import "github.com/lampause/lampause/internal/mpilib/mpich"

// ErrNoCompiler says that MPICH's compiler, or its launcher, is not installed.
//
// Deprecated: Print the error of Build, which names what is missing.
var ErrNoCompiler = mpich.ErrMissing

// InstallCommand installs what Build needs on Debian and Ubuntu.
//
// Deprecated: The error of Build has the command for the MPI that is missing.
const InstallCommand = mpich.Install
