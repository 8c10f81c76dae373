package scale

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket"
)

// PairingCost is what one end of a connection to another node costs its pod in a checkpoint, beyond its capture.
type PairingCost struct {
	SumNS      float64 `json:"sum_ns"`      // processor time, always
	ExchangeNS float64 `json:"exchange_ns"` // more, if the two pods exchange marks
	Bytes      float64 `json:"bytes"`       // of its mark
}

// measurePairing runs the code of pods on two of them, with one byte in flight.
func measurePairing() (c PairingCost, err error) {
	const ends, rounds = 128, 200
	var marks [2][]socket.Mark
	for i := range ends {
		m := socket.Mark{Rank: job.Rank(30000 + i), State: unix.BPF_TCP_ESTABLISHED, WriteSeq: 3e9, RcvNxt: 3e9}
		m.Local, m.Remote = fmt.Sprint("10.128.16.101:", 40000+i), fmt.Sprint("10.128.16.102:", 1024+i)
		marks[0] = append(marks[0], m)
		m.Local, m.Remote = m.Remote, m.Local
		marks[1] = append(marks[1], m)
	}
	marks[0][0].WriteSeq++
	var pod *socket.Pairing
	var text []byte
	perEnd := func(work func()) float64 {
		begun := cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID)
		for i := 0; i < rounds && err == nil; i++ {
			work()
		}
		return float64(cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID)-begun) / (ends * rounds)
	}
	c.SumNS = perEnd(func() {
		if pod, err = socket.NewPairing(marks[0]); err == nil {
			pod.Peers()
		}
	})
	c.ExchangeNS = perEnd(func() {
		var reply podapi.PairReply
		packed, packErr := socket.EncodeMarks(marks[1])
		text, err = json.Marshal(podapi.PairReply{Marks: packed})
		err = errors.Join(packErr, err, json.Unmarshal(text, &reply))
		theirs, unpackErr := socket.DecodeMarks(reply.Marks)
		err = errors.Join(err, unpackErr, pod.Accept(pod.Routes()[0], theirs))
	})
	c.Bytes = float64(len(text)) / ends
	return c, err
}

// sumOf returns the checksum of a pod's connections. These never cancel: every two pods have bytes in flight.
func (s *sim) sumOf(pod job.PodIndex) uint64 {
	if s.result.Ends == 0 {
		return 0
	}
	return rand.NewPCG(uint64(pod), 0).Uint64() //nolint:gosec // it only needs its length
}

// pairRequestBytes is about the size of a podapi.PairRequest.
const pairRequestBytes = 180

// pairWithNeighbours has a pod get the marks of as many pods as a rank has peers. None of it is traffic of the leader,
// although its node takes part like any other.
func (s *sim) pairWithNeighbours(pod job.PodIndex, then func()) {
	pods := s.state.Jobs[theJob].Pods
	neighbours := min(s.model.Peers, len(pods)-1)
	ends := float64(s.result.Ends) / float64(neighbours)
	answer := int(ends*s.model.Pairing.Bytes) + envelope
	// On each node, request and answer pass the supervisor once and the daemon twice. Each has half the work with marks.
	each := duration(6*s.model.MessageUS, time.Microsecond) + duration(ends*s.model.Pairing.ExchangeNS/2, time.Nanosecond)
	from, done := s.hosts[pods[pod].Node], after(neighbours, then)
	for i := range neighbours {
		to := s.hosts[pods[(int(pod)+1+i)%len(pods)].Node]
		s.traffic.AllBytes += pairRequestBytes + envelope + answer
		s.carry(from, to, pairRequestBytes+envelope, func() {
			s.compute(to, each, func() { s.carry(to, from, answer, func() { s.compute(from, each, done) }) })
		})
	}
}
