#!/bin/sh
# Writes topol.tpr, the input of GROMACS for a box of water with PME, into the working directory.
set -e
cat >topol.top <<END
#include "oplsaa.ff/forcefield.itp"
#include "oplsaa.ff/spce.itp"
[ system ]
water
[ molecules ]
END
cat >grompp.mdp <<END
nsteps = 150
dt = 0.002
coulombtype = PME
rcoulomb = 0.8
rvdw = 0.8
tcoupl = v-rescale
tc-grps = System
tau-t = 0.1
ref-t = 300
gen-vel = yes
gen-seed = 1
ld-seed = 1
nstcalcenergy = 10
nstenergy = 10
nstxout = 10
nstvout = 10
nstxout-compressed = 10
END
gmx -quiet solvate -cs spc216.gro -box 4 3 3 -o conf.gro -p topol.top
gmx -quiet grompp
