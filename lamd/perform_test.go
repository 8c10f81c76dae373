package lamd

import (
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/images"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/node"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// A node does what comes through the tree as its node API does.
func TestNodePerforms(t *testing.T) {
	k, err := images.Open("n1", t.TempDir(), nil, lamdtest.Log(t))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = k.Close() }()
	d := &Daemon{images: k, node: node.New(node.Config{Node: "n1", Boot: 1, Dir: lamdtest.Dir(t), Images: k.Dir, Log: lamdtest.Log(t)})}
	for name, c := range map[string]struct {
		ask  nodeapi.Ask
		code apierror.Code
	}{
		"phase without a pod": {nodeapi.Ask{Kind: nodeapi.Phase, Pod: job.PodID{Job: 7}, Body: podapi.PhaseRequest{}}, apierror.NoSuch},
		"malformed phase":     {nodeapi.Ask{Kind: nodeapi.Phase, Body: 3}, apierror.Malformed},
		"malformed start":     {nodeapi.Ask{Kind: nodeapi.Start, Body: 3}, apierror.Malformed},
		"malformed copy":      {nodeapi.Ask{Kind: nodeapi.Copy, Body: 3}, apierror.Malformed},
		"start on another boot": {
			nodeapi.Ask{Kind: nodeapi.Start, Body: podapi.PodSpec{Boot: 99}}, apierror.Stale,
		},
		"kill of none":      {nodeapi.Ask{Kind: nodeapi.Kill, Body: nodeapi.KillRequest{Job: 7, UpTo: 1}}, ""},
		"copy of no image":  {nodeapi.Ask{Kind: nodeapi.Copy, Body: nodeapi.CopyRequest{Job: 7, Epoch: 3}}, apierror.Internal},
		"seal of no images": {nodeapi.Ask{Kind: nodeapi.Seal, Body: nodeapi.SealRequest{}}, apierror.Internal},
		"barriers of none":  {nodeapi.Ask{Kind: nodeapi.Barriers, Pod: job.PodID{Job: 7}}, apierror.NoSuch},
		"unknown":           {nodeapi.Ask{Kind: "dance"}, apierror.Malformed},
	} {
		t.Run(name, func(t *testing.T) {
			reply, err := d.perform(lamdtest.Context(t), c.ask.Kind, c.ask.Pod, lamdtest.JSON(t, c.ask.Body))
			if apierror.CodeOf(err) != c.code && (c.code != apierror.Internal || err == nil) || (reply != nil) != (err == nil) {
				t.Errorf("%+v, %v", reply, err)
			}
		})
	}
}
