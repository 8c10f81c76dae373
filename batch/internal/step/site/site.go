// Package site holds the settings of slurm.conf that shape a job step. The srun stand-in never talks to
// Slurm, so the carrier of a script hands them over in an environment variable.
package site

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Name is the name of the variable.
const Name = "LAM_STEP_SITE"

var keys = []string{
	"SLURM_VERSION", "BcastParameters", "JobFileAppend", "KillOnBadExit", "KillWait", "MpiDefault",
	"PropagateResourceLimits", "PropagateResourceLimitsExcept",
	"SbcastParameters", "SelectTypeParameters", "TaskPlugin", "TaskPluginParam", "WaitTime",
}

// Variable turns the output of "scontrol show config" into NAME=VALUE for the script's environment.
func Variable(config string) string {
	var settings []string
	for line := range strings.Lines(config) {
		if f := strings.Fields(line); len(f) >= 3 && slices.Contains(keys, f[0]) && !strings.HasPrefix(f[2], "(null") {
			settings = append(settings, f[0]+"="+f[2])
		}
	}
	return Name + "=" + strings.Join(settings, " ")
}

// Config maps the keys of slurm.conf to their values. An empty one is the newest Slurm with its defaults.
type Config map[string]string

// Read reads the variable.
func Read(getenv func(string) string) Config {
	c := Config{}
	for setting := range strings.FieldsSeq(getenv(Name)) {
		key, value, _ := strings.Cut(setting, "=")
		c[key] = value
	}
	return c
}

// Before reports whether Slurm is known to be older than a release.
func (c Config) Before(year, month int) bool {
	var y, m int
	_, err := fmt.Sscanf(c["SLURM_VERSION"], "%d.%d", &y, &m)
	return err == nil && y*100+m < year*100+month
}

// Has reports whether a setting contains a word, which is given in lower case.
func (c Config) Has(key, word string) bool { return strings.Contains(strings.ToLower(c[key]), word) }

// Seconds returns a setting that counts seconds.
func (c Config) Seconds(key string, fallback int) time.Duration {
	n, err := strconv.Atoi(c[key])
	if err != nil {
		n = fallback
	}
	return time.Duration(n) * time.Second
}

// BroadcastDir returns the directory for broadcast files with a relative name, if the site has one.
func (c Config) BroadcastDir() string {
	_, rest, _ := strings.Cut(c["BcastParameters"]+","+c["SbcastParameters"], "DestDir=")
	dir, _, _ := strings.Cut(rest, ",")
	return dir
}
