#!/bin/bash
# everyday.sh prepare, as root, fills the working directory with files of a second group, of a colleague and
# of root. everyday.sh work uses them, and waits twice for a file in $HOME. everyday.sh show lists who has access.
set -eu
umask 002
me=1500 project=1600 colleague=4300 theirs=4400 elsewhere=$PWD/../other

gate() {
	echo "at $1"
	until [ -e "$HOME/$1" ]; do read -rt 0.05 || :; done <>"$HOME/silent" # no child, which a rollback in place would miss
}

prepare() {
	mkdir -p in/{group,acl,default,root,colleague}/sub shared ../outside
	for d in in/*; do
		echo text | tee "$d"/{file,sub/.hidden,sub/other.txt} >/dev/null
		: >"$d/empty"
		mkdir "$d/void"
		ln -s file "$d/link"
	done
	chown -hR $me:$me . ../outside "$elsewhere"
	chgrp -hR $project in/group shared
	chmod -R o= in/{group,acl,default} shared
	chmod g+s shared
	setfacl -R -m "u:$colleague:rwX,g:$theirs:rX,g::-" in/acl
	setfacl -R -d -m "u:$colleague:rwX,g:$project:rX" in/default
	chown -hR 0:0 in/root
	chown -hR $colleague:$project in/colleague
	chmod -R o= in/colleague
	cp -a in/{group,acl,default} shared
	mkdir old
	cp -a in/{group,acl,default} old
	cp -a in/group/file ../outside/group
	cp -a in/acl/file ../outside/acl
	chown $me old
	head -c 2M /dev/zero >old/large
	chown $me:$project old/large
	setfacl -m "u:$colleague:r,o::-" old/large
}

copy() {
	local from=$1 to=$2
	mkdir "$to" "$to"/{into,target,parents,untarred}
	cp -a "$from" "$to/cp"
	cp -a "$from" "$to/into"
	cp -a -t "$to/target" "$PWD/$from/." "$from/sub"
	cp -a --parents "$from/sub" "$to/parents"
	cp -p "$from/file" "$to/cp-p"
	rsync -a "$from" "$to/rsync"
	rsync -aA "$from/" "$to/rsync-acl"
	rsync -a "$from/file" "$to/rsync-one"
	rsync -aR "$from/sub" "$from/file" "$to/rsync-relative"
	(cd "$from" && rsync -a sub file "$OLDPWD/$to/rsync-two")
	python3 -c 'import shutil, sys; shutil.copy2(sys.argv[1] + "/file", sys.argv[2] + "/copy2"); shutil.copytree(sys.argv[1], sys.argv[2] + "/tree")' "$from" "$to"
	tar --acls -cf - -C "$from" . | tar --acls -xpf - -C "$to/untarred"
	getfacl -cn "$from/file" | tee "$to/listed" | setfacl --set-file=- "$to/listed"
	cp -a "$from" "$elsewhere/moved"
	mv "$elsewhere/moved" "$to/mv"
	for tool in sed perl gzip patch; do cp -p "$from/file" "$to/$tool"; done
	sed -i s/text/edited/ "$to/sed"
	perl -pi -e s/text/edited/ "$to/perl"
	gzip "$to/gzip"
	printf -- '--- patch\n+++ patch\n@@ -1 +1 @@\n-text\n+edited\n' | patch -sd "$to"
}

work() {
	mkdir out
	mkfifo "$HOME/silent"
	staged=$(mktemp -d)
	cp -a in/{group,acl,default} "$staged"
	gate a
	# What a rollback or restart has restored shows in these copies.
	cp -a "$staged" out/staged
	cp -a old out/old
	cp -a ../outside out/outside
	chgrp $me old/group/file
	chgrp $project old/acl/sub
	setfacl -b old/acl/file old/default/sub
	setfacl -m "u:$colleague:-" old/acl/sub/other.txt old/group/sub
	rm -r old/*/{empty,void,link} ../outside/*
	echo short >old/large

	for d in in/*; do copy "$d" "out/${d#in/}"; done
	cp -a in/acl in/root in/colleague shared/group/sub
	sed -i s/text/edited/ shared/*/file
	install -g $project -m 640 in/root/file out/installed
	install -d -g $project -m 2770 out/installed.d
	setfacl -m "u:$colleague:r,g:$theirs:rw" -m "d:u:$colleague:rx" out/installed.d
	chown $colleague out/installed 2>out/refused || chgrp $theirs out/installed 2>>out/refused || :
	{
		id -G
		echo "${GROUPS[@]}"
		perl -le 'print -r "in/colleague/file"'
		tar --numeric-owner --sort=name --mtime=@0 -cf - in | tar -tvf -
		find in -group $project ! -user $me | sort
		find in -name link -exec stat -c '%n %u %g' {} + | sort
		ls -lnL --time-style=+ in/*/link
		stat -Lc %g /dev/stdin <in/group/file
	} >out/groups
	(umask 77 && : >out/like && chgrp --reference=in/group/file out/like && chmod 640 out/like)
	git init -q --shared=group shared/repository
	git -C shared/repository -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m first
	git -C shared/repository gc -q
	find shared/repository -printf '%m\n' | sort -u >out/repository
	rm -rf shared/repository
	gate b
}

show() {
	find . ../outside -name '.lam*' -prune -o -printf '%p %y %m %U:%G\n' | sort
	find . -name '.lam*' -prune -o ! -type l -print | sort | xargs getfacl -sn | awk -v RS= '{ $1 = $1; print }'
	cat out/{refused,groups,repository} out/*/listed
}

"$@"
