package proctool

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/fileflags"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/process/wishes"
)

const checkpointLong = `Store a process and its descendants as the next image in DIR. They are frozen briefly, and
run on while the image is written, if memory allows. Transient obstacles are waited for up
to 3 seconds. Anything that cannot be stored is reported, and nothing is changed.`

func newCheckpoint() *cobra.Command {
	var pid int
	var out, compress string
	var kill, stop, goOn, preflight bool
	var o image.Options
	var files solo.FileOptions
	var extra, own []string
	var patience time.Duration
	cmd := &cobra.Command{
		Use:     "checkpoint --pid P --out DIR",
		Short:   "Store the state of a process and its descendants",
		Long:    checkpointLong,
		Example: "  lam proc checkpoint --pid 4242 --out ckpt",
		Args:    noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case pid <= 1 || out == "":
				return cmdline.Usage("--pid and --out are needed")
			case patience < 0:
				return cmdline.Usage("--patience %v: negative", patience)
			case kill && stop || kill && goOn || stop && goOn:
				return cmdline.Usage("--kill, --stop and --continue exclude each other")
			}
			if err := setCompression(&o, compress); err != nil {
				return err
			}
			if err := filesWord(files.Files); err != nil {
				return err
			}
			nums, err := solo.ParseOutsiders(extra)
			if err != nil {
				return err
			}
			for i := range own {
				if own[i], err = filepath.EvalSymlinks(own[i]); err == nil {
					own[i], err = filepath.Abs(own[i])
				}
				if err != nil {
					return cmdline.Usage("--own: %v", err)
				}
				if at, err := filepath.Abs(out); err != nil || strings.HasPrefix(at+"/", own[i]+"/") {
					return cmdline.Usage("--own %s: the images are in it", own[i])
				}
			}
			ctx, hide := status(cmd).ShowOwn(cmd.Context(), "checkpoint")
			c, err := solo.TakeCheckpoint(ctx, &Checkpoint{PID: solo.ProgramOf(pid), Dir: out, Patience: patience, Kill: kill, Stop: stop, Preflight: preflight}, files, nums, own, o)
			if hide(); err != nil {
				return err
			}
			if !wantsJSON(cmd) {
				if err := warn(cmd, c.Notes); err != nil {
					return err
				}
			}
			return report(cmd, c, fmt.Sprintf("%s@%d: %d bytes, stopped for %.1f ms", out, c.Epoch, c.Bytes, c.StallMS))
		},
	}
	f := cmd.Flags()
	f.IntVar(&pid, "pid", 0, "the process")
	f.StringVar(&out, "out", "", "directory of images, made if needed")
	f.BoolVar(&kill, "kill", false, "kill the processes when the image is durable; they do not run on")
	f.BoolVar(&stop, "stop", false, "leave the processes stopped until SIGCONT")
	f.BoolVar(&goOn, "continue", false, "let the processes continue (default)")
	f.BoolVar(&preflight, "preflight", false, "rebuild the image on trial, and refuse the checkpoint if that fails")
	f.StringVar(&compress, "compress", "none", "none, s2 or zstd")
	fileflags.Scope(f, &files.Scope)
	f.StringVar(&files.Files, "files", "undo", "`POLICY` for files: undo, truncate, seek, verify or save")
	f.StringArrayVar(&extra, "extra-file", nil, "`FD` comes from outside: restart is told what replaces it (repeatable)")
	f.StringArrayVar(&own, "own", nil, "store all of `DIR` in the image, such as a private $TMPDIR (repeatable)")
	f.Var(usertext.DurationFlag(&patience, wishes.Patience), "patience", "time limit for the program's callbacks and critical sections; 0 skips them")
	f.BoolVar(&o.Direct, "direct", true, "write past the page cache where possible")
	return cmd
}

func setCompression(o *image.Options, compress string) error {
	switch compress {
	case "none":
	case "s2":
		o.Compression = image.CompressS2
	case "zstd":
		o.Compression = image.CompressZstd
	default:
		return cmdline.Usage("--compress %q: not one of none, s2, zstd", compress)
	}
	return nil
}

func newCheck() *cobra.Command {
	var pid int
	var extra []string
	cmd := &cobra.Command{
		Use:   "check --pid P",
		Short: "List the obstacles to a checkpoint",
		Long: `List everything that keeps a process and its descendants from being checkpointed, and end
with 1 if there is anything. The program's callbacks are not run, so resources that they
would release are listed, too.`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if pid <= 1 {
				return cmdline.Usage("--pid is needed")
			}
			nums, err := solo.ParseOutsiders(extra)
			if err != nil {
				return err
			}
			r, err := solo.Check(cmd.Context(), solo.ProgramOf(pid), nums)
			if err != nil {
				return err
			}
			lines := r.Obstacles
			if r.OK {
				lines = []string{"no obstacles"}
			}
			if err := report(cmd, r, lines...); err != nil || r.OK {
				return err
			}
			return &apierror.Exit{Code: 1}
		},
	}
	cmd.Flags().IntVar(&pid, "pid", 0, "the process")
	cmd.Flags().StringArrayVar(&extra, "extra-file", nil, "`FD` comes from outside and is no obstacle (repeatable)")
	return cmd
}
