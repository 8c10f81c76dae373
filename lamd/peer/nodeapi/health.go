package nodeapi

import "time"

// PathHealth is where a daemon posts a scheduler.Health to the leader.
const PathHealth = "/v1/health"

// Defaults of a node's health check.
const (
	HealthInterval = 30 * time.Second
	HealthTimeout  = time.Minute // as Slurm allows its HealthCheckProgram
)
