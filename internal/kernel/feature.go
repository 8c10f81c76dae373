package kernel

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// WithoutEnv names the environment variable by which tests switch features off. Its value is a
// list, separated by commas, of names of features and of [Presets].
const WithoutEnv = "LAM_KERNEL_WITHOUT"

// Feature is the name of something that not every kernel has.
type Feature string

// Purpose says what depends on a feature.
type Purpose int

// The purposes of features.
const (
	Optional       Purpose = iota // there is a fallback
	ForCheckpoints                // no job can be protected without it
	ForFiles                      // files roll back only with one of the features with this purpose
)

// FeatureInfo is a row of the table of features.
type FeatureInfo struct {
	Name    Feature
	What    string // in the terms of the kernel's manual
	Since   string // the first upstream version that has it
	Purpose Purpose
	Without string // what happens on a kernel that lacks it
	probe   func() error
}

// Features returns the table of features, oldest first.
func Features() []FeatureInfo { return slices.Clone(features) }

// Info returns the row of f, which must be one of the constants.
func (f Feature) Info() FeatureInfo {
	return features[slices.IndexFunc(features, func(row FeatureInfo) bool { return row.Name == f })]
}

// Disabled reports whether [WithoutEnv] switches f off. It does not ask the kernel, and is for
// code that learns of a missing feature from the call that uses it.
func (f Feature) Disabled() bool {
	for name := range strings.SplitSeq(os.Getenv(WithoutEnv), ",") {
		if name == string(f) || slices.ContainsFunc(presets, func(p Preset) bool { return p.Name == name && p.Lacks(f) }) {
			return true
		}
	}
	return false
}

// Check returns nil if f can be used. It tries the feature, since distributions add features to
// old versions and sandboxes take them from new ones. A definite answer is kept for the life of
// the process.
//
// Expected errors: ErrNotSupported; that of the probe if descriptors or memory ran out.
func (f Feature) Check() error {
	row := f.Info()
	err := errDisabled
	if !f.Disabled() {
		err = row.probe()
	}
	switch {
	case err == nil:
		return nil
	case isShortage(err):
		return fmt.Errorf("probe for %s: %w", row.What, err)
	}
	return fmt.Errorf("%s (Linux %s): %w (%s)", row.What, row.Since, ErrNotSupported, err.Error())
}

var errDisabled = errors.New("switched off by " + WithoutEnv)

// Available reports whether Check returns nil.
func (f Feature) Available() bool { return f.Check() == nil }

// CanCheckpoint returns nil unless the kernel lacks a feature that every checkpoint or restart needs.
//
// Expected errors: ErrNotSupported, with the missing features and the cure.
func CanCheckpoint() error {
	var missing []string
	for _, row := range features {
		if row.Purpose == ForCheckpoints && errors.Is(row.Name.Check(), ErrNotSupported) {
			missing = append(missing, row.What)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("checkpoints are %w: it lacks or forbids %s; use a node with Linux 5.10 or later, or with RHEL 8.10",
		ErrNotSupported, strings.Join(missing, ", "))
}

// CanListen returns nil if a seccomp listener can intercept the calls of a job. Beside the listener itself, that takes
// the descriptors of running processes, and a count of their filters.
//
// Expected errors: those of Feature.Check.
func CanListen() error { return cmp.Or(SeccompNotify.Check(), Pidfd.Check(), SeccompCount.Check()) }

// InterceptsByPtrace reports whether a tracer takes the place of the listener.
func InterceptsByPtrace() bool {
	return errors.Is(CanListen(), ErrNotSupported) && SeccompTrace.Available()
}

// PassWithout adds this process's [WithoutEnv], if it has one, to the environment of a helper
// process that inherits nothing else.
func PassWithout(env ...string) []string {
	out := append([]string{}, env...) // never nil, for which os/exec passes on everything
	if v := os.Getenv(WithoutEnv); v != "" {
		out = append(out, WithoutEnv+"="+v)
	}
	return out
}

// Preset describes the kernel of a distribution.
type Preset struct {
	Name      string // for WithoutEnv
	Title     string
	version   string // upstream
	backports []Feature
}

// Presets returns the known distributions, oldest kernel first.
func Presets() []Preset { return slices.Clone(presets) }

// Lacks reports whether the distribution's kernel is without f.
func (p Preset) Lacks(f Feature) bool {
	return Older(p.version, f.Info().Since) && !slices.Contains(p.backports, f)
}

// Older compares two kernel versions by their first two numbers.
func Older(a, b string) bool {
	numbers := func(version string) []int {
		n := make([]int, 2)
		_, _ = fmt.Sscanf(version, "%d.%d", &n[0], &n[1]) // what is no number counts as 0
		return n
	}
	return slices.Compare(numbers(a), numbers(b)) < 0
}

// Release returns the version of the running kernel, as uname -r prints it.
func Release() string {
	var u unix.Utsname
	_ = unix.Uname(&u) // fails only for a bad address
	return unix.ByteSliceToString(u.Release[:])
}
