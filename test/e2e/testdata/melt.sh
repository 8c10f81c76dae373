# melt.sh CELLS STEPS: writes an input of LAMMPS, melt.in. Lennard-Jones atoms melt in a
# cube; two restart files are written in turn, and a trajectory grows.
set -eu
cat >melt.in <<END
units lj
atom_style atomic
lattice fcc 0.8442
region box block 0 $1 0 $1 0 $1
create_box 1 box
create_atoms 1 box
mass 1 1.0
velocity all create 3.0 87287 loop geom
pair_style lj/cut 2.5
pair_coeff 1 1 1.0 1.0 2.5
neighbor 0.3 bin
neigh_modify every 20 delay 0 check no
fix 1 all nve
thermo_style custom step temp pe etotal press
thermo_modify format float %.15g flush yes
thermo $(($2 / 100))
group few id 1:200
dump 1 few atom $(($2 / 100)) melt.dump
restart $(($2 / 20)) melt.a melt.b
run $2
END
