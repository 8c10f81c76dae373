#!/bin/bash
# Sets up and starts a Grid Engine in $SGE_ROOT. $1 has Debian's packages, unpacked; $2 is execd_params. Further
# arguments are the compute nodes, which start sge_execd themselves; without them, this host runs the jobs.
set -e
nodes=("${@:3}")
programs=$1/usr/lib/gridengine share=$1/usr/share/gridengine
arch=$("$share/util/arch")
mkdir -p "$SGE_ROOT"/{bin,utilbin,default/common,qmaster/job_scripts,execd,spool,tmp}
cd "$SGE_ROOT"
ln -s "$programs" "bin/$arch"
ln -s "$programs" "utilbin/$arch"

# with NAME VALUE... copies a configuration with other values.
with() {
	local edits=()
	while (($#)); do
		edits+=(-e "s|^$1\s.*|$1 $2|")
		shift 2
	done
	sed "${edits[@]}"
}

spool=$PWD/spool
hostname >default/common/act_qmaster
with admin_user none spooling_params "$spool" \
	binary_path "$PWD/bin" qmaster_spool_dir "$PWD/qmaster" <"$share/default-bootstrap" >default/common/bootstrap
with execd_spool_dir "$PWD/execd" mailer /bin/true execd_params "$2" load_report_time 2 \
	reporting_params 'accounting=true reporting=false flush_time=00:00:01 accounting_flush_time=00:00:00' \
	<"$share/default-configuration" >global
spoolinit berkeleydb libspoolb "$spool" init
spooldefaults configuration global
spooldefaults complexes "$share/util/resources/centry"
spooldefaults usersets "$share/util/resources/usersets"
spooldefaults managers root "$USER"

sge_qmaster
until qconf -as "$(hostname)"; do sleep 0.2; done
qconf -ssconf | with schedule_interval 0:0:1 flush_submit_sec 1 flush_finish_sec 1 job_load_adjustments NONE >scheduler
qconf -Msconf scheduler
if [ "$nodes" ]; then
	printf '%s\n' 'pe_name mpi' 'slots 999' 'user_lists NONE' 'xuser_lists NONE' 'start_proc_args NONE' 'stop_proc_args NONE' \
		'allocation_rule 2' 'control_slaves TRUE' 'job_is_first_task FALSE' 'urgency_slots min' 'accounting_summary TRUE' 'qsort_args NONE' >pe
	qconf -Ap pe
	for node in "${nodes[@]}"; do qconf -ah "$node" && qconf -as "$node"; done
	qconf -sq | with qname main hostlist "${nodes[*]}" slots 8 load_thresholds NONE pe_list mpi shell /bin/bash >queue
	exec qconf -Aq queue
fi
qconf -sq | with qname main hostlist "$(hostname)" slots 32 load_thresholds NONE pe_list NONE \
	shell /bin/bash tmpdir "$PWD/tmp" >queue
qconf -Aq queue
with qname unix seq_no 1 shell_start_mode unix_behavior notify 00:00:01 h_rt 0:10:00 <queue >unix
qconf -Aq unix
sge_execd
