// Package nodeapi is the protocol between the daemons of a cluster: the messages,
// how they are sent (Peers) and how they are served (Handle, Answer). It is HTTP/1.1
// with JSON on the node's own address, and reached by members of the cluster only:
// a local cluster's network is its own. Errors are those of package apierror.
//
//	POST /v1/node/start            podapi.PodSpec
//	POST /v1/node/kill             KillRequest
//	POST /v1/node/copy             CopyRequest -> CopyReply
//	POST /v1/node/check            CheckRequest -> CheckReply
//	POST /v1/node/seal             SealRequest
//	POST /v1/node/drop             DropRequest
//	POST /v1/node/shared           SharedRequest -> SharedReply
//	GET  /v1/node/images           []job.ID
//	GET  /v1/node/images/JOB       []HeldEpoch
//	GET  /v1/images/JOB/EPOCH/POD/FILE
//	*    /v1/pods/JOB.POD/PATH     PATH of the supervisor (podapi)
//	*    /v1/control/PATH          PATH of the control API, at the leader
//	POST /v1/node/leave            the node leaves the cluster, and ends
//	GET  /v1/node/halt             nothing: the node can be told
//	POST /v1/node/halt             control.Halt
//	POST /v1/tree                  a message for many nodes (package relay)
//
// At the leader:
//
//	POST /v1/join                  scheduler.Command with Join
//	POST /v1/leave                 scheduler.NodeRef
//	POST /v1/anew                  job.NodeID -> scheduler.Seat, of a node without a log
//	POST /v1/report                PodReport
//	POST /v1/lease                 LeaseAsk -> LeaseGrant
//	POST /v1/fence                 podapi.Barrier -> BarrierAnswer
package nodeapi
