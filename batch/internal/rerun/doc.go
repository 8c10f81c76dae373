// Package rerun serves scripts that call lam srun or lam batch, and so start from their first line in every run.
// It undoes what the repeated lines do to results, or ends the script.
//
// The package is frozen: a script cannot be understood from its text, so it gets no new pattern. A new kind of
// failure ends the script and names lam sbatch.
package rerun
