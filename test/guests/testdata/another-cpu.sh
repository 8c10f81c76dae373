# Three boots: a checkpoint on Haswell is refused on a CPU with MPX, whose registers would overflow
# the buffers of glibc, and restarts on one with protection keys, whose XSAVE area is larger.
mkdir -p job && cd job
if [ ! -e ../image ]; then
	lam proc run --pid-file /tmp/pid vectors /data/gate &
	until [ -e ready ] && [ -s /tmp/pid ]; do kill -0 $! && sleep 0.1 || exit; done
	lam proc checkpoint --pid "$(cat /tmp/pid)" --out ../image --kill
	wait $! || [ $? = 137 ]
	exit
fi
touch /data/gate
lam proc restart ../image 2>&1 | tee /tmp/said
if grep -qw mpx /proc/cpuinfo; then
	grep -q 'does not fit here.*more registers' /tmp/said
else
	grep -qw ospke /proc/cpuinfo
	grep -qx kept /tmp/said
fi
