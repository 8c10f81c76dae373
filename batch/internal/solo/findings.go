package solo

import (
	"encoding/json"
	"errors"
	"os"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// findingsLog leads to the findings of a program under `lam proc`. They are in a memory file of the
// command that supervises it, which turns them into the exit status. Rollbacks add to them, and checkpoints
// copy them into the image. It is "" for a program that has no such command.
type findingsLog memoryFile

const findingsName = "lam-findings"

func (l findingsLog) add(findings []job.Note) error {
	if len(findings) == 0 {
		return nil
	}
	f, err := memoryFile(l).open(findingsName, os.O_WRONLY|os.O_APPEND)
	if f == nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(findings), f.Close())
}

func (l findingsLog) read() (all []job.Note, err error) {
	f, err := memoryFile(l).open(findingsName, os.O_RDONLY)
	if f == nil {
		return nil, err
	}
	for d := json.NewDecoder(f); err == nil && d.More(); {
		var some []job.Note
		err = d.Decode(&some)
		all = append(all, some...)
	}
	return all, errors.Join(err, f.Close())
}

// verdict is the error with which a command ends, nil for status 0. The findings have passed job.Findings
// under the policy of the command that made them.
func verdict(code int, findings []job.Note) error {
	exit := &apierror.Exit{Code: job.Verdict(code, job.FilesUndo, findings)}
	if exit.Code == 0 {
		return nil
	}
	if text := job.FindingsText(job.FilesUndo, findings); text != "" {
		exit.Err = errors.New(text)
	}
	return exit
}
