#!/bin/sh
{{.Directive}}
# A test job of lam doctor --submit. The plain and the protected one differ only in their directory.
cd {{quote .Dir}} || exit
{{- with .Libraries}}
export LD_LIBRARY_PATH={{quote .}}
{{- end}}
hostname >host
{{- with .Lam}}
{{quote .}} doctor --quick -o json >checks
[ -d {{quote $.Store}} ] || echo unseen >store
{{- end}}
{{.Launcher}} {{quote .Programs}}/steps {{.Megabytes}} {{quote .Gates}} || {
	echo $? >status
	exit 1
}
read -r ranks _ <shape
if [ "$ranks" -gt 1 ]; then
	{{.Launcher}} {{quote .Programs}}/trips 2 median >trips
fi
