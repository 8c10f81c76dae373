# hydrogen.sh CUTOFF STEPS: writes an input of Quantum ESPRESSO's pw.x, hydrogen.in. Eight
# atoms of hydrogen move, and every step rewrites the restart files below out/.
# The pseudopotential is that of a Gaussian charge; it is not meant to be accurate.
set -eu
awk 'function table(name, values,   i) {
	print "<" name ">"
	if (name == "PP_PSWFC") print "1S 0 1.0"
	for (i = 0; i < n; i++) printf "%.12e\n", values[i]
	print "</" name ">"
}
function erf(x,   k, term, sum) {
	if (x > 6) return 1
	for (term = x; term > 1e-17 * sum; term *= 2 * x * x / (2 * ++k + 1)) sum += term
	return 2 / sqrt(atan2(0, -1)) * exp(-x * x) * sum
}
BEGIN {
	n = 401; dx = 0.025
	for (i = 0; i < n; i++) {
		r[i] = exp(i * dx - 6); dr[i] = r[i] * dx
		v[i] = -2 * erf(r[i] / 0.4) / r[i]
		wave[i] = 2 * r[i] * exp(-r[i]); density[i] = wave[i] ^ 2
	}
	# The reader wants a word behind the values of a line.
	print "<PP_HEADER>\n0 version\nH element\nNC kind\nF core\nSLA PZ NOGX NOGC\n1.0 charge\n0.0 energy"
	print "0.0 0.0 cutoffs\n0 momentum\n" n " points\n1 0 counts\nwaves\n1S 0 1.0\n</PP_HEADER>"
	print "<PP_MESH>"; table("PP_R", r); table("PP_RAB", dr); print "</PP_MESH>"
	table("PP_LOCAL", v)
	print "<PP_NONLOCAL>\n<PP_DIJ>\n0 projectors\n</PP_DIJ>\n</PP_NONLOCAL>"
	table("PP_PSWFC", wave); table("PP_RHOATOM", density)
}' >H.upf
cat >hydrogen.in <<END
&control
  calculation = 'md', nstep = $2, dt = 10, prefix = 'h', outdir = 'out', pseudo_dir = '.'
/
&system
  ibrav = 1, celldm(1) = 9, nat = 8, ntyp = 1, ecutwfc = $1, nosym = .true.
/
&electrons
  conv_thr = 1e-7
/
&ions
/
ATOMIC_SPECIES
H 1.008 H.upf
ATOMIC_POSITIONS bohr
H 1.0 1.0 1.0
H 2.6 1.2 1.1
H 5.5 5.0 1.3
H 5.7 6.4 1.0
H 1.2 5.4 5.0
H 1.0 5.6 6.7
H 5.0 1.1 5.2
H 6.1 2.0 5.9
K_POINTS gamma
END
