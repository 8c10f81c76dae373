# What guest.sh and nfs.sh make the files of their guests with. The caller sets $dir, an
# unpacked Debian kernel package or a kernel image, and $root, the directory that becomes / of the guests.
# shellcheck shell=bash disable=SC2154
kernel=$dir
[ -f "$kernel" ] || kernel=$(echo "$dir"/boot/vmlinuz-*)
# Where an image lies tells where its modules are. Without any, it must have its drivers built in.
case $kernel in
*/lib/modules/*/vmlinuz) dir=${kernel%/lib/modules/*} release=$(basename "${kernel%/*}") ;;
*/boot/vmlinuz-*) dir=${kernel%/boot/*} release=${kernel##*/vmlinuz-} ;;
*) release=none ;;
esac

# begin_root: the usual directories, and busybox under all its names.
begin_root() {
	local name
	mkdir -p "$root"/{bin,sbin,proc,sys,dev,run,data,etc,tmp,mnt,var/tmp,"lib/modules/$release"}
	cp "$(command -v busybox)" "$root/bin"
	for name in $(busybox --list); do [ "$name" = busybox ] || ln -s busybox "$root/bin/$name"; done
	ln -s ../bin/busybox "$root/sbin/modprobe"
}

# add_programs FILE...: into /bin, with their libraries.
add_programs() {
	local program lib
	for program; do
		cp --remove-destination "$program" "$root/bin"
		for lib in $(ldd "$program" 2>/dev/null | grep -o '/[^ ]*' || true); do # a static one has none
			cp -Lu --parents "$lib" "$root"
		done
	done
}

# add_modules NAME...: with those that they need. What is built into the kernel is left out.
add_modules() {
	local name file
	[ -d "$dir/lib/modules/$release" ] || return 0
	for name; do
		file=$(find "$dir/lib/modules/$release" -name "$name.ko*")
		[ -n "$file" ] && [ ! -e "$root/lib/modules/$release/$name.ko" ] || continue
		xz -dcf "$file" >"$root/lib/modules/$release/$name.ko"
		# shellcheck disable=SC2046 # the names are words
		add_modules $(grep -aoP '\x00depends=\K[^\x00]*' "$root/lib/modules/$release/$name.ko" | tr , ' ')
	done
}

# pack FILE: $root as an initial RAM disk.
pack() {
	if [ -d "$dir/lib/modules/$release" ]; then
		cp "$dir/lib/modules/$release"/modules.{order,builtin*} "$root/lib/modules/$release"
		busybox depmod -b "$root" "$release"
	fi
	(cd "$root" && find . | cpio -oH newc -R 0:0 --quiet) >"$1"
}
